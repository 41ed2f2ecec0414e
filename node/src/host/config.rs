//! [`HostConfig`]: the options of a host, each with its default and its range.

use consensus_api::options;

options! {
    /// Options of a [`Host`](crate::Host): what its groups share. Those of each group are a [`NodeConfig`](crate::NodeConfig).
    ///
    /// ```
    /// let config = quorate_node::HostConfig::default().cache_bytes_max(1 << 30);
    /// ```
    #[derive(Clone, Copy, Debug)]
    pub struct HostConfig {
        /// Whether idle groups rest. If not, this host sends and hears no pulses, and each of its groups has heartbeats of its own. The same
        /// holds if the shortest election timeout is below four heartbeats.
        rests: bool = [true] in [any],
        /// For how many heartbeats a group is idle before it rests.
        rest_after_heartbeats: u32 = [10] in [2 ..= 10000],
        /// Bytes of requests under way in all groups; further ones wait. Each group has its own limit besides.
        request_bytes_max: usize = [256 MiB] in [1 KiB ..= 64 GiB],
        /// Bytes of recent entries in memory. The groups that are awake get equal parts, within their own limits.
        cache_bytes_max: usize = [256 MiB] in [0 ..= 64 GiB],
        /// Bytes of entries handed to the state machines and not yet applied, in equal parts likewise. Each gets at least one entry.
        apply_bytes_max: usize = [128 MiB] in [1 ..= 64 GiB],
        /// Threads for the state machines that do not run on their group's task. 0 means one for each processor. More are started for as
        /// long as all hang.
        threads: usize = [0] in [0 ..= 1024],
    }
    ignored { paces: bool = true, }
}
