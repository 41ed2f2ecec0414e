//! [`Forwarding`]: proposals on their way to the leader, and those that other nodes forward to this one. The node that places an entry in
//! the log decides its time: see [`Timekeeper`](timekeeper::Timekeeper).

pub(crate) mod clocks;
mod timekeeper;

use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{Entry, EntryKind, Generation, LogTime, Membership, NodeId, ProposalId, SessionOp};

use crate::cluster_version::ClusterVersion;
use crate::message::digest;
use crate::message::peer_message::{ForwardRefusal, PeerMessage};
use crate::replica::context::Context;
use crate::replica::pause::Pause;
use crate::replica::per_incarnation::PerIncarnation;
use crate::replica::requests::forwarding::clocks::Clocks;

#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    /// The newest sequence that each incarnation of another node forwarded here, so that a duplicated frame is never taken twice.
    newest: PerIncarnation<u64>,
    /// Backoff after the leader refused a proposal.
    pub(crate) pause: Pause,
    /// The leader that the transport cannot reach, until this node hears from it again.
    lost: Option<NodeId>,
    /// The generation whose leader refused an entry for its time, as members of the first release do if their own clock is behind.
    untimed: Option<Generation>,
    /// The clocks that entries get their time from.
    pub(crate) clocks: Clocks,
}

impl Forwarding {
    /// That node is reachable. Some transports report only losses, so any message from it counts.
    pub(crate) fn hears(&mut self, node: NodeId) {
        self.lost.take_if(|lost| *lost == node);
    }

    /// The transport cannot reach this node. If it leads, proposals wait here.
    pub(crate) fn lose(&mut self, node: NodeId, cx: &Context) {
        if cx.standing.leader == Some(node) {
            self.lost = Some(node);
        }
    }

    /// The leader, if there is one and it is reachable.
    pub(crate) fn leader(&self, cx: &Context) -> Option<NodeId> {
        cx.standing.leader.filter(|leader| self.lost != Some(*leader))
    }

    /// Backoff after a refusal: a moment later this node may know the new leader.
    pub(crate) fn pause(&mut self, cx: &Context) {
        self.pause = Pause::until(cx.now + cx.options.heartbeat / 10);
    }

    /// The leader refused an entry for its time. Until another leads, entries go there without one.
    pub(crate) fn omit_time(&mut self, cx: &Context) {
        self.untimed = Some(cx.standing.generation);
    }

    /// The time for new entries. Only the node that places them in the log must know it.
    pub(crate) fn time_of_entries(&self, leader: NodeId, cx: &Context) -> Option<LogTime> {
        let time = self.clocks.log_time(cx.now);
        if leader == cx.identity.node {
            return time;
        }
        let may_be_given = self.untimed != Some(cx.standing.generation);
        Some(time.filter(|_| may_be_given).unwrap_or_default())
    }

    /// Whether this node is to consider an entry that another forwarded. A frame may come twice, and each sequence counts once.
    pub(crate) fn is_new(&mut self, proposal: ProposalId, members: &Membership) -> bool {
        let newest = self.newest.of(proposal.node, proposal.incarnation, members);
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

/// Answers the node that forwarded a proposal: this one did not take it, and never will.
pub(crate) fn refuse(proposal: ProposalId, reason: ForwardRefusal, cx: &mut Context) {
    let ProposalId { node, incarnation, sequence } = proposal;
    cx.send(node, PeerMessage::ForwardRefused { incarnation, sequence, reason });
}

/// Whether a node may propose this entry, and the state machine can apply it as far as this node can tell.
pub(crate) fn is_sound(entry: &Entry) -> bool {
    let sound = |command: Bytes| match entry.kind {
        EntryKind::Sessions => SessionOp::decode(&mut command.clone()).is_ok(),
        _ => true,
    };
    if entry.kind == EntryKind::Digest {
        return entry.count == 0 && digest::decode(entry.body.clone()).is_ok();
    }
    if entry.kind == EntryKind::Sessions && ClusterVersion::agreed_in(entry).is_some() {
        return entry.count == 1;
    }
    entry.kind.has_commands() && entry.commands().all(|command| command.is_ok_and(sound))
}
