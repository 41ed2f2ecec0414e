//! [`HostConfig`]: the options of a host, with their defaults and ranges.

use quorate_options::options;

options! {
    /// The options of a [`Host`](crate::Host), which apply to all its groups together. Each group
    /// also has a [`NodeConfig`](crate::NodeConfig).
    ///
    /// ```
    /// let config = quorate::config::HostConfig::default().cache_bytes_max(1 << 30);
    /// ```
    #[derive(Clone, Copy, Debug)]
    pub struct HostConfig {
        /// Whether idle groups quiesce. A quiescent group sends no heartbeats and frees its
        /// buffers, and a host heartbeat replaces the heartbeats of all such groups. With `false`,
        /// this host sends no host heartbeats and ignores those that it receives. Quiescence is
        /// also off if `election_timeout_min` is below four heartbeats.
        quiesce: bool = [true] in [any],
        /// Idle time after which a group quiesces, in heartbeats. The time is at least 10
        /// heartbeats after an election, and in a group with leader placement.
        quiesce_after_heartbeats: u32 = [3] in [2 ..= 10000],
        /// Maximum bytes of requests in flight in all groups together. Further requests wait. Each
        /// group also has its own limit.
        request_bytes_max: usize = [256 MiB] in [1 KiB ..= 64 GiB],
        /// Total size in bytes of the entry caches. The groups that are not quiescent get equal
        /// parts, up to their own limits.
        cache_bytes_max: usize = [256 MiB] in [0 ..= 64 GiB],
        /// Maximum bytes of entries that were passed to the state machines and are not applied yet.
        /// The groups that are not quiescent get equal parts, and at least one entry each.
        apply_bytes_max: usize = [128 MiB] in [1 ..= 64 GiB],
        /// Number of threads for the state machines that do not run on their group's task. Zero
        /// means one per processor. More threads are added while all of them are blocked.
        threads: usize = [0] in [0 ..= 1024],
    }
}
