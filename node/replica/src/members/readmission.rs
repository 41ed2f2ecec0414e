//! Automatic readmission of a quarantined member, whose new store replaces a damaged store.
//!
//! The damaged store's entries are lost. So are its votes and acknowledgements, which another
//! member may still count. Entries can be replicated again, but votes cannot. So the new store's
//! messages are rejected until its member is admitted again:
//!
//! 1. The new store sends [`Readmit`](crate::message::peer_message::PeerMessage::Readmit) to each
//!    member that rejects it. Only the leader or the coordinator acts on that message.
//! 2. If the member is a voter, it becomes a learner that
//!    [returns](quorate_consensus_api::Membership::returns). It keeps the damaged store's ID until that
//!    change is committed. From then on the other voters decide alone, and any quorum of them holds
//!    everything that the lost votes helped to commit. So a member that still counts the lost votes
//!    gains nothing.
//! 3. The membership records the new store, and the learner receives the log.
//! 4. The learner requests its promotion, which happens once it has caught up.
//!
//! Each step is an ordinary membership change, and the log determines the next step. So the leader
//! may change, and any member may stop, between steps.

use quorate_consensus_api::{Membership, NodeId, StoreId};

use crate::context::Context;
use crate::context::outputs::NO_CALLER;
use crate::members::Members;
use crate::message::admin_request::AdminRequest;

impl<O> Members<O> {
    /// Handles a quarantined store's request to replace the damaged store `lost`.
    pub(crate) fn readmit(
        &mut self,
        node: NodeId,
        lost: StoreId,
        store: StoreId,
        effective: &Membership,
        cx: &Context,
    ) {
        if cx.coordinates() && effective.store(node) == Some(lost) {
            self.queue_once(AdminRequest::Readmit { node, lost, store }, cx);
        }
    }

    /// Requests this node's promotion if it is a returning learner. A rejected request is repeated
    /// periodically.
    pub(crate) fn request_promotion(&mut self, effective: &Membership, cx: &Context) {
        let node = cx.identity.node;
        let interval = cx.config.election_timeout_max * 4;
        if self.removal.is_promotion_due(cx.now, interval)
            && effective.returns(node)
            && cx.is_listed_in(effective)
        {
            self.queue_once(AdminRequest::Promote { node }, cx);
        }
    }

    /// Queues `request`, unless an equal request is pending.
    fn queue_once(&mut self, request: AdminRequest, cx: &Context) {
        // A dropped request does no harm, because the requesting node repeats it.
        if self.admin.has_capacity() && !self.admin.waits_for(&request) {
            self.admin.queue(request, false, NO_CALLER, cx);
        }
    }
}
