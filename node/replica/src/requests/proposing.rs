//! Passes queued proposals and reads to the local engine or to the leader, and checks the proposals
//! that other members forward.

use quorate_consensus_api::{
    Engine, Entry, Error, Event, Generation, LogTime, Membership, NodeId, ReadId, SendError,
};

use crate::context::Context;
use crate::log_time::LogClock;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{ForwardRefusal, NodeMessage, PeerMessage};
use crate::requests::Requests;
use crate::requests::forwarding::{is_valid_proposal, refuse};
use crate::requests::stage::Stage;

/// The leader that read rounds go to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadTarget {
    leader: NodeId,
    generation: Generation,
}

impl<P, R> Requests<P, R> {
    /// Returns the next entry to propose to the local engine, or forwards the queued commands to
    /// the leader. Without a reachable leader they stay queued.
    #[inline]
    pub(crate) fn forward_or_take_entry<E: Engine>(
        &mut self,
        engine: &E,
        log_clock: &LogClock,
        cx: &mut Context,
    ) -> Option<Entry> {
        while self.proposals.may_propose()
            && engine.takes_proposals()
            && self.forwarding.backoff.is_over(cx.now)
        {
            let leader = self.forwarding.leader(cx)?;
            let generation = cx.engine_status.generation;
            if E::CAPABILITIES.leader && self.proposals.has_earlier_in_flight(generation) {
                return None;
            }
            let log_time = log_clock.log_time(cx.now);
            // Only the leader needs to know log time.
            if log_time.is_none() && leader == cx.identity.node {
                return None;
            }
            let time = log_time.unwrap_or(LogTime::ZERO);
            let entry = self.proposals.next_entry(time, generation)?;
            if leader == cx.identity.node {
                return Some(entry);
            }
            let sequence = entry.proposal.sequence;
            self.proposals
                .mark_proposed(sequence, Stage::Forward, cx.now);
            let message = NodeMessage::Forward { generation };
            cx.send_with(leader, &message, Attachment::of(&entry), Some(sequence));
        }
        None
    }

    /// Returns the log time for a forwarded proposal, if it is new and this node is the leader of
    /// `generation`.
    ///
    /// A frame may be duplicated or delayed. So each sequence number is considered once, and a
    /// rejection is sent only if this incarnation of the leader never accepted the proposal. If an
    /// earlier incarnation led `generation`, the outcome is unknown, and this node does not
    /// respond.
    pub(crate) fn consider_forwarded(
        &mut self,
        generation: Generation,
        from: NodeId,
        entry: &Entry,
        effective: &Membership,
        log_clock: &LogClock,
        cx: &mut Context,
    ) -> Option<LogTime> {
        let proposal = entry.proposal;
        if proposal.node != from || !is_valid_proposal(entry) {
            cx.warn(format!(
                "node {from} forwarded an invalid proposal; it was dropped"
            ));
            return None;
        }
        if !self.forwarding.is_new(proposal, effective) {
            return None;
        }
        if !cx.leads_in(generation) {
            if cx.has_led(generation) {
                refuse(proposal, ForwardRefusal::NotLeader, cx);
            }
            return None;
        }
        // Log time is unknown for a moment after startup. The sender retries.
        let Some(time) = log_clock.log_time(cx.now) else {
            refuse(proposal, ForwardRefusal::NotLeader, cx);
            return None;
        };
        // A removed member may not know yet that it was removed.
        if !effective.contains(from) {
            refuse(proposal, ForwardRefusal::NotLeader, cx);
            return None;
        }
        Some(time)
    }

    /// Rejects the proposals in `entries` that this node has not considered before.
    pub(crate) fn refuse_unconsidered(
        &mut self,
        from: NodeId,
        entries: Vec<Entry>,
        effective: &Membership,
        cx: &mut Context,
    ) {
        for Entry { proposal, .. } in entries {
            if proposal.node == from && self.forwarding.is_new(proposal, effective) {
                refuse(proposal, ForwardRefusal::NotLeader, cx);
            }
        }
    }

    /// Handles a forwarded proposal that the transport has rejected.
    pub(crate) fn forward_not_sent(
        &mut self,
        to: NodeId,
        sequence: u64,
        error: SendError,
        cx: &Context,
    ) {
        if error == SendError::TooLarge {
            let reason = format!("the request makes a larger frame than node {to} accepts");
            return self.proposals.end(sequence, &Error::Refused { reason });
        }
        if error == SendError::Unreachable {
            self.forwarding.set_unreachable(to, cx);
        }
        self.retry_later(sequence, cx);
    }

    /// Queues the reads of stale rounds again. Returns the target of new rounds, if a leader is
    /// reachable.
    #[inline]
    pub(crate) fn prepare_reads(&mut self, cx: &Context) -> Option<ReadTarget> {
        let generation = cx.engine_status.generation;
        self.reads.retry_stale_rounds(cx.now, generation);
        let leader = self.forwarding.leader(cx)?;
        Some(ReadTarget { leader, generation })
    }

    /// Returns the event of the next read round for the local engine, or sends all rounds to the
    /// leader.
    #[inline]
    pub(crate) fn forward_or_take_read<M>(
        &mut self,
        target: ReadTarget,
        cx: &mut Context,
    ) -> Option<Event<'static, M>> {
        while let Some((id, lease)) = self.reads.begin(cx.now, target.generation) {
            if target.leader == cx.identity.node {
                self.reads.mark_requested(id, Stage::Quorum, cx.now);
                return Some(read_event(id, lease));
            }
            self.reads.mark_requested(id, Stage::Forward, cx.now);
            let incarnation = cx.identity.incarnation;
            cx.send(
                target.leader,
                PeerMessage::Read {
                    incarnation,
                    id,
                    lease,
                },
            );
        }
        None
    }
}

/// Returns the event that requests a read index. With `lease`, the leader may use its lease.
pub(crate) fn read_event<M>(id: ReadId, lease: bool) -> Event<'static, M> {
    if lease {
        Event::LeaseRead(id)
    } else {
        Event::Read(id)
    }
}
