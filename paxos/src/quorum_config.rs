//! [`QuorumConfig`]: settings that must be equal on all members. Quorums of two members intersect
//! only if both use the same sizes, and the window determines the voters of each slot.

use std::fmt;

use quorate_consensus_api::{Membership, NodeId, wire};
use quorate_mutation::mutated;

use crate::quorum::Quorums;

/// Settings that are equal on all members and never change during the life of a cluster.
///
/// The settings are persisted with the first promise, and every request for a promise contains
/// them. A member with different settings neither gets nor gives promises, even after a restart. So
/// two groups with different quorum sizes never both decide: of any two quorums that must
/// intersect, at least one is a majority, and there are no two disjoint majorities.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct QuorumConfig {
    /// Maximum number of open slots
    /// ([`window_entries_max`](crate::MultiPaxosConfig::window_entries_max)). Zero in leaderless
    /// Paxos.
    pub window: u64,
    /// The quorum sizes.
    pub quorums: Quorums,
}

impl QuorumConfig {
    /// Returns true if members with these settings and with `others` may belong to the same
    /// cluster.
    pub(crate) fn matches(self, others: Self) -> bool {
        let mut matches = self == others;
        matches |= mutated("paxos/any-quorum-sizes") && self.window == others.window;
        matches
    }
}

wire!(QuorumConfig { window, quorums });

/// Formats the settings as named configuration options.
impl fmt::Display for QuorumConfig {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.window != 0 {
            write!(out, "window_entries_max = {}, ", self.window)?;
        }
        self.quorums.fmt(out)
    }
}

/// The voters that were last seen with a different [`QuorumConfig`] than this member.
#[derive(Clone, Hash, Default, Debug)]
pub(crate) struct Mismatched(Vec<NodeId>);

impl Mismatched {
    /// Records that member `from` uses `remote`, and returns true if that matches `local`.
    ///
    /// # Errors
    /// A fatal error message once no majority of the voters can have this member's settings,
    /// because this member could never make progress.
    pub(crate) fn check(
        &mut self,
        from: NodeId,
        remote: QuorumConfig,
        local: QuorumConfig,
        membership: &Membership,
    ) -> Result<bool, String> {
        self.0.retain(|other| *other != from);
        if local.matches(remote) {
            return Ok(true);
        }
        if membership.is_voter(from) {
            self.0.push(from);
        }
        if membership.voters().is_empty()
            || membership.quorum_holds(|voter| !self.0.contains(&voter))
        {
            return Ok(false);
        }
        Err(mismatch_error(from, remote, local))
    }

    /// Clears the list. Called when a leader with matching settings is active, which proves that a
    /// quorum has those settings.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Returns the error message for a configuration mismatch with member `from`.
pub(crate) fn mismatch_error(from: NodeId, remote: QuorumConfig, local: QuorumConfig) -> String {
    format!("node {from} was given {remote}, and this node {local}; give all members the same")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mismatch_from_before_a_matching_leader_no_longer_counts() {
        let config = |window| QuorumConfig {
            window,
            quorums: Quorums::default(),
        };
        let voters = Membership::of_voters((1..=3).map(NodeId)).expect("three members");
        let differs = |mismatched: &mut Mismatched, from| {
            mismatched.check(NodeId(from), config(8), config(16), &voters)
        };
        let mut mismatched = Mismatched::default();
        assert_eq!(differs(&mut mismatched, 2), Ok(false));
        mismatched.clear();
        assert_eq!(differs(&mut mismatched, 3), Ok(false));
        assert!(differs(&mut mismatched, 2).is_err());
    }
}
