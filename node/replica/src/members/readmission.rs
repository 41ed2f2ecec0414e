//! Automatic readmission of a member whose new store replaces a damaged or lost store.
//!
//! The old store's entries are lost. So are its votes and acknowledgements, which another
//! member may still count. Entries can be replicated again, but votes cannot. So the new store's
//! messages are rejected until its member is admitted again:
//!
//! 1. The new store sends [`Readmit`](crate::message::peer_message::PeerMessage::Readmit) to each
//!    member that rejects it. Only the leader or the coordinator acts on that message.
//! 2. If the member is a voter, it becomes a learner that
//!    [returns](quorate_consensus_api::Membership::returns). It keeps the old store's ID until that
//!    change is committed. From then on the other voters decide alone, and any quorum of them holds
//!    everything that the lost votes helped to commit. So a member that still counts the lost votes
//!    gains nothing.
//! 3. The membership records the new store, and the learner receives the log.
//! 4. The learner requests its promotion, which happens once it has caught up.
//!
//! Each step is an ordinary membership change, and the log determines the next step. So the leader
//! may change, and any member may stop, between steps.
//!
//! A quarantined store is marked as a substitute when it is created, so it never bootstraps. An
//! empty store with the option `rejoin_if_empty` may belong to a new cluster, so it bootstraps until
//! a member names another store. It then ends its bootstrap *durably* before step 1. Otherwise it
//! could restart after step 3, find its store recorded, and take itself for an initial voter.

use quorate_consensus_api::{Index, Membership, NodeId, StoreId};

use crate::context::Context;
use crate::context::outputs::NO_CALLER;
use crate::members::Members;
use crate::message::admin_request::AdminRequest;

/// Returns whether the option `rejoin_if_empty` is set, and applies to this replica.
pub(super) fn rejoins_if_empty(cx: &Context) -> bool {
    cx.config.rejoin_if_empty && cx.capabilities.membership_change && !cx.is_hosted
}

impl<O> Members<O> {
    /// Returns whether this node asks for readmission if a member has recorded another store for it.
    pub(super) fn seeks_readmission(&self, effective: &Membership, cx: &Context) -> bool {
        if self.stores.is_substitute() {
            return cx.capabilities.membership_change;
        }
        // A log keeps no record that it began empty. A node that is interrupted while it rejoins has
        // the cluster ID before any entry, and is no voter yet.
        let is_empty = cx.engine_status.last == Index::ZERO;
        let is_voter = cx.is_listed_in(effective) && effective.is_voter(cx.identity.node);
        rejoins_if_empty(cx)
            && self.bootstrap.is_none()
            && (is_empty || cx.origin.get().is_some())
            && !is_voter
    }

    /// Handles a new store's request to replace the store `lost`.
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
