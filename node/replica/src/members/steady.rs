//! [`WatchedMembers`]: a dirty flag around [`Members`], which lets a replica skip membership upkeep
//! for most entries.

use std::ops::{Deref, DerefMut};

use quorate_consensus_api::{EngineStatus, Generation, Membership, NodeId, Role};

use crate::context::Context;
use crate::members::Members;

/// [`Members`], with a flag that says whether they are *steady*: they have no work and no timer.
/// Any mutable borrow clears the flag, so no change goes unnoticed.
#[derive(Debug)]
pub(crate) struct WatchedMembers<O> {
    members: Box<Members<O>>,
    steady: Option<Steady>,
}

/// The engine's leadership and membership at the time when the members were found steady.
#[derive(Debug)]
struct Steady {
    leadership: Leadership,
    effective: Membership,
    /// A copy of the upgrade counter, which the driver reads in every round.
    upgrade_changes: u64,
}

/// The part of the engine's status that membership upkeep depends on.
#[derive(PartialEq, Eq, Debug)]
struct Leadership {
    role: Role,
    generation: Generation,
    leader: Option<NodeId>,
}

const fn leadership(engine_status: &EngineStatus) -> Leadership {
    Leadership {
        role: engine_status.role,
        generation: engine_status.generation,
        leader: engine_status.leader,
    }
}

impl<O> WatchedMembers<O> {
    pub(crate) fn new(members: Members<O>) -> Self {
        Self {
            members: Box::new(members),
            steady: None,
        }
    }

    /// Returns whether the members have no work and no timer, and this node may act as a member.
    pub(crate) const fn is_steady(&self) -> bool {
        self.steady.is_some()
    }

    pub(crate) fn is_bootstrapping(&self) -> bool {
        !self.is_steady() && self.members.bootstrap.is_some()
    }

    /// Returns a counter that increases whenever the progress of an upgrade changes.
    pub(crate) fn upgrade_changes(&self) -> u64 {
        match &self.steady {
            Some(steady) => steady.upgrade_changes,
            None => self.members.versions.changes(),
        }
    }

    /// Clears the steady flag if the engine's last step changed the leadership or the membership.
    #[inline]
    pub(crate) fn engine_stepped(&mut self, engine_status: &EngineStatus, effective: &Membership) {
        self.steady.take_if(|steady| {
            steady.leadership != leadership(engine_status)
                || !steady.effective.is_clone_of(effective)
        });
    }

    /// Clears the steady flag.
    pub(crate) fn mark_unsteady(&mut self) {
        self.steady = None;
    }

    /// Drops the refusals that `effective` outdates, and recomputes the steady flag.
    pub(crate) fn review(&mut self, effective: &Membership, cx: &Context) {
        self.members.stores.retain_members(effective);
        self.steady = self.members.has_no_work(effective, cx).then(|| Steady {
            leadership: leadership(&cx.engine_status),
            effective: effective.clone(),
            upgrade_changes: self.members.versions.changes(),
        });
    }
}

impl<O> Members<O> {
    /// Returns whether the members are steady. Of `cx`, the result depends only on the node's
    /// identity and on the leadership.
    pub(crate) fn has_no_work(&self, effective: &Membership, cx: &Context) -> bool {
        cx.has_leader()
            && self.may_tick(effective, cx)
            && !self.admin.is_busy()
            && self.stores.refuses_none()
            && self.removal.is_steady()
            && self.versions.is_steady(effective, cx)
            && self.peers.is_steady(effective, cx)
    }
}

impl<O> Deref for WatchedMembers<O> {
    type Target = Members<O>;

    fn deref(&self) -> &Members<O> {
        &self.members
    }
}

impl<O> DerefMut for WatchedMembers<O> {
    fn deref_mut(&mut self) -> &mut Members<O> {
        self.steady = None;
        &mut self.members
    }
}
