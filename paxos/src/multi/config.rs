//! [`MultiPaxosConfig`]: the options that are specific to Multi-Paxos.

use std::time::Duration;

use quorate_options::options;

options! {
    /// Configuration of [`MultiPaxos`](crate::MultiPaxos), in addition to the options that all
    /// engines share.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct MultiPaxosConfig {
        /// Number of voters that must promise before a leader may propose. A majority by default.
        /// The sum with [`phase_2_quorum`](Self#structfield.phase_2_quorum) must exceed the number
        /// of voters. The value must be the same on all nodes and can never change: a node with
        /// a different value stops with an error. A configured size stays the same when voters are
        /// added or removed, and such a change is rejected if quorums might not intersect
        /// afterwards.
        phase_1_quorum: Option<usize> = [None] in [1 ..= 65_535],
        /// Number of voters that must accept a value before it is chosen, or respond before a read
        /// is confirmed. A majority by default. The value must be the same on all nodes.
        phase_2_quorum: Option<usize> = [None] in [1 ..= 65_535],
        /// Maximum number of slots above the commit index in which a leader proposes. This window
        /// bounds the memory of a new leader while it recovers the values of earlier ballots. A
        /// change of voters takes effect one window after its own slot, and the leader fills the
        /// slots between. The value must be the same on all nodes and can never change: a node
        /// with a different value stops with an error.
        window_entries_max: u64 = [1024] in [1 ..= 1_000_000],
        /// Maximum time for new voters to catch up, after which the membership change is rolled
        /// back. The default allows for a large snapshot. A new voter that does not respond for
        /// five times the maximum election timeout ends the change sooner. A value below the
        /// maximum election timeout is raised to that timeout.
        catch_up_timeout: Duration = [10 min] in [100 ms ..],
        /// Maximum clock drift between any two members, in parts per million. Setting it enables
        /// leader leases, which serve lease reads without contacting other members. If it is unset,
        /// lease reads are linearizable reads. The value must be the same on all nodes; 1000 is
        /// more than ordinary clocks need. A clock that stops breaks the lease guarantee, as on a
        /// machine that is suspended or live-migrated; a paused process does not
        /// (`docs/deployment.md`).
        lease_drift_ppm_max: Option<u32> = [None] in [0 ..= 499_999],
    }
}
