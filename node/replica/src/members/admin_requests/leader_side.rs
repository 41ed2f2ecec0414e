//! The leader's handling of admin requests, both local and forwarded.

use quorate_consensus_api::{Membership, Outcome, ProposalId, Refusal};
use quorate_retry::RequestState;

use crate::context::Context;
use crate::members::Members;
use crate::message::admin_request::AdminOutcome;
use crate::message::peer_message::PeerMessage;

/// Returns an error message if a membership change does not fit into a frame. A single entry holds
/// the old and the new members with their addresses, and so does the header of every snapshot
/// chunk.
pub(crate) fn too_long(current: &Membership, next: &Membership, cx: &Context) -> Option<String> {
    let bytes = current.encode().len() + next.encode().len();
    let bytes_max = cx.config.entry_bytes_max.max(cx.config.command_bytes_max);
    (bytes > bytes_max).then(|| {
        format!(
            "the members and their addresses, old and new, take {bytes} bytes, and an entry has room for {bytes_max}; use shorter addresses, or raise command_bytes_max"
        )
    })
}

impl<O> Members<O> {
    /// Returns whether a forwarded admin request is new. For a duplicate that has an outcome, sends
    /// the outcome again.
    pub(crate) fn is_new_request(
        &mut self,
        request: ProposalId,
        effective: &Membership,
        cx: &mut Context,
    ) -> bool {
        let outcome = match self.admin.dedup.register(request, effective) {
            RequestState::New => return true,
            RequestState::InProgress => return false,
            RequestState::Ended(outcome) => outcome,
            RequestState::Forgotten => AdminOutcome::Unknown,
        };
        self.send_outcome(request, outcome, effective, cx);
        false
    }

    /// Handles the outcome that the engine reports for an admin request.
    pub(crate) fn change_ended(
        &mut self,
        request: ProposalId,
        outcome: Outcome,
        effective: &Membership,
        cx: &mut Context,
    ) {
        let outcome = match outcome {
            Outcome::Accepted(_) => return,
            Outcome::Completed => AdminOutcome::Done,
            Outcome::Refused(Refusal::NotLeader | Refusal::NotYet(_)) => AdminOutcome::NotTaken,
            Outcome::Refused(refusal) => AdminOutcome::Refused(refusal.to_string().into()),
            Outcome::Unknown => AdminOutcome::Unknown,
        };
        self.end_request(request, outcome, effective, cx);
    }

    /// Delivers the outcome of an admin request to the node that made the request.
    pub(crate) fn end_request(
        &mut self,
        request: ProposalId,
        outcome: AdminOutcome,
        effective: &Membership,
        cx: &mut Context,
    ) {
        if request.node != cx.identity.node {
            self.send_outcome(request, outcome, effective, cx);
        } else if request.incarnation == cx.identity.incarnation {
            self.admin_request_ended(request.sequence, outcome, cx);
        }
    }

    /// Caches the outcome of a forwarded request, and sends it to the requesting node.
    fn send_outcome(
        &mut self,
        request: ProposalId,
        outcome: AdminOutcome,
        effective: &Membership,
        cx: &mut Context,
    ) {
        let ProposalId {
            node,
            incarnation,
            sequence,
        } = request;
        self.admin
            .dedup
            .record_outcome(request, outcome.clone(), effective);
        cx.send(
            node,
            PeerMessage::AdminRequestEnded {
                incarnation,
                sequence,
                outcome,
            },
        );
    }
}
