//! The methods of [`Replica`] that propose queued commands, request read indexes, and accept
//! forwarded proposals on the leader.
//!
//! A *generation* is a term or a ballot. An *incarnation* is one run of a node. *Log time* is the
//! timestamp of entries, which is equal on all nodes.

use quorate_consensus_api::{
    Engine, Entry, Error, Event, Generation, LogTime, NodeId, ReadId, SendError, Time,
};

use crate::log_time::with_log_time;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{ForwardRefusal, NodeMessage, PeerMessage};
use crate::replica::Replica;
use crate::requests::forwarding::{is_valid_proposal, refuse};
use crate::requests::stage::{Stage, StageObserver};

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Proposes the queued commands to the local engine, or forwards them to the leader. Without a
    /// reachable leader they stay queued.
    pub(crate) fn propose_queued(&mut self) {
        let effective = self.engine.membership();
        let proposals = &mut self.requests.proposals;
        if !self.members.is_steady()
            && !self
                .members
                .versions
                .schemas
                .refuse_unreadable(effective, proposals, &mut self.cx)
        {
            return;
        }
        while self.requests.proposals.may_propose()
            && self.engine.takes_proposals()
            && self.requests.forwarding.backoff.is_over(self.cx.now)
        {
            let Some(leader) = self.requests.forwarding.leader(&self.cx) else {
                return;
            };
            let generation = self.cx.engine_status.generation;
            if E::CAPABILITIES.leader && self.requests.proposals.has_earlier_in_flight(generation) {
                return;
            }
            let log_time = self.log_clock.log_time(self.cx.now);
            // Only the leader needs to know log time.
            if log_time.is_none() && leader == self.cx.identity.node {
                return;
            }
            let time = log_time.unwrap_or(LogTime::ZERO);
            let Some(entry) = self.requests.proposals.next_entry(time, generation) else {
                return;
            };
            let sequence = entry.proposal.sequence;
            let now = self.cx.now;
            if leader != self.cx.identity.node {
                self.requests
                    .proposals
                    .mark_proposed(sequence, Stage::Forward, now);
                let forwards = Some(sequence);
                let message = NodeMessage::Forward { generation };
                self.cx
                    .send_with(leader, &message, Attachment::of(&entry), forwards);
                continue;
            }
            self.count_writes(&entry);
            self.step(Event::Propose(entry));
            self.requests
                .proposals
                .mark_proposed(sequence, Stage::Quorum, now);
            if self.stopped.is_some() || self.cx.engine_status.generation != generation {
                return;
            }
        }
    }

    /// Sets the functions that learn of each change of a request's [`Stage`].
    pub fn observe_stages(&mut self, proposals: StageObserver<P>, reads: StageObserver<R>) {
        self.requests.proposals.observer = proposals;
        self.requests.reads.observer = reads;
    }

    /// Reports the stages that proposals have reached by a write, a commit or a rejection.
    pub(crate) fn update_stages(&mut self) {
        self.requests.proposals.update_stages(
            self.cx.now,
            self.log.commit,
            |seq| self.log.writes.is_durable(seq),
            self.apply.queue.may_run_ahead(),
        );
    }

    /// Accepts a forwarded proposal, if this node is the leader of `generation`.
    ///
    /// A frame may be duplicated or delayed. So each sequence number is considered once, and a
    /// rejection is sent only if this incarnation of the leader never accepted the proposal. If an
    /// earlier incarnation led `generation`, the outcome is unknown, and this node does not
    /// respond.
    pub(crate) fn handle_forwarded_proposal(
        &mut self,
        generation: Generation,
        from: NodeId,
        entry: Entry,
    ) {
        let proposal = entry.proposal;
        if proposal.node != from || !is_valid_proposal(&entry) {
            return self.cx.warn(format!(
                "node {from} forwarded an invalid proposal; it was dropped"
            ));
        }
        let members = self.engine.membership();
        if !self.requests.forwarding.is_new(proposal, members) {
            return;
        }
        if !self.cx.leads_in(generation) {
            if self.cx.has_led(generation) {
                refuse(proposal, ForwardRefusal::NotLeader, &mut self.cx);
            }
            return;
        }
        // Log time is unknown for a moment after startup. The sender retries.
        let Some(time) = self.log_clock.log_time(self.cx.now) else {
            return refuse(proposal, ForwardRefusal::NotLeader, &mut self.cx);
        };
        // A removed member may not know yet that it was removed.
        if !members.contains(from) {
            return refuse(proposal, ForwardRefusal::NotLeader, &mut self.cx);
        }
        let versions = &self.members.versions;
        let me = self.cx.identity.node;
        if versions.schemas.is_unreadable(from, &entry, me, members) {
            // The schema exchange lets the sender learn which commands this node can decode, before
            // it retries.
            versions.send_version(from, true, &mut self.cx);
            return refuse(proposal, ForwardRefusal::NotLeader, &mut self.cx);
        }
        if let Some(reason) = self.refusal_of_size(&entry) {
            return refuse(proposal, reason, &mut self.cx);
        }
        if self.log.disk_space.is_full() {
            return refuse(proposal, ForwardRefusal::StorageFull, &mut self.cx);
        }
        self.count_writes(&entry);
        self.step(Event::Propose(with_log_time(entry, time)));
    }

    /// Reports that the transport rejected a frame from
    /// [`Outputs::frames`](crate::Outputs::frames). `forwards` is the sequence number of the
    /// proposal that the frame forwards, if any.
    pub fn not_sent(&mut self, now: Time, to: NodeId, forwards: Option<u64>, error: SendError) {
        self.cx.now = now;
        self.rollback.resend_history(to);
        match (forwards, error) {
            (Some(sequence), SendError::TooLarge) => {
                let reason = format!("the request makes a larger frame than node {to} accepts");
                self.requests
                    .proposals
                    .end(sequence, &Error::Refused { reason });
            }
            (Some(sequence), error) => {
                if error == SendError::Unreachable {
                    self.requests.forwarding.set_unreachable(to, &self.cx);
                }
                self.requests.retry_later(sequence, &self.cx);
            }
            (None, SendError::TooLarge) => {
                self.cx.warn(format!(
                    "a frame for node {to} was dropped: the transport refused it as too large"
                ));
            }
            (None, SendError::Full) => self.step(Event::Unreachable(to)),
            (None, _) => {}
        }
    }

    /// Requests a read index for all queued reads, with one round for lease reads and another for
    /// the other reads.
    pub(crate) fn begin_reads(&mut self) {
        let generation = self.cx.engine_status.generation;
        self.requests
            .reads
            .retry_stale_rounds(self.cx.now, generation);
        let Some(leader) = self.requests.forwarding.leader(&self.cx) else {
            return;
        };
        while let Some((id, lease)) = self.requests.reads.begin(self.cx.now, generation) {
            let reads = &mut self.requests.reads;
            if leader == self.cx.identity.node {
                reads.mark_requested(id, Stage::Quorum, self.cx.now);
                self.step(read_event(id, lease));
            } else {
                reads.mark_requested(id, Stage::Forward, self.cx.now);
                let incarnation = self.cx.identity.incarnation;
                self.cx.send(
                    leader,
                    PeerMessage::Read {
                        incarnation,
                        id,
                        lease,
                    },
                );
            }
        }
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
