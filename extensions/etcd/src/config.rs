//! [`ServerConfig`]: the options of a server.

use std::time::Duration;

use quorate_options::options;

options! {
    /// Options of a [`Server`](crate::Server).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ServerConfig {
        /// The node's `election_timeout_min`. After three times this duration without a leader,
        /// streams that require a leader end. The minimum TTL of a lease is 1.5 times this
        /// duration.
        election_timeout: Duration = [1 s] in [2 ms ..= 1_000_000 days],
        /// The time after its last use at which a token expires.
        token_lifetime: Duration = [1 days] in [1 s ..= 1_000_000 days],
        /// The bcrypt cost of password hashes. Each increment doubles the hashing time.
        bcrypt_cost: u32 = [10] in [4 ..= 31],
        /// The maximum number of connections per port. Further clients wait. Each connection uses a
        /// file descriptor, and the log needs some too. A port also accepts at most one connection
        /// for each 256 KiB of the clients' share of
        /// [`memory_bytes`](Self#structfield.memory_bytes).
        connections_max: usize = [65_536] in [1 ..],
        /// The maximum size of a write request in bytes. The node's `command_bytes_max` must be
        /// somewhat higher.
        request_bytes_max: usize = [1536 KiB] in [1 ..= 32 MiB],
        /// The maximum number of conditions of a transaction, and of operations in each of its
        /// branches.
        transaction_operations_max: usize = [128] in [1 ..],
        /// The maximum memory of the keys, the history and the leases. The lowest quota of all
        /// members applies. `None` selects [`default_quota_bytes`](Self::default_quota_bytes), and
        /// `u64::MAX` disables the quota.
        quota_bytes: Option<u64> = [None] in [1 ..],
        /// The memory from which the budgets for requests, responses, watchers and connections are
        /// derived, after the quota is subtracted. `None` selects the memory limit of the process.
        memory_bytes: Option<u64> = [None] in [1 MiB ..],
        /// Whether client ports serve the JSON gateway under `/v3/`.
        grpc_gateway: bool = [true] in [any],
        /// The other origins whose web pages may use the gateway. The entry `*` allows all origins.
        cors_origins: Vec<String> = [Vec::new()] in [any],
        /// The host names under which the gateway serves requests without TLS, besides IP addresses
        /// and `localhost`. The entry `*` allows all names. An empty list allows `own_hosts`, or all
        /// names while authentication is enabled.
        host_whitelist: Vec<String> = [Vec::new()] in [any],
        /// The host names in the member's client URLs. They count only if `host_whitelist` is
        /// empty.
        own_hosts: Vec<String> = [Vec::new()] in [any],
        /// Whether clients on other machines are served without a certificate while authentication
        /// is disabled. The node then reports the problem `insecure`.
        insecure: bool = [false] in [any],
        /// Whether clients on other machines are served without TLS while authentication is enabled.
        /// Their passwords and tokens are then readable on the network.
        plaintext_passwords: bool = [false] in [any],
    }
}

impl ServerConfig {
    /// Returns the maximum size of a decoded message: the largest request plus some overhead, as in
    /// etcd.
    pub(crate) const fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + (512 << 10)
    }
}
