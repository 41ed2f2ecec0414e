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
//!
//! A *store* is a node's disk, identified by a random ID.

use quorate_consensus_api::{Engine, Event, NodeId};

use crate::cluster_version::{ClusterVersion, unreported_version};
use crate::context::Contacts;
use crate::message::admin_request::AdminOutcome;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Whether the engine changes its members without a leader.
    pub(crate) const CHANGES_LEADERLESS: bool =
        E::CAPABILITIES.membership_change && !E::CAPABILITIES.leader;

    /// Tells a new engine on which store it runs. A leaderless engine has no election that the
    /// replica could withhold, so the engine itself must not act for a lost store.
    pub(crate) fn report_own_store(&mut self) {
        if Self::CHANGES_LEADERLESS {
            let member = self.cx.identity.node;
            let store = self.cx.identity.store;
            self.step(Event::StoreMet { member, store });
        }
    }

    /// Returns whether the members have agreed on a level at which the engine may change them.
    pub(crate) fn may_change_members(&self) -> bool {
        let agreed = self.members.versions.agreed;
        !Self::CHANGES_LEADERLESS || agreed.covers(ClusterVersion::BASELINE)
    }

    /// Updates this member's [`Contacts`].
    pub(crate) fn review_contacts(&mut self) {
        if !Self::CHANGES_LEADERLESS {
            return;
        }
        let voters = self.engine.membership().voters().iter();
        let heard = voters.filter(|voter| self.engine.is_reachable(**voter) == Some(true));
        let is_cut_off = !self.hears_quorum();
        let addresses = &self.members.peers.discovery;
        let hears_unreachable_voter = addresses.has_addresses()
            && (heard.clone()).any(|voter| !addresses.reaches(*voter, &self.cx));
        let is_member = self.cx.engine_status.leader.is_some();
        let first = heard.copied().min_by_key(|voter| self.cannot_write(*voter));
        let coordinator = first.filter(|_| is_member && !is_cut_off);
        let maintains_members =
            coordinator == Some(self.cx.identity.node) && self.may_change_members();
        let contacts = Contacts {
            is_cut_off,
            hears_unreachable_voter,
            coordinator,
            maintains_members,
        };
        if contacts != self.cx.contacts {
            self.members.mark_unsteady();
            self.cx.contacts = contacts;
        }
    }

    /// Returns the coordinator, or the leader if the engine needs no coordinator.
    pub const fn coordinator(&self) -> Option<NodeId> {
        if Self::CHANGES_LEADERLESS {
            self.cx.contacts.coordinator
        } else {
            self.cx.engine_status.leader
        }
    }

    /// Returns the outcome of an admin request that arrives before
    /// [`may_change_members`](Self::may_change_members).
    pub(crate) fn outcome_before_agreement(&self) -> AdminOutcome {
        let upgrade = self
            .members
            .versions
            .upgrade(self.cx.identity.node, self.engine.membership());
        // After a restart, the agreement may be among the entries that are not dispatched yet.
        let is_replaying = self.apply.queue.next() < self.cx.engine_status.last;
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
