//! [`PaxosConfig`]: the options that are specific to leaderless Paxos.

use consensus_api::options;

options! {
    /// Configuration of [`Paxos`](crate::Paxos), in addition to the options that all engines share.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PaxosConfig {
        /// Number of voters that must promise before a value is proposed, or respond to a read (a
        /// read needs at least a majority). A majority by default. The sum with
        /// [`phase_2_quorum`](Self#structfield.phase_2_quorum) must exceed the number of voters.
        /// The value must be the same on all members and can never change: a member with a
        /// different value stops with an error.
        phase_1_quorum: Option<usize> = [None] in [1 ..= 65_535],
        /// Number of voters that must accept a value before it is chosen. A majority by default.
        /// The value must be the same on all members.
        phase_2_quorum: Option<usize> = [None] in [1 ..= 65_535],
    }
}
