//! Routes transport events and peer messages to the parts of a [`Replica`].

use bytes::Bytes;
use quorate_consensus_api::{
    Engine, Entry, Event, Frame, Generation, Index, LogTime, Membership, NodeId, ProposalId,
    SendError, SnapshotMark, StoreId, Time, TransportEvent,
};

use crate::cluster_version::ClusterVersion;
use crate::context::outputs::Chunk;
use crate::large_frames::probe_acknowledged;
use crate::log_time::with_log_time;
use crate::members::admission::{Admission, Response, Sender, admission};
use crate::members::bootstrap::BootstrapExit;
use crate::members::handshake::Relation;
use crate::members::learners::learner_applied;
use crate::message::attachment::Attachment;
use crate::message::hello::Hello;
use crate::message::peer_message::{
    ClockMessage, ForwardRefusal, PeerMessage, StoreVerdict, TransferProgress,
};
use crate::message::placement::PlacementMessage;
use crate::message::running_version::RunningVersion;
use crate::replica::Replica;
use crate::requests::forwarding::refuse;
use crate::requests::proposing::read_event;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Handles an event from the transport.
    pub fn arrival(&mut self, now: Time, wall: LogTime, arrival: TransportEvent) {
        self.cx.now = now;
        self.cx.wall = wall;
        if let TransportEvent::Frame { from: peer, .. } | TransportEvent::Connected(peer) = &arrival
        {
            self.requests.forwarding.set_reachable(*peer);
        }
        if let TransportEvent::Connected(peer) = &arrival {
            self.rollback.peer_connected(*peer, &mut self.cx);
            self.commit_checks.peer_connected(*peer);
        }
        if let Some(recovery) = &mut self.tail_recovery {
            recovery.observe(&arrival);
        }
        match arrival {
            TransportEvent::Frame { from, frame } => self.handle_frame(from, frame),
            TransportEvent::Connected(peer) if self.members.is_bootstrapping() => {
                self.members.query_store(peer, &mut self.cx);
            }
            TransportEvent::Connected(peer) => {
                self.members.versions.peer_connected(now);
                let effective = self.engine.membership();
                if self.members.lacks_handshake(peer, effective, &self.cx)
                    || self.members.is_listed_only(peer, effective, &self.cx)
                {
                    self.members.query_store(peer, &mut self.cx);
                }
                self.transfers.sending.set_reachable(now, peer, true);
                // On a host, the host chooses which voter campaigns first.
                if !self.cx.is_hosted || self.cx.engine_status.leader.is_some() {
                    self.step(Event::Connected(peer));
                }
            }
            TransportEvent::Unreachable(peer) => {
                self.transfers.sending.set_reachable(now, peer, false);
                self.transfers.delegate_unreachable(peer, &mut self.cx);
                self.requests.forwarding.set_unreachable(peer, &self.cx);
                self.members.versions.peer_unreachable(now, peer);
                self.members.peers.records.peer_unreachable(peer);
                self.health.forget_other_store(peer);
                self.cx.large_paths.close(peer, &mut self.cx.frames);
                self.step(Event::Unreachable(peer));
            }
            TransportEvent::Down(peer) => self.record_down(now, peer),
            TransportEvent::Transmitting(peer) => {
                let silence_max = self.cx.config.request_timeout;
                self.engine.record_transmission(now, peer, silence_max);
                self.large_frames.transit.renew(peer, &self.cx);
            }
            TransportEvent::Refused { reason, .. } => self.cx.warn(reason),
            TransportEvent::UnknownPeer { peer, address } => {
                self.members.peers.unknown_peer_refused(
                    peer,
                    address,
                    self.engine.membership(),
                    &mut self.cx,
                );
            }
            _ => {} // `TransportEvent` is not exhaustive
        }
    }

    /// Reports that the transport rejected a frame from
    /// [`Outputs::frames`](crate::Outputs::frames). `forwards` is the sequence number of the
    /// proposal that the frame forwards, if any.
    pub fn not_sent(&mut self, now: Time, to: NodeId, forwards: Option<u64>, error: SendError) {
        self.cx.now = now;
        self.rollback.resend_history(to);
        if let Some(sequence) = forwards {
            self.requests
                .forward_not_sent(to, sequence, error, &self.cx);
        } else if error == SendError::TooLarge {
            self.cx.warn(format!(
                "a frame for node {to} was dropped: the transport refused it as too large"
            ));
        } else if error == SendError::Full {
            self.step(Event::Unreachable(to));
        }
    }

    /// Reports that the transport refused a frame of `bytes` bytes as too large. The frame forwards
    /// no proposal.
    pub fn frame_too_large(&mut self, now: Time, to: NodeId, bytes: usize) {
        self.cx.now = now;
        self.frame_limit.record_refused(to, bytes, &mut self.cx);
    }

    /// Handles the last heartbeat of a quiescent leader like a delayed frame. Drops the response,
    /// because it would wake the leader.
    pub fn handle_leader_heartbeat(&mut self, now: Time, from: NodeId, head: Bytes) {
        self.cx.now = now;
        let sent = self.cx.frames.len();
        self.handle_frame(
            from,
            Frame {
                head,
                body: Bytes::new(),
            },
        );
        self.cx.frames.truncate(sent);
        self.rollback.resend_history(from);
        self.commit_checks.query_dropped(from);
    }

    /// Decodes a frame from `from`, and dispatches its message if it is admitted.
    fn handle_frame(&mut self, from: NodeId, frame: Frame) {
        let (store, message, attachment) = match PeerMessage::from_frame(frame) {
            Ok(opened) => opened,
            Err(error) => {
                return self
                    .cx
                    .warn(format!("node {from} sent an invalid frame: {error}"));
            }
        };
        let cx = &mut self.cx;
        let unsupported = &mut self.unsupported_peers;
        if unsupported.may_refuse(&message, &attachment)
            && unsupported.refuses(
                from,
                store,
                &message,
                &attachment,
                &self.members.versions,
                cx,
            )
        {
            return;
        }
        let effective = self.engine.membership();
        let sender = self.members.sender(from, store, effective, cx);
        match admission(&message, store, sender) {
            Admission::Member => {
                if sender != Sender::Steady {
                    self.members.accept_store(from, effective);
                    self.record_store(from, store);
                }
            }
            Admission::Discovery | Admission::Handshake => {}
            Admission::Drop(response) => return self.drop_frame(from, store, response, attachment),
        }
        self.dispatch(from, store, message, attachment);
    }

    /// Sends `response` for a frame that is not admitted.
    #[cold]
    fn drop_frame(
        &mut self,
        from: NodeId,
        store: StoreId,
        response: Response,
        attachment: Attachment,
    ) {
        let cx = &mut self.cx;
        match response {
            Response::Nothing => {}
            Response::Verdict => {
                self.members
                    .refuse_store(from, store, self.engine.membership(), cx);
            }
            Response::Query => self.members.query_store(from, cx),
            Response::QueryAndReject(generation) => {
                self.members.query_store(from, cx);
                self.refuse_forwarded(generation, from, attachment);
            }
        }
    }

    /// Passes an admitted message to its part.
    fn dispatch(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: PeerMessage<E::Message>,
        body: Attachment,
    ) {
        use PeerMessage as M;

        let cx = &mut self.cx;
        let members = &mut self.members;
        let requests = &mut self.requests;
        let engine = &mut self.engine;
        match message {
            M::Engine(message) => self.engine_message_received(from, store, message, body),
            M::Forward { generation } => self.handle_forward(generation, from, body),
            M::ForwardRefused {
                incarnation,
                sequence,
                reason,
            } => requests.forward_refused(from, incarnation, sequence, reason, cx),
            M::Read {
                incarnation,
                id,
                lease,
            } => {
                let id = requests.reads.begin_remote(from, incarnation, id);
                self.step(read_event(id, lease));
            }
            M::ReadResponse {
                incarnation,
                id,
                index,
            } => requests.read_response_received(incarnation, id, index, cx),
            M::Clocks(message) => self.clocks_received(from, message),
            M::AdminRequest {
                generation,
                incarnation,
                sequence,
                request,
            } => {
                let proposal = ProposalId {
                    node: from,
                    incarnation,
                    sequence,
                };
                self.handle_forwarded_admin_request(generation, proposal, &request);
            }
            M::AdminRequestEnded {
                incarnation,
                sequence,
                outcome,
            } => {
                if incarnation == cx.identity.incarnation {
                    members.admin_request_ended(sequence, outcome, cx);
                }
            }
            M::Chunk {
                mark,
                total,
                offset,
            } => self.chunk_received(from, store, mark, total, offset, body),
            M::ChunkAck { index, offset } => self.chunk_acknowledged(from, index, offset),
            M::SnapshotDelegated { to, least } => self.snapshot_delegated(from, to, least),
            M::SnapshotProgress { to, progress } => self.transfer_progressed(from, to, progress),
            M::StoreQuery | M::Hello | M::StoreVerdict { .. } => {
                self.handle_handshake_message(from, store, &message, body);
            }
            M::Readmit { lost } => members.readmit(from, lost, store, engine.membership(), cx),
            M::DurableStates { of } if of != store => self.seen_state_received(from, of, body),
            M::DurableStates { .. } => self
                .rollback
                .history_received(from, store, body, engine, cx),
            M::Applied(index) => learner_applied(from, index, engine, cx),
            M::MembersWanted => members.peers.send_addresses(from, engine.membership(), cx),
            M::Members(known) => {
                let effective = engine.membership();
                members
                    .peers
                    .addresses_received(from, &known, effective, cx);
            }
            M::PayloadSchema(form) => members.versions.record_schema(cx.now, from, form),
            M::DecodeQuery(id) => members.versions.schemas.own().answer(from, id, body, cx),
            M::DecodeAnswer(id) => {
                let proposals = &mut self.requests.proposals;
                members
                    .versions
                    .decode_answer_received(from, id, body, proposals);
            }
            M::Version { version, asks } => self.version_received(from, version, asks, body),
            M::Placement(message) => self.placement_received(from, message),
            M::Impaired(impairment) => self.succession.report_received(from, impairment),
            M::HealthQuery { check_id } => self.health.query_received(from, check_id, cx),
            M::HealthReport { check_id } => self.health.report_received(from, check_id, body, cx),
            M::Probe(id) => self.large_frames.probe_received(from, id, &self.log),
            M::ProbeAck(id) => probe_acknowledged(from, id, cx),
            M::InTransit(index) => self.large_frames.transit.record(from, index, engine, cx),
            M::Outcomes => self.outcomes_received(from, body),
            M::ChecksumQuery => self.checksum_query_received(from, store, body),
            M::Checksums => self.checksums_received(from, store, body),
            M::StateChecksum => {} // never admitted
        }
    }

    /// Passes a message and its entries to the engine. Drops it if the sender is suspected of a
    /// rollback, or if the disk is full.
    pub(super) fn handle_engine_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: E::Message,
        attachment: Attachment,
    ) {
        if !self
            .rollback
            .record_asserted_state(from, store, &message, &self.engine, &mut self.cx)
        {
            return;
        }
        if attachment.len() == 0 {
            self.step(Event::Message {
                from,
                message,
                entries: &mut [],
            });
        } else if let Some(mut entries) = self.decode(from, attachment) {
            if self.log.disk_space.can_accept(&entries) {
                self.step(Event::Message {
                    from,
                    message,
                    entries: &mut entries,
                });
            }
            self.buffers.entries = entries;
        }
        if self.learner_reports.is_due(self.cx.now) && E::CAPABILITIES.membership_change {
            self.report_as_learner(from);
        }
    }

    /// Handles the proposals in a `Forward` message.
    fn handle_forward(&mut self, generation: Generation, from: NodeId, attachment: Attachment) {
        if let Some(mut entries) = self.decode(from, attachment) {
            for entry in entries.drain(..) {
                self.handle_forwarded_proposal(generation, from, entry);
            }
            self.buffers.entries = entries;
        }
    }

    /// Proposes a forwarded entry, unless a part refuses it.
    fn handle_forwarded_proposal(&mut self, generation: Generation, from: NodeId, entry: Entry) {
        let cx = &mut self.cx;
        let effective = self.engine.membership();
        let Some(time) = self.requests.consider_forwarded(
            generation,
            from,
            &entry,
            effective,
            &self.log_clock,
            cx,
        ) else {
            return;
        };
        let versions = &self.members.versions;
        if let Some(reason) = versions.check_forwarded(from, &entry, effective, cx) {
            return refuse(entry.proposal, reason, cx);
        }
        if let Some(reason) = self.frame_limit.refusal(&entry) {
            return refuse(entry.proposal, reason, cx);
        }
        if self.log.disk_space.is_full() {
            return refuse(entry.proposal, ForwardRefusal::StorageFull, cx);
        }
        self.placement.count_writes(&entry);
        self.step(Event::Propose(with_log_time(entry, time)));
    }

    /// Rejects the proposals of a new member that arrived before its handshake. The member retries
    /// a proposal only after a rejection.
    fn refuse_forwarded(&mut self, generation: Generation, from: NodeId, attachment: Attachment) {
        // An earlier incarnation of this node may have accepted a copy of the frame.
        if !self.cx.has_led(generation) {
            return;
        }
        let entries = self.decode(from, attachment).unwrap_or_default();
        self.requests
            .refuse_unconsidered(from, entries, self.engine.membership(), &mut self.cx);
    }

    /// Decodes and verifies the entries of a message. Returns `None` if an entry is corrupt, so
    /// that the frame counts as lost.
    pub(super) fn decode(&mut self, from: NodeId, attachment: Attachment) -> Option<Vec<Entry>> {
        let mut entries = std::mem::take(&mut self.buffers.entries);
        entries.clear();
        if let Err(error) = attachment.entries(&mut entries) {
            self.cx
                .warn(format!("node {from} sent a damaged entry: {error}"));
            return None;
        }
        Some(entries)
    }

    /// Handles a handshake message, whose attachment is the sender's hello.
    fn handle_handshake_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: &PeerMessage<E::Message>,
        attachment: Attachment,
    ) {
        self.health
            .record_handshake_store(from, store, self.engine.membership(), &self.cx);
        let Ok(hello) = Hello::decode(attachment) else {
            return self.cx.warn(format!(
                "node {from} sent an invalid frame: its hello is cut short"
            ));
        };
        if let Some(hello) = hello.filter(|_| !self.cx.is_hosted) {
            self.members.record_cluster(from, &hello);
        }
        if let PeerMessage::StoreVerdict { asked, verdict } = *message
            && let Some(hello) = hello
        {
            return self.verdict_received(from, store, asked, verdict, hello);
        }
        if matches!(message, PeerMessage::StoreQuery) {
            let reached = self.apply.queue.next().prev();
            self.members.store_queried(
                from,
                store,
                self.engine.membership(),
                reached,
                &mut self.cx,
            );
        }
        let is_empty = self.engine.membership().members().next().is_none();
        let is_undecided = self.hello_received(from, store, hello, None) == Relation::Undecided;
        // An empty node needs a verdict to join. It queries only a cluster member, so that two
        // empty nodes do not query each other in a loop.
        if is_empty
            && is_undecided
            && hello.is_some_and(|hello| hello.origin.is_some() && !hello.is_empty)
            && matches!(message, PeerMessage::StoreQuery)
        {
            self.members.query_store(from, &mut self.cx);
        }
    }

    /// Handles a peer's hello and its optional verdict. Returns the result of the handshake.
    fn hello_received(
        &mut self,
        peer: NodeId,
        store: StoreId,
        hello: Option<Hello>,
        verdict: Option<StoreVerdict>,
    ) -> Relation {
        if self.members.is_bootstrapping() {
            return Relation::Undecided;
        }
        let effective = self.engine.membership();
        let was_known = self.members.is_of_cluster(peer, store, effective, &self.cx);
        let relation =
            self.members
                .hello_received(peer, store, hello, verdict, effective, &mut self.cx);
        self.store_origin();
        if relation == Relation::SameCluster && !was_known {
            self.record_store(peer, store);
            if self.cx.engine_status.leader == Some(self.cx.identity.node) {
                // The peer has dropped all messages that it received before the handshake.
                self.step(Event::Connected(peer));
            }
        }
        relation
    }

    /// Handles a peer's verdict, which says whether the peer has recorded `asked` as this node's
    /// store. `store` is the peer's own store.
    fn verdict_received(
        &mut self,
        peer: NodeId,
        store: StoreId,
        asked: StoreId,
        verdict: StoreVerdict,
        hello: Hello,
    ) {
        if asked != self.cx.identity.store {
            return; // for an earlier store, or for a copy of this node
        }
        if !self.members.is_bootstrapping() {
            let write = &mut self.members.stores.rejoin_write;
            write.take_if(|seq| self.log.writes.is_durable(*seq));
            let relation = self.hello_received(peer, store, Some(hello), Some(verdict));
            return self.members.verdict_for_member(
                peer,
                store,
                verdict,
                relation,
                self.engine.membership(),
                &mut self.cx,
            );
        }
        let exit = self.members.verdict_in_bootstrap(
            peer,
            store,
            verdict,
            hello,
            self.engine.membership(),
            &mut self.cx,
        );
        match exit {
            Some(BootstrapExit::Admitted) => {
                if let Some(origin) = hello.origin {
                    self.cx.origin.shared.get_or_init(|| origin);
                }
                self.become_member(Membership::default());
            }
            // Without the cluster ID, the node drops all entries until its store is recorded.
            Some(BootstrapExit::Rejoins) => {
                self.become_member(Membership::default());
                self.log.take_writes(&mut self.effects, &mut self.cx.origin);
                self.members.stores.rejoin_write = Some(self.log.writes.last_queued());
            }
            None => {}
        }
    }

    /// Handles the highest state that `peer` has seen of `store`. Stops this node if its history
    /// does not explain that state.
    #[cold]
    fn seen_state_received(&mut self, peer: NodeId, store: StoreId, body: Attachment) {
        if self.stopped.is_some() {
            return;
        }
        if let Some(cause) = self.rollback.seen_state_received(
            peer,
            store,
            body,
            &self.engine,
            &mut self.log,
            &mut self.cx,
        ) {
            self.effects.write(self.cx.origin.rollback_write());
            self.log.take_writes(&mut self.effects, &mut self.cx.origin);
            self.out.write = Some(self.log.writes.last_write(self.out.write.take()));
            self.stop(cause);
        }
    }

    /// Handles the version that `from` offers. The attachment is the version that it runs.
    fn version_received(
        &mut self,
        from: NodeId,
        version: ClusterVersion,
        asks: bool,
        attachment: Attachment,
    ) {
        let Some(running) = RunningVersion::decode(attachment) else {
            return self.cx.warn(format!(
                "node {from} sent an invalid frame: its version is cut short"
            ));
        };
        self.members
            .versions
            .record_report(from, version, running, asks, &mut self.cx);
        self.health.forget_other_store(from);
    }

    /// Handles a clock query or reading. If this node is the leader and its clock is skewed,
    /// transfers leadership to the sender.
    fn clocks_received(&mut self, from: NodeId, message: ClockMessage) {
        if !self.members.admin.checks.is_empty() {
            self.members.admin.checks.receive(from, message, &self.cx);
        }
        self.placement
            .clock_message_received(from, message, &self.cx);
        let can_transfer = E::CAPABILITIES.leadership_transfer
            && !self.members.admin.is_transferring
            && self.ranking().is_fit(from);
        let members = self.engine.membership();
        if self
            .log_clock
            .handle_message(from, message, members, can_transfer, &mut self.cx)
        {
            self.transfer_leadership_to(Some(from));
        }
    }

    /// Handles a placement message from a member.
    #[cold]
    fn placement_received(&mut self, from: NodeId, message: PlacementMessage) {
        match message {
            PlacementMessage::Report {
                generation,
                report,
                last_move,
            } => {
                if !E::CAPABILITIES.leadership_transfer || !self.cx.leads_in(generation) {
                    return;
                }
                let ranking = self.ranking();
                let reason = self.placement.report_received(
                    from,
                    report,
                    last_move,
                    ranking,
                    &self.engine,
                    &mut self.cx,
                );
                // After a refusal, the next report causes another attempt.
                if let Some(reason) = reason
                    && !self.members.admin.is_busy()
                    && self.try_transfer(Some(from))
                {
                    self.placement.record_transfer(from, reason, &mut self.cx);
                }
            }
            PlacementMessage::Status { generation, status } => self
                .placement
                .status_received(from, generation, status, &self.cx),
            PlacementMessage::Transfer {
                generation,
                to,
                reason,
            } => self
                .placement
                .transfer_announced(from, generation, to, reason, &self.cx),
        }
    }

    /// Handles the chunk at `offset` of a snapshot of `total` bytes.
    fn chunk_received(
        &mut self,
        from: NodeId,
        store: StoreId,
        mark: SnapshotMark,
        total: u64,
        offset: u64,
        attachment: Attachment,
    ) {
        if self.commit_checks.refuses_snapshot(from) {
            return;
        }
        let chunk = Chunk {
            mark,
            total,
            offset,
            bytes: attachment.into_bytes(),
        };
        self.transfers
            .receive(from, store, chunk, self.log.commit(), &mut self.cx);
    }

    /// Handles a peer's acknowledgement of a snapshot chunk.
    fn chunk_acknowledged(&mut self, from: NodeId, index: Index, offset: u64) {
        if self.transfers.handle_ack(from, index, offset, &mut self.cx) {
            self.transfers.failures.clear();
            self.end_transfer(from, Some(index));
        } else if self.transfers.sending.is_sending(from) {
            let retention = &mut self.apply.retention;
            retention.record_chunk_acknowledged(self.cx.now, from, offset);
        }
    }

    /// Handles a request to send `to` a snapshot that reaches index `least`.
    fn snapshot_delegated(&mut self, leader: NodeId, to: NodeId, least: Index) {
        self.transfers.delegated(
            leader,
            to,
            least,
            self.engine.membership(),
            &mut self.apply,
            &mut self.cx,
        );
    }

    /// Handles a follower's report on the transfer to `to` that this node has delegated.
    fn transfer_progressed(&mut self, by: NodeId, to: NodeId, progress: TransferProgress) {
        if let Some(upto) = self
            .transfers
            .handle_progress(by, to, progress, &mut self.cx)
        {
            self.snapshot_sent(to, Some(upto));
        } else if progress == TransferProgress::InProgress {
            let retention = &mut self.apply.retention;
            retention.record_delegated_progress(self.cx.now, to);
        }
    }
}
