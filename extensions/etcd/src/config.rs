//! [`ServerConfig`]: the options of a server.

use std::time::Duration;

use consensus_api::options;

options! {
    /// Options of a [`Server`](crate::Server).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ServerConfig {
        /// The node's `election_timeout_min`. After three times as long without a leader, the watches of clients that need one end.
        election_timeout: Duration = [1 s] in [2 ms ..= 1_000_000 days],
        /// How long a client stays logged in.
        token_lifetime: Duration = [1 days] in [1 s ..= 1_000_000 days],
        /// How hard passwords are to guess from their hashes: each step takes twice as long.
        bcrypt_cost: u32 = [10] in [4 ..= 31],
        /// Connections of one port; further clients wait until one ends. Each takes a file, and the log needs some, too.
        connections_max: usize = [65_536] in [1 ..],
        /// Whether the member polls instead of sleeping while one client sends requests without a pause. It never does on a single processor.
        busy_poll: bool = [true] in [any],
    }
}
