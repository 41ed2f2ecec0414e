//! How a leader handles admin requests, its own and those handed to it.

use consensus_api::{Membership, Outcome, ProposalId, Refusal};

use crate::message::admin_request::AdminOutcome;
use crate::message::peer_message::PeerMessage;
use crate::replica::context::Context;
use crate::replica::members::Members;
use crate::replica::members::admin_dedup::RequestState;

/// One entry holds all members and their addresses, during a change both the old and the new ones, and so does the header of every
/// piece of a snapshot. A change that does not fit into one frame is refused at once.
pub(crate) fn too_long(current: &Membership, next: &Membership, cx: &Context) -> Option<String> {
    let bytes = current.encode().len() + next.encode().len();
    let bytes_max = cx.options.entry_bytes_max.max(cx.options.command_bytes_max);
    (bytes > bytes_max).then(|| {
        format!(
            "the members and their addresses, old and new, take {bytes} bytes, and an entry has room for {bytes_max}; use shorter addresses, or raise command_bytes_max"
        )
    })
}

impl<O> Members<O> {
    /// Whether an admin request that another node hands to this one is new. If it was taken before and has its outcome, repeats that.
    pub(crate) fn is_new_request(
        &mut self,
        request: ProposalId,
        in_force: &Membership,
        cx: &mut Context,
    ) -> bool {
        match self.admin.dedup.take(request, in_force) {
            RequestState::New => true,
            RequestState::UnderWay => false,
            RequestState::Ended(outcome) => {
                self.send_outcome(request, outcome, in_force, cx);
                false
            }
        }
    }

    /// The engine reports the outcome of an admin request.
    pub(crate) fn change_ended(
        &mut self,
        request: ProposalId,
        outcome: Outcome,
        in_force: &Membership,
        cx: &mut Context,
    ) {
        let outcome = match outcome {
            Outcome::Accepted(_) => return,
            Outcome::Completed => AdminOutcome::Done,
            Outcome::Refused(Refusal::NotLeader | Refusal::NotYet(_)) => AdminOutcome::NotTaken,
            Outcome::Refused(refusal) => AdminOutcome::Refused(refusal.to_string()),
            Outcome::Unknown => AdminOutcome::Unknown,
        };
        self.end_request(request, outcome, in_force, cx);
    }

    /// An admin request has its outcome, which goes to the node that it came from.
    pub(crate) fn end_request(
        &mut self,
        request: ProposalId,
        outcome: AdminOutcome,
        in_force: &Membership,
        cx: &mut Context,
    ) {
        if request.node != cx.identity.node {
            self.send_outcome(request, outcome, in_force, cx);
        } else if request.incarnation == cx.identity.incarnation {
            self.admin_request_ended(request.sequence, outcome, cx);
        }
    }

    fn send_outcome(
        &mut self,
        request: ProposalId,
        outcome: AdminOutcome,
        in_force: &Membership,
        cx: &mut Context,
    ) {
        let ProposalId { node, incarnation, sequence } = request;
        self.admin.dedup.ended(request, outcome.clone(), in_force);
        cx.send(node, PeerMessage::AdminRequestEnded { incarnation, sequence, outcome });
    }
}
