//! A wiped member takes no part: its new disk stays empty, and it is neither leader nor candidate,
//! until it is removed and added again. The member counts as added once some node's membership
//! lists it without a disk, or with its new disk.
//!
//! A member is *wiped* when its disk is replaced by an empty disk.

use std::collections::BTreeSet;

use quorate_consensus_api::{Engine, NodeId, Role, SnapshotMark};

use super::{Checked, require};
use crate::cluster::{Member, MemberPosition};

/// The name that selects this checker, as listed in the public `CHECKERS`.
pub(super) const NAME: &str = "outsiders";

/// Tracks which wiped members have been added again.
#[derive(Debug, Default)]
pub(super) struct WipedMembers {
    added: BTreeSet<NodeId>,
}

impl WipedMembers {
    /// Returns whether `member` has lost its disk and has not been added again.
    pub(super) fn is_excluded<E: Engine>(&self, member: &Member<E>) -> bool {
        member.wiped && !self.added.contains(&member.id)
    }

    /// Records the wiped members that the membership of the member at position `at` has added
    /// again.
    pub(super) fn record_additions<E: Engine>(
        &mut self,
        members: &[Member<E>],
        at: MemberPosition,
    ) {
        let Some(engine) = members[at]
            .engine()
            .filter(|_| !self.is_excluded(&members[at]))
        else {
            return;
        };
        let membership = engine.membership();
        // A member's own disk is not recorded during the bootstrap, or while that member is being
        // added again.
        if membership.store(members[at].id).is_none() {
            return;
        }
        let is_added = |member: &&Member<E>| {
            let known = membership.store(member.id);
            member.wiped
                && membership.contains(member.id)
                && (known.is_none() || known == member.store())
        };
        let added_members = members.iter().filter(is_added);
        self.added.extend(added_members.map(|member| member.id));
    }

    pub(super) fn stepped<E: Engine>(&self, member: &Member<E>) -> Checked {
        let Some(engine) = member.engine().filter(|_| self.is_excluded(member)) else {
            return Ok(());
        };
        let summary = member.disk.outline();
        let role = engine.standing().role;
        // A node that rejoins records the end of its bootstrap, as a mark without members.
        let has_no_members = summary
            .snapshot
            .as_ref()
            .is_none_or(|mark| member.config.rejoin_if_empty && *mark == SnapshotMark::default());
        let is_empty = has_no_members && summary.hard_state.is_none() && summary.runs().is_empty();
        let takes_part = !is_empty || matches!(role, Role::Leader | Role::Candidate);
        require(
            !takes_part,
            "a wiped disk takes no part until its node is added again",
            || {
                format!(
                    "node {} is {} on a disk that holds {summary:?}",
                    member.id,
                    role.as_str()
                )
            },
        )
    }
}
