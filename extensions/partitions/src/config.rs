//! [`PartitionsConfig`]: the options of one host's partitions, each with its default and its range.

use std::time::Duration;

use consensus_api::options;

options! {
    /// The options of one host's partitions. The consensus groups themselves use the host's options.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PartitionsConfig {
        /// Timeout of a request, including all retries. An attempt on a local replica uses that replica's timeout instead.
        #[doc(alias = "timeout")]
        request_deadline: Duration = [10 s] in [2 ms ..= 1_000_000 days],
        /// Time that a caller waits for a split, a move, or the partitions to be ready. The change continues after the timeout.
        change_deadline: Duration = [15 min] in [2 ms ..= 1_000_000 days],
        /// Time after which a host that does not respond is skipped. Should be well above a round trip.
        probe_timeout: Duration = [500 ms] in [4 ms ..= 1 h],
        /// Bootstrap timeout of a new group. If the group still waits for a host that does not respond or does not run the group, it is
        /// bootstrapped again without that host. A split keeps waiting for an unreachable host, unless the host is draining.
        founding_timeout: Duration = [5 s] in [2 ms ..= 1_000_000 days],
        /// Maximum number of moves that this host drives concurrently. Splits have a separate limit of the same size.
        changes_max: usize = [4] in [1 ..= 1024],
        /// Maximum bytes per chunk when a split transfers the keys above the split key. Lowered if the new group's command size limit requires it.
        piece_bytes_max: usize = [256 KiB] in [1 ..= 32 MiB],
        /// Maximum bytes of other hosts' requests in flight on this host. Further requests are rejected, and their routers retry them.
        served_bytes_max: usize = [64 MiB] in [1 ..],
    }
}
