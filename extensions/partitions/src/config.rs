//! [`PartitionsConfig`] and [`PlannerConfig`]: the options of one host's partitions, each with its
//! default and its range.

use std::time::Duration;

use quorate_consensus_api::OptionError;
use quorate_options::options;

options! {
    /// The options of one host's partitions. The consensus groups themselves use the host's
    /// options.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PartitionsConfig {
        /// Timeout of a request, including all retries. An attempt on a local replica uses that
        /// replica's timeout instead.
        #[doc(alias = "timeout")]
        request_deadline: Duration = [10 s] in [2 ms ..= 1_000_000 days],
        /// Time that a caller waits for a split, a move, or the partitions to be ready. The change
        /// continues after the timeout.
        change_deadline: Duration = [15 min] in [2 ms ..= 1_000_000 days],
        /// Time after which a host that does not respond is skipped. Should be well above a round
        /// trip.
        probe_timeout: Duration = [500 ms] in [4 ms ..= 1 h],
        /// Bootstrap timeout of a new group. If the group still waits for a host that does not
        /// respond or does not run the group, it is bootstrapped again without that host. A split
        /// keeps waiting for an unreachable host, unless the host is draining.
        founding_timeout: Duration = [5 s] in [2 ms ..= 1_000_000 days],
        /// Maximum number of moves that this host drives concurrently. Splits have a separate limit
        /// of the same size.
        changes_max: usize = [4] in [1 ..= 1024],
        /// Maximum bytes per chunk when a split transfers the keys above the split key. Lowered if
        /// the new group's command size limit requires it.
        piece_bytes_max: usize = [256 KiB] in [1 ..= 32 MiB],
        /// Maximum number of chunks of a split that are in flight. Their total size should cover
        /// the bandwidth times two round trips.
        inflight_pieces_max: usize = [32] in [1 ..= 1024],
        /// Maximum bytes of other hosts' requests in flight on this host. Further requests are
        /// rejected, and their routers retry them. The hosts' own work has a reserve of the
        /// same size.
        served_bytes_max: usize = [64 MiB] in [1 ..],
        /// The options of the planner, which balances, splits and repairs the partitions.
        planner: PlannerConfig = [PlannerConfig::default()] in [any],
    }
    fits Self::check_planner;
}

impl PartitionsConfig {
    fn check_planner(&self) -> Result<(), OptionError> {
        self.planner.check()
    }
}

options! {
    /// The options of the planner. The planner runs on the leader of the map with the options of
    /// that host, so use the same values on all hosts.
    ///
    /// The *planner* balances leaders and replicas, and splits ranges, in periodic *rounds*.
    ///
    /// ```
    /// use quorate_partitions::{PartitionsConfig, PlannerConfig};
    ///
    /// let config = PartitionsConfig::default().planner(PlannerConfig::default().split_ranges(true).balance_replicas(true));
    /// ```
    ///
    /// The planner stops when the cluster stops changing, and never reverts its own actions. It
    /// moves a leader or a replica only if that single step is a gain, so it finds no gain that
    /// needs a chain or an exchange. It does nothing during a recovery.
    ///
    /// # Leaders
    ///
    /// Leadership moves away from draining hosts, and to a follower whose host leads at least two
    /// partitions fewer. The follower must be a voter of the highest rank that lags by at most 128
    /// entries and is not impaired. A group keeps its leader during a split or a move, and if any
    /// of its hosts places leaders by latency.
    ///
    /// If a transfer fails or does not last until the next round, its group gets a backoff of two
    /// rounds, which doubles up to 64 rounds. So does a host that keeps less than half of its new
    /// leaders.
    ///
    /// # Splits
    ///
    /// The largest range is split first, and only while it is healthy and none of its replicas
    /// moves. If the state machine names no split key, the report shows the error, and the range
    /// gets a backoff. Hash partitions do not split.
    ///
    /// # Replicas
    ///
    /// Replicas move for three reasons, in this order:
    ///
    /// 1. A host is draining. Its replicas and its vote on the map move, first those of unreachable
    ///    hosts. Draining preserves zone diversity whenever possible.
    /// 2. A zone has at least two more replicas of a group than another zone. The voters of the map
    ///    are spread too. A host without a zone shares a zone with no other host.
    /// 3. A host has more bytes than another host, by more than the replica's size plus 5% of the
    ///    mean bytes per host. A replica counts as at least 1 MiB, so small partitions are balanced
    ///    by count. Such a move never lowers zone diversity.
    ///
    /// The last two reasons apply only to healthy groups, and only while all hosts are up or
    /// draining.
    ///
    /// # Dead hosts
    ///
    /// No host is replaced while fewer hosts are up than the replication factor. A host that has
    /// been emptied does not count towards `dead_hosts_max`. A new leader of the map restarts the
    /// timeout, but continues a replacement that has begun. If the target of a move dies, that host
    /// is replaced too, and the move is redirected. The replicas of a group without a quorum stay
    /// where they are.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PlannerConfig {
        /// Whether leadership moves so that each host leads about the same number of partitions.
        balance_leaders: bool = [true] in [any],
        /// Whether replicas move off draining hosts, into different zones, and to hosts with fewer
        /// bytes.
        balance_replicas: bool = [false] in [any],
        /// Whether a range above `range_bytes_max` is split.
        split_ranges: bool = [false] in [any],
        /// Size above which a range is split, with `split_ranges`.
        range_bytes_max: u64 = [64 MiB] in [1 ..],
        /// Time for which a host must be unreachable before it is marked as draining. If this
        /// option is set, replicas move off all draining hosts. Choose well above the time of a
        /// reboot.
        replace_after: Option<Duration> = [None] in [10 ms ..= 1_000_000 days],
        /// Maximum number of unreachable hosts at which a host is still replaced. More hosts
        /// suggest a fault of the network or of a zone.
        dead_hosts_max: usize = [1] in [1 ..= 1024],
        /// Interval between rounds. Each round collects a report from all hosts, and starts the
        /// actions that the limits allow.
        interval: Duration = [5 s] in [10 ms ..= 24 h],
        /// Maximum number of leadership transfers in a round.
        transfers_max: usize = [128] in [1 ..= 16384],
        /// Number of groups with a move in progress at which the planner starts no further move. An
        /// operator's moves count too.
        moves_max: usize = [16] in [1 ..= 1024],
        /// Number of splits in progress at which the planner starts no further split. An operator's
        /// splits count too.
        splits_max: usize = [4] in [1 ..= 1024],
    }
}

impl PlannerConfig {
    pub(crate) const fn moves_replicas(&self) -> bool {
        self.balance_replicas || self.replace_after.is_some()
    }

    pub(crate) const fn needs_sizes(&self) -> bool {
        self.split_ranges || self.moves_replicas()
    }
}
