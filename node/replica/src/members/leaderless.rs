//! Membership upkeep with a leaderless engine that can change its members.
//!
//! Each member executes its own admin requests. The *coordinator*, which is the first reachable
//! voter that can write, does what a leader does unasked: it records addresses, and readmits
//! quarantined members.
//!
//! Two coordinators do no harm, because the engine refuses a change that another change overtakes.
//! A member that reaches no quorum acts like a member without a leader.
//!
//! No change begins before the members have agreed on the level that has such membership entries.

use quorate_consensus_api::{Engine, Index, NodeId};

use crate::cluster_version::{ClusterVersion, unreported_version};
use crate::context::{Contacts, Context};
use crate::members::steady::WatchedMembers;
use crate::message::admin_request::AdminOutcome;

/// Returns whether the engine `E` changes its members without a leader.
pub(crate) const fn changes_leaderless<E: Engine>() -> bool {
    E::CAPABILITIES.membership_change && !E::CAPABILITIES.leader
}

/// Returns whether `engine` reaches a quorum of voters.
pub(crate) fn hears_quorum(engine: &impl Engine) -> bool {
    let voters = engine.membership().voters().iter();
    let heard = voters.filter(|voter| engine.is_reachable(**voter) == Some(true));
    heard.count() >= engine.voters_needed()
}

impl<O: Clone> WatchedMembers<O> {
    /// Returns whether the members have agreed on a level at which the engine may change them.
    pub(crate) fn may_change<E: Engine>(&self) -> bool {
        let agreed = self.versions.agreed;
        !changes_leaderless::<E>() || agreed.covers(ClusterVersion::BASELINE)
    }

    /// Returns the current [`Contacts`] of a member of a leaderless engine.
    pub(crate) fn contacts<E: Engine>(
        &self,
        engine: &E,
        cannot_write: impl Fn(NodeId) -> bool,
        cx: &Context,
    ) -> Contacts {
        let voters = engine.membership().voters().iter();
        let heard = voters.filter(|voter| engine.is_reachable(**voter) == Some(true));
        let is_cut_off = !hears_quorum(engine);
        let addresses = &self.peers.discovery;
        let hears_unreachable_voter = addresses.has_addresses()
            && (heard.clone()).any(|voter| !addresses.reaches(*voter, cx));
        let is_member = cx.engine_status.leader.is_some();
        let first = heard.copied().min_by_key(|voter| cannot_write(*voter));
        let coordinator = first.filter(|_| is_member && !is_cut_off);
        let maintains_members = coordinator == Some(cx.identity.node) && self.may_change::<E>();
        Contacts {
            is_cut_off,
            hears_unreachable_voter,
            coordinator,
            maintains_members,
        }
    }

    /// Records `contacts`. A change ends the steady state.
    pub(crate) fn set_contacts(&mut self, contacts: Contacts, cx: &mut Context) {
        if contacts != cx.contacts {
            self.mark_unsteady();
            cx.contacts = contacts;
        }
    }

    /// Returns the outcome of an admin request that arrives before
    /// [`may_change`](Self::may_change).
    pub(super) fn outcome_before_agreement<E: Engine>(
        &self,
        next_dispatched: Index,
        engine: &E,
        cx: &Context,
    ) -> AdminOutcome {
        let upgrade = self.versions.upgrade(cx.identity.node, engine.membership());
        // After a restart, the agreement may be among the entries that are not dispatched yet.
        let is_replaying = next_dispatched < cx.engine_status.last;
        let silent = upgrade
            .behind
            .iter()
            .filter(|(_, version)| version.is_none());
        let obstacles: Vec<_> = silent
            .map(|(node, _)| {
                format!(
                    "{} (if its disk is lost, restore a backup into a new cluster)",
                    unreported_version(*node)
                )
            })
            .collect();
        if is_replaying || obstacles.is_empty() {
            return AdminOutcome::NotTaken;
        }
        AdminOutcome::Refused(
            format!(
                "the engine {} changes members only after all of them were upgraded: {}",
                E::NAME,
                obstacles.join("; ")
            )
            .into(),
        )
    }
}
