//! [`Forwarding`]: the state for forwarding proposals to the leader, and for deduplicating them on
//! the leader.

use bytes::Bytes;
use quorate_consensus_api::{Entry, EntryKind, Membership, NodeId, ProposalId};
use quorate_mutation::mutated;
use quorate_retry::DedupTable;

use crate::context::Context;
use crate::context::retry_timer::RetryTimer;
use crate::format::agreement::Agreement;
use crate::format::request_header::RequestHeader;
use crate::message::peer_message::{ForwardRefusal, PeerMessage};

/// The state of proposal forwarding, on both the sending and the receiving side.
#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    /// The highest sequence number that each incarnation of each peer has forwarded. It prevents
    /// accepting a proposal twice, and rejecting it after it was accepted. A duplicate from an
    /// evicted incarnation takes effect only if this node still leads the generation that it names.
    newest: DedupTable<u64>,
    /// Backoff after the leader rejected a proposal.
    pub(crate) backoff: RetryTimer,
    /// The leader that the transport reports as unreachable, until a message from it arrives.
    unreachable_leader: Option<NodeId>,
}

impl Forwarding {
    /// Marks `node` as reachable. Some transports report only lost connections, so any message from
    /// the node counts.
    pub(crate) fn set_reachable(&mut self, node: NodeId) {
        self.unreachable_leader
            .take_if(|unreachable_leader| *unreachable_leader == node);
    }

    /// Marks `node` as unreachable. If it is the leader, proposals stay queued.
    pub(crate) fn set_unreachable(&mut self, node: NodeId, cx: &Context) {
        if cx.engine_status.leader == Some(node) {
            self.unreachable_leader = Some(node);
        }
    }

    /// Returns the leader, if it is known and reachable.
    pub(crate) fn leader(&self, cx: &Context) -> Option<NodeId> {
        cx.engine_status
            .leader
            .filter(|leader| self.unreachable_leader != Some(*leader))
    }

    /// Starts the backoff after a rejection. This node may learn the new leader meanwhile.
    pub(crate) fn start_backoff(&mut self, cx: &Context) {
        self.backoff = RetryTimer::until(cx.now + cx.config.heartbeat / 10);
    }

    /// Records a forwarded proposal, and returns whether it is new. A frame may be duplicated, and
    /// each sequence number counts once.
    pub(crate) fn is_new(&mut self, proposal: ProposalId, members: &Membership) -> bool {
        let newest = self
            .newest
            .get_or_default(proposal.node, proposal.incarnation, members);
        let is_new = proposal.sequence > *newest;
        if is_new {
            *newest = proposal.sequence;
        }
        if mutated("node/forwarded-twice") {
            return true;
        }
        is_new
    }
}

/// Notifies the sender of a forwarded proposal that this node did not accept it, and never will.
pub(crate) fn refuse(proposal: ProposalId, reason: ForwardRefusal, cx: &mut Context) {
    let ProposalId {
        node,
        incarnation,
        sequence,
    } = proposal;
    cx.send(
        node,
        PeerMessage::ForwardRefused {
            incarnation,
            sequence,
            reason,
        },
    );
}

/// Returns whether `entry` has a kind that peers may propose, and a well-formed body.
pub(crate) fn is_valid_proposal(entry: &Entry) -> bool {
    let is_valid = |command: Bytes| match entry.kind {
        EntryKind::Sessions => RequestHeader::decode(&mut command.clone()).is_ok(),
        _ => true,
    };
    if entry.kind == EntryKind::Digest {
        // A member of release 0.1.3 may propose it. It has no effect here.
        return entry.count == 0;
    }
    if Agreement::in_entry(entry).is_some() {
        return entry.count == 1;
    }
    entry.kind.has_commands() && entry.commands().all(|command| command.is_ok_and(is_valid))
}
