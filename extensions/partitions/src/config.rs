//! [`PartitionsConfig`]: the options of one host's partitions, each with its default and its range.

use std::time::Duration;

use consensus_api::options;

options! {
    /// The options of one host's partitions. Those of the groups themselves are the host's.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PartitionsConfig {
        /// How long the router tries to get a request answered. An attempt at a replica on this host has that replica's deadline instead.
        #[doc(alias = "timeout")]
        request_deadline: Duration = [10 s] in [2 ms ..= 1_000_000 days],
        /// How long a caller waits for a split, a move, or the partitions to be ready. The change goes on after that.
        change_deadline: Duration = [15 min] in [2 ms ..= 1_000_000 days],
        /// A host that does not answer within this time is passed over. Well above a round trip.
        probe_timeout: Duration = [500 ms] in [4 ms ..= 1 h],
        /// A new group that has not begun after this time, and waits for a host that is silent or does not run it, is founded anew without that host.
        /// A split waits for a silent host, unless the host is draining.
        founding_timeout: Duration = [5 s] in [2 ms ..= 1_000_000 days],
        /// Moves that this host drives at once, and as many splits.
        changes_max: usize = [4] in [1 ..= 1024],
        /// Bytes of a half that go into one command of its new group, or fewer if the group takes no command so large.
        piece_bytes_max: usize = [256 KiB] in [1 ..= 32 MiB],
        /// Bytes of other hosts' requests under way on this one; further ones are sent elsewhere, or again.
        served_bytes_max: usize = [64 MiB] in [1 ..],
    }
}
