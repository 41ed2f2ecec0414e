//! Dispatches transport events and peer messages to the parts of a [`Replica`].
//!
//! Each frame names its sender's *store*: the random ID of the sender's disk. Most messages count
//! only if that store belongs to this cluster, and the membership records no other store for the
//! sender. In the handshake, a *hello* identifies the sender's cluster, and a *verdict* says which
//! store the sender has recorded for the receiver.
//!
//! A *generation* is a term or a ballot. An *incarnation* is one run of a node. The members are
//! *steady* while their upkeep has no work and no timer.

use quorate_consensus_api::{
    Engine, Entry, Event, Frame, Generation, LogTime, NodeId, ProposalId, Role, StoreId, Time,
    TransportEvent,
};
use quorate_mutation::mutated;

use crate::context::outputs::Chunk;
use crate::members::handshake::Relation;
use crate::message::attachment::Attachment;
use crate::message::hello::Hello;
use crate::message::peer_message::{ForwardRefusal, PeerMessage};
use crate::message::running_version::RunningVersion;
use crate::replica::Replica;
use crate::replica::proposing::read_event;
use crate::requests::forwarding::refuse;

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
        }
        match arrival {
            TransportEvent::Frame { from, frame } => self.handle_frame(from, frame),
            TransportEvent::Connected(peer) if self.members.bootstrap.is_some() => {
                self.members.query_store(peer, &mut self.cx);
            }
            TransportEvent::Connected(peer) => {
                self.members.versions.peer_connected(now);
                if self
                    .members
                    .lacks_handshake(peer, self.engine.membership(), &self.cx)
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
                self.forget_other_store(peer);
                self.cx.large_paths.close(peer, &mut self.cx.frames);
                self.step(Event::Unreachable(peer));
            }
            TransportEvent::Down(peer) => self.record_down(now, peer),
            TransportEvent::Transmitting(peer) => {
                let silence_max = self.cx.config.request_timeout;
                self.engine.record_transmission(now, peer, silence_max);
                self.renew_announcement(peer);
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
            _ => {}
        }
    }

    /// Decodes a frame from `from`, and dispatches its message.
    pub(super) fn handle_frame(&mut self, from: NodeId, frame: Frame) {
        let (store, message, attachment) = match PeerMessage::from_frame(frame) {
            Ok(opened) => opened,
            Err(error) => {
                return self
                    .cx
                    .warn(format!("node {from} sent an invalid frame: {error}"));
            }
        };
        let may_be_unsupported =
            !self.unsupported_peers.is_empty() || message.is_of_unsupported_release(&attachment);
        if may_be_unsupported && self.refuses_release(from, store, &message, &attachment) {
            return;
        }
        match message {
            PeerMessage::Engine(message)
                if self.members.is_steady()
                    && self.engine.membership().store(from) == Some(store) =>
            {
                self.handle_engine_message(from, store, message, attachment); // the common case
            }
            message => self.handle_unchecked_message(from, store, message, attachment),
        }
    }

    /// Handles a message from a store that has not been checked yet.
    fn handle_unchecked_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: PeerMessage<E::Message>,
        attachment: Attachment,
    ) {
        let effective = self.engine.membership();
        let cx = &mut self.cx;
        match message {
            PeerMessage::StoreQuery | PeerMessage::Hello | PeerMessage::StoreVerdict { .. } => {
                self.record_handshake_store(from, store);
                match Hello::decode(attachment) {
                    Ok(hello) => self.handle_handshake_message(from, store, &message, hello),
                    Err(_) => {
                        self.cx.warn(format!(
                            "node {from} sent an invalid frame: its hello is cut short"
                        ));
                    }
                }
            }
            PeerMessage::StateChecksum => {}
            // States of another store than the sender's are what the sender has seen of this node.
            PeerMessage::DurableStates { of } if of != store => {
                self.seen_state_received(from, of, attachment);
            }
            PeerMessage::Readmit { lost } => self.members.readmit(from, lost, store, effective, cx),
            _ if self.members.is_steady() && effective.store(from) == Some(store) => {
                self.handle_member_message(from, store, message, attachment);
            }
            // A store that is still bootstrapping ignores the messages between members.
            _ if self.members.bootstrap.is_some() => {}
            message if self.members.is_of_cluster(from, store, effective, cx) => {
                if self.members.admits(from, store, effective, cx) {
                    self.record_store(from, store);
                    self.handle_member_message(from, store, message, attachment);
                }
            }
            message => {
                if !message.is_discovery() {
                    self.members.query_store(from, cx);
                }
                if let PeerMessage::Forward { generation } = message
                    && effective.contains(from)
                    && effective.store(from).is_none()
                {
                    return self.refuse_forwarded(generation, from, attachment);
                }
                // A new node needs the addresses of the members before it can be added.
                if message.is_discovery() && effective.store(from).is_none() {
                    self.handle_member_message(from, store, message, attachment);
                }
            }
        }
    }

    /// Handles a handshake message, with the sender's hello.
    fn handle_handshake_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: &PeerMessage<E::Message>,
        hello: Option<Hello>,
    ) {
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

    /// On a leader or peer, records the store of a member whose store is not in the membership yet.
    pub(super) fn record_store(&mut self, member: NodeId, store: StoreId) {
        let members = self.engine.membership();
        let proposes = matches!(self.cx.engine_status.role, Role::Leader | Role::Peer);
        if !proposes || members.store(member).is_some() || !self.may_change_members() {
            return; // the common case
        }
        let records_stores = members.store(self.cx.identity.node).is_some();
        if members.contains(member) && records_stores && store != StoreId::default() {
            self.step(Event::StoreMet { member, store });
        }
    }

    /// Handles a message from an accepted store of a member.
    fn handle_member_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: PeerMessage<E::Message>,
        attachment: Attachment,
    ) {
        let own_incarnation = self.cx.identity.incarnation;
        let cx = &mut self.cx;
        match message {
            PeerMessage::Engine(message) => {
                self.handle_engine_message(from, store, message, attachment);
            }
            PeerMessage::Forward { generation } => {
                self.handle_forward(generation, from, attachment);
            }
            PeerMessage::ForwardRefused {
                incarnation,
                sequence,
                reason,
            } => {
                if incarnation == own_incarnation {
                    self.requests.forward_refused(from, sequence, reason, cx);
                }
            }
            PeerMessage::Read {
                incarnation,
                id,
                lease,
            } => {
                let id = self.requests.reads.begin_remote(from, incarnation, id);
                self.step(read_event(id, lease));
            }
            PeerMessage::Clocks(message) => self.clocks_received(from, message),
            PeerMessage::ReadResponse {
                incarnation,
                id,
                index,
            } => {
                // A response to an earlier incarnation of this node must not complete a read of
                // this incarnation.
                let mut is_for_this_incarnation = incarnation == own_incarnation;
                is_for_this_incarnation |= mutated("node/response-to-earlier-incarnation");
                if is_for_this_incarnation {
                    self.requests
                        .reads
                        .response_received(self.cx.now, id, index);
                }
            }
            PeerMessage::AdminRequest {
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
            PeerMessage::AdminRequestEnded {
                incarnation,
                sequence,
                outcome,
            } => {
                if incarnation == own_incarnation {
                    self.members.admin_request_ended(sequence, outcome, cx);
                }
            }
            PeerMessage::Chunk { .. }
            | PeerMessage::ChunkAck { .. }
            | PeerMessage::SnapshotDelegated { .. }
            | PeerMessage::SnapshotProgress { .. } => {
                self.handle_transfer_message(from, store, message, attachment);
            }
            PeerMessage::DurableStates { .. } => self.history_received(from, store, attachment),
            PeerMessage::Applied(index) => self.learner_applied(from, index),
            PeerMessage::MembersWanted
            | PeerMessage::Members(_)
            | PeerMessage::PayloadSchema(_)
            | PeerMessage::Version { .. } => {
                self.handle_discovery_message(from, message, attachment);
            }
            PeerMessage::Placement(message) => self.placement_received(from, message),
            PeerMessage::Impaired(impairment) => self.succession.reports.record(from, impairment),
            PeerMessage::HealthQuery { check_id } => self.health_query_received(from, check_id),
            PeerMessage::HealthReport { check_id } => {
                self.health_report_received(from, check_id, &attachment.into_bytes());
            }
            PeerMessage::Probe(id) => self.probe_received(from, id),
            PeerMessage::ProbeAck(id) => self.probe_acknowledged(from, id),
            PeerMessage::InTransit(index) => self.transit_announced(from, index),
            PeerMessage::StoreQuery
            | PeerMessage::Hello
            | PeerMessage::StoreVerdict { .. }
            | PeerMessage::StateChecksum
            | PeerMessage::Readmit { .. } => {} // handled in `handle_unchecked_message`
        }
    }

    /// Handles a member's message about a snapshot transfer. Ignores any other message.
    fn handle_transfer_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: PeerMessage<E::Message>,
        attachment: Attachment,
    ) {
        let cx = &mut self.cx;
        match message {
            PeerMessage::Chunk {
                mark,
                total,
                offset,
            } => {
                let chunk = Chunk {
                    mark,
                    total,
                    offset,
                    bytes: attachment.into_bytes(),
                };
                self.transfers
                    .receive(from, store, chunk, self.log.commit, cx);
            }
            PeerMessage::ChunkAck { index, offset } => self.chunk_acknowledged(from, index, offset),
            PeerMessage::SnapshotDelegated { to, least } => {
                self.snapshot_delegated(from, to, least);
            }
            PeerMessage::SnapshotProgress { to, progress } => {
                if let Some(upto) = self.transfers.handle_progress(from, to, progress, cx) {
                    self.snapshot_sent(to, Some(upto));
                }
            }
            _ => {}
        }
    }

    /// Handles a message about addresses, versions or command schemas. Ignores any other message.
    fn handle_discovery_message(
        &mut self,
        from: NodeId,
        message: PeerMessage<E::Message>,
        attachment: Attachment,
    ) {
        let effective = self.engine.membership();
        let cx = &mut self.cx;
        match message {
            PeerMessage::MembersWanted => self.members.peers.send_addresses(from, effective, cx),
            PeerMessage::Members(members) => {
                self.members
                    .peers
                    .addresses_received(from, &members, effective, cx);
            }
            PeerMessage::PayloadSchema(schema) => {
                self.members
                    .versions
                    .schemas
                    .record_schema(cx.now, from, schema);
            }
            PeerMessage::Version { version, asks } => {
                let Some(running) = RunningVersion::decode(attachment) else {
                    return cx.warn(format!(
                        "node {from} sent an invalid frame: its version is cut short"
                    ));
                };
                self.members
                    .versions
                    .record_report(from, version, running, asks, cx);
                self.forget_other_store(from);
            }
            _ => {}
        }
    }

    /// Passes a message and its entries to the engine. Drops it if the sender is suspected of a
    /// rollback, or if the disk is full.
    fn handle_engine_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: E::Message,
        attachment: Attachment,
    ) {
        if !self.record_asserted_state(from, store, &message) {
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
        if self.cx.now >= self.report_applied_at && E::CAPABILITIES.membership_change {
            self.report_applied(from);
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

    /// Rejects the proposals of a new member that arrived before its handshake. The member retries
    /// a proposal only after a rejection.
    fn refuse_forwarded(&mut self, generation: Generation, from: NodeId, attachment: Attachment) {
        // An earlier incarnation of this node may have accepted a copy of the frame.
        if !self.cx.has_led(generation) {
            return;
        }
        for Entry { proposal, .. } in self.decode(from, attachment).unwrap_or_default() {
            if proposal.node == from
                && self
                    .requests
                    .forwarding
                    .is_new(proposal, self.engine.membership())
            {
                refuse(proposal, ForwardRefusal::NotLeader, &mut self.cx);
            }
        }
    }

    /// Decodes and verifies the entries of a message. Returns `None` if an entry is corrupt, so
    /// that the frame counts as lost.
    pub(crate) fn decode(&mut self, from: NodeId, attachment: Attachment) -> Option<Vec<Entry>> {
        let mut entries = std::mem::take(&mut self.buffers.entries);
        entries.clear();
        if let Err(error) = attachment.entries(&mut entries) {
            self.cx
                .warn(format!("node {from} sent a damaged entry: {error}"));
            return None;
        }
        Some(entries)
    }
}
