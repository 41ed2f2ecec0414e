//! A disk that replaced a lost one stays empty, and its node is neither leader nor candidate, until the
//! member was removed and added again: until the membership of some node lists it without a disk.

use std::collections::BTreeSet;

use consensus_api::{Engine, NodeId, Role};

use super::{Checked, require};
use crate::cluster::Member;

pub(super) const NAME: &str = "outsiders";

/// The members that have lost their disks, and were not added again yet.
#[derive(Debug, Default)]
pub(super) struct Outsiders {
    added: BTreeSet<NodeId>,
}

impl Outsiders {
    /// Whether it has lost its disk, and was not added again.
    pub(super) fn has<E: Engine>(&self, member: &Member<E>) -> bool {
        member.wiped && !self.added.contains(&member.id)
    }

    /// A member has taken a step: it may have added others.
    pub(super) fn look<E: Engine>(&mut self, members: &[Member<E>], at: usize) {
        let Some(engine) = members[at].engine().filter(|_| !self.has(&members[at])) else { return };
        let membership = engine.membership();
        // Before the bootstrap is complete, or while the member is added again, no disk is recorded for it.
        if membership.store(members[at].id).is_none() {
            return;
        }
        let awaits = |member: &&Member<E>| {
            let known = membership.store(member.id);
            member.wiped && membership.contains(member.id) && (known.is_none() || known == member.store())
        };
        let awaited = members.iter().filter(awaits);
        self.added.extend(awaited.map(|member| member.id));
    }

    pub(super) fn stepped<E: Engine>(&self, member: &Member<E>) -> Checked {
        let Some(engine) = member.engine().filter(|_| self.has(member)) else { return Ok(()) };
        let (outline, role) = (member.disk.outline(), engine.standing().role);
        let is_empty =
            outline.snapshot.is_none() && outline.hard_state.is_none() && outline.runs().is_empty();
        let takes_part = !is_empty || matches!(role, Role::Leader | Role::Candidate);
        require(!takes_part, "a wiped disk takes no part until its node is added again", || {
            format!("node {} is {} on a disk that holds {outline:?}", member.id, role.as_str())
        })
    }
}
