//! How a disk that replaces a damaged one gets its vote back without an operator: out of its **quarantine**.
//!
//! What was on the damaged disk is lost: entries, and also votes and acknowledgements that another member may still count. Entries can be
//! sent again, votes cannot. So nothing that the new disk says counts, and its member is admitted anew:
//!
//! 1. The disk asks each member that refuses it ([`Readmit`](crate::message::peer_message::PeerMessage::Readmit)). Only the leader acts.
//! 2. The member, if it votes, becomes a learner that [returns](consensus_api::Membership::returns). Until that is committed it is known by
//!    the damaged disk. From then on the others decide alone, and any quorum of them holds everything that was decided with the lost votes.
//!    So a member that still counts those gains nothing by it.
//! 3. The learner is known by its new disk from now on, and receives everything.
//! 4. It asks for its vote, and gets it as soon as it has caught up.
//!
//! Each step is a change of membership like an operator's, and the log says which is next. So any member may lead, or stop, in between.

use consensus_api::{Membership, NodeId, StoreId};

use crate::message::admin_request::AdminRequest;
use crate::replica::context::Context;
use crate::replica::members::Members;

/// The ticket of requests that the node makes for itself: no caller waits for the outcome.
const NO_CALLER: u64 = 0;

impl<O> Members<O> {
    /// A disk in quarantine asks to replace its member's damaged one.
    pub(crate) fn readmit(
        &mut self,
        node: NodeId,
        (lost, store): (StoreId, StoreId),
        in_force: &Membership,
        cx: &Context,
    ) {
        if cx.leads() && in_force.store(node) == Some(lost) {
            self.ask_once(AdminRequest::Readmit { node, lost, store }, cx);
        }
    }

    /// A returning learner asks for its vote, and asks again later if it was refused.
    pub(crate) fn ask_for_vote(&mut self, in_force: &Membership, cx: &Context) {
        let (node, every) = (cx.identity.node, cx.options.election_timeout_max * 4);
        if self.removal.asks_for_vote(cx.now, every) && in_force.returns(node) && cx.is_listed_in(in_force) {
            self.ask_once(AdminRequest::Promote { node }, cx);
        }
    }

    fn ask_once(&mut self, request: AdminRequest, cx: &Context) {
        // The node repeats a request that came to nothing.
        if self.admin.has_room() && !self.admin.waits_for(&request) {
            self.admin.queue((request, false), NO_CALLER, cx);
        }
    }
}
