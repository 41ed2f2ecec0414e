//! The part of [`Versions`] that lets the operator decide when the agreed version rises.
//!
//! A member with [`manual_finalize`](crate::NodeConfig::manual_finalize) *holds back* a new version
//! of the state machine: it offers only the agreed version to the other members. A proposer of any
//! release proposes the lowest offer, so no member overrides the option. To *finalize* an upgrade,
//! any member proposes the agreement regardless of the offers.

use quorate_consensus_api::Time;

use crate::cluster_version::ClusterVersion;
use crate::context::Context;
use crate::members::versions::Versions;
use crate::origin::Origin;
use crate::requests::Requests;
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

    /// Proposes the agreement on version `machine` of the state machine, once.
    pub(crate) fn finalize<P, R>(
        &mut self,
        now: Time,
        machine: u32,
        requests: &mut Requests<P, R>,
        cx: &Context,
    ) {
        if machine <= self.agreed.machine || machine > self.own.machine {
            return;
        }
        // A level above the baseline rises in a second agreement, once no member holds it back.
        let version = ClusterVersion {
            machine,
            ..self.agreed.highest(ClusterVersion::BASELINE)
        };
        self.withdraw_at = now + cx.config.request_timeout;
        let body = version.agreement(Origin::proposed_id(&cx.identity));
        requests
            .proposals
            .push_internal(now, InternalProposal::Agreement, body);
    }

    /// Withdraws a finalization that has not reached a leader in time, because the operator may
    /// roll members back after its failure.
    pub(crate) fn expire_finalization<P, R>(
        &mut self,
        requests: &mut Requests<P, R>,
        cx: &Context,
    ) {
        if self.withdraw_at <= cx.now {
            self.withdraw_at = Time::MAX;
            requests
                .proposals
                .cancel_internal(InternalProposal::Agreement);
        }
    }
}
