//! [`PaxosConfig`]: the options that are specific to leaderless Paxos.

use std::time::Duration;

use quorate_options::options;

options! {
    /// Configuration of [`Paxos`](crate::Paxos), in addition to the options that all engines share.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PaxosConfig {
        /// Number of voters that must promise before a value is proposed, or respond to a read (a
        /// read needs at least a majority). A majority by default. The sum with
        /// [`phase_2_quorum`](Self#structfield.phase_2_quorum) must exceed the number of voters.
        /// The value must be the same on all nodes and can never change: a node with a
        /// different value stops with an error. A configured size stays the same when voters are
        /// added or removed, and such a change is rejected if quorums might not intersect
        /// afterwards.
        phase_1_quorum: Option<usize> = [None] in [1 ..= 65_535],
        /// Number of voters that must accept a value before it is chosen. A majority by default.
        /// The value must be the same on all nodes.
        phase_2_quorum: Option<usize> = [None] in [1 ..= 65_535],
        /// Maximum time for new voters to catch up, after which the membership change is rolled
        /// back. The default allows for a large snapshot. A new voter that does not respond for
        /// five times the maximum election timeout ends the change sooner. A value below the
        /// maximum election timeout is raised to that timeout.
        catch_up_timeout: Duration = [10 min] in [100 ms ..],
    }
}
