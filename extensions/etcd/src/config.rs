//! [`ServerConfig`]: the options of a server.

use std::time::Duration;

use consensus_api::options;

options! {
    /// Options of a [`Server`](crate::Server).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ServerConfig {
        /// The node's `election_timeout_min`. After 3 times this duration without a leader, watch streams that require a leader end.
        election_timeout: Duration = [1 s] in [2 ms ..= 1_000_000 days],
        /// The time after a login at which the token expires.
        token_lifetime: Duration = [1 days] in [1 s ..= 1_000_000 days],
        /// The bcrypt cost of password hashes. Each increment doubles the hashing time.
        bcrypt_cost: u32 = [10] in [4 ..= 31],
        /// The maximum number of connections per port. Further clients wait. Each connection uses a file descriptor, and the log needs some too.
        connections_max: usize = [65_536] in [1 ..],
    }
    ignored { busy_poll: bool = true, }
}
