//! The part of [`Versions`] that lets the operator decide when the agreed version rises.
//!
//! A member with [`manual_finalize`](crate::NodeConfig::manual_finalize) *holds back* a new version
//! of the state machine: it offers only the agreed version to the other members. A proposer of any
//! release proposes the lowest offer, so no member overrides the option. To *finalize* an upgrade,
//! any member proposes the agreement regardless of the offers.

use quorate_consensus_api::{Engine, Time};

use crate::cluster_version::ClusterVersion;
use crate::members::versions::Versions;
use crate::origin::Origin;
use crate::replica::Replica;
use crate::requests::proposals::InternalProposal;

impl Versions {
    /// Returns whether this node runs a version of the state machine that waits for the operator.
    pub(super) const fn holds_back(&self) -> bool {
        self.is_manual && !self.is_cluster_new && self.own.machine > self.agreed.machine
    }

    /// Returns the highest version that the members may agree on without the operator.
    pub(super) fn offered(&self) -> ClusterVersion {
        if self.holds_back() {
            // A level above the baseline is held back too, because the old program may lack it.
            self.agreed.highest(ClusterVersion::BASELINE)
        } else {
            self.own
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Proposes the agreement on version `machine` of the state machine, once. The caller must have
    /// checked that all members run that version.
    pub fn finalize_upgrade(&mut self, now: Time, machine: u32) {
        let versions = &mut self.members.versions;
        if machine <= versions.agreed.machine || machine > versions.own.machine {
            return;
        }
        // A level above the baseline rises in a second agreement, once no member holds it back.
        let version = ClusterVersion {
            machine,
            ..versions.agreed.highest(ClusterVersion::BASELINE)
        };
        versions.withdraw_at = now + self.cx.config.request_timeout;
        let body = version.agreement(Origin::proposed_id(&self.cx.identity));
        self.requests
            .proposals
            .push_internal(now, InternalProposal::Agreement, body);
    }

    /// Withdraws a finalization that has not reached a leader in time, because the operator may
    /// roll members back after its failure.
    pub(crate) fn expire_finalization(&mut self) {
        if self.members.versions.withdraw_at <= self.cx.now {
            self.members.versions.withdraw_at = Time::MAX;
            self.requests
                .proposals
                .cancel_internal(InternalProposal::Agreement);
        }
    }
}
