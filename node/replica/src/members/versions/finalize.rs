//! The part of [`Versions`] that lets the operator decide when the agreed version rises.
//!
//! A member with [`manual_finalize`](crate::NodeConfig::manual_finalize) *holds back* a new version
//! of the state machine: it offers only the agreed version to the other members. A proposer of any
//! release proposes the lowest offer, so no member overrides the option. To *finalize* an upgrade,
//! any member proposes the agreement regardless of the offers.
//!
//! An extension that finalizes many groups at once *allows* a version on each member instead. The
//! member then offers up to that version, also in a new group, and the usual agreement follows.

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
        let is_limited = match self.allowed {
            Some(allowed) => self.own.machine > allowed,
            None => self.is_manual && !self.is_cluster_new,
        };
        is_limited && self.own.machine > self.agreed.machine
    }

    /// Lets this node offer the versions of the state machine up to `machine`, and no later version.
    /// The limit never falls.
    pub(crate) fn allow(&mut self, machine: Option<u32>) {
        if self.allowed < machine {
            self.allowed = machine;
            self.query_at = Time::ZERO;
            self.changes += 1;
        }
    }

    /// Returns the highest version that the members may agree on without the operator.
    pub(super) fn offered(&self) -> ClusterVersion {
        if self.holds_back() {
            // A level above the baseline is held back too, because the old program may lack it.
            self.agreed.highest(ClusterVersion {
                machine: self.allowed.unwrap_or(0),
                ..ClusterVersion::BASELINE
            })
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
