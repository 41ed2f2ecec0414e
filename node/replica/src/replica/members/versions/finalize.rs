//! The part of [`Versions`] that lets the operator decide when the agreed version rises.
//!
//! A member with [`manual_finalize`](crate::NodeConfig::manual_finalize) *holds back* a new version
//! of the state machine: it offers only the agreed version to the other members. A proposer of any
//! release proposes the lowest offer, so no member overrides the option. To *finalize* an upgrade,
//! any member proposes the agreement regardless of the offers.

use consensus_api::{Engine, Index, Time};

use crate::cluster_version::ClusterVersion;
use crate::origin::Origin;
use crate::replica::Replica;
use crate::replica::context::Context;
use crate::replica::members::versions::Versions;
use crate::replica::requests::proposals::InternalProposal;

impl Versions {
    /// Returns whether this node runs a version of the state machine that waits for the operator.
    pub(super) const fn holds_back(&self) -> bool {
        self.is_manual && !self.is_cluster_new && self.own.machine > self.agreed.machine
    }

    /// Returns the highest version that the members may agree on without the operator.
    pub(super) fn offered(&self, cx: &Context) -> ClusterVersion {
        if !self.holds_back() {
            return self.own;
        }
        // The level of quorate is held back too, because the old program may lack a higher level.
        // Peers warn of a node without cluster IDs, so only a member of a cluster without an ID
        // offers that level.
        if cx.origin.get().is_none() && cx.engine_status.last > Index::ZERO {
            self.agreed
        } else {
            self.agreed.highest(ClusterVersion::BOOTSTRAPPED)
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Proposes the agreement on version `machine` of the state machine, once. The caller must have
    /// checked that all members run that version.
    #[doc(hidden)]
    pub fn finalize_upgrade(&mut self, now: Time, machine: u32) {
        let versions = &mut self.members.versions;
        if machine <= versions.agreed.machine || machine > versions.own.machine {
            return;
        }
        // The level of quorate rises in a second agreement, once no member holds it back.
        let version = ClusterVersion {
            machine,
            ..versions.agreed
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use consensus_api::NodeId;
    use consensus_api::internal::PayloadSchema;

    use super::*;
    use crate::message::peer_message::NodeMessage;
    use crate::replica::context::tests::context;

    /// Returns the version and the schema digest that a member before 0.1.3 sees.
    fn seen_by_old_member(versions: &Versions, cx: &mut Context) -> (ClusterVersion, u32) {
        versions.send_version(NodeId(2), false, cx);
        match NodeMessage::from_frame(cx.frames.pop().unwrap().frame) {
            Ok((
                _,
                NodeMessage::Version {
                    version, schema, ..
                },
                _,
            )) => (version, schema),
            other => panic!("no version: {other:?}"),
        }
    }

    #[test]
    fn held_back_version_and_level_are_hidden_from_old_members() {
        let mut cx = context(1);
        cx.engine_status.last = Index(5);
        let mut versions = Versions::new(true);
        versions.own = ClusterVersion::with_machine(2);
        versions
            .schemas
            .set_own(Arc::new(PayloadSchema::of::<u64>()));
        // The cluster has no ID, so its old program may run on release 0.1.1.
        let agreed = ClusterVersion {
            core: 0,
            machine: 1,
        };
        versions.agree(agreed);
        assert_eq!(seen_by_old_member(&versions, &mut cx), (agreed, 0));
        versions.agree(ClusterVersion {
            machine: 2,
            ..agreed
        });
        assert_eq!(
            seen_by_old_member(&versions, &mut cx),
            (versions.own, versions.schemas.own_digest())
        );
    }
}
