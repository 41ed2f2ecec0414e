//! Sends large frames on a path of their own, so that they delay no heartbeat and no other group.
//!
//! A frame may take longer than an election timeout on a slow link. Heartbeats and their responses
//! pass it on the control lane. [`transit`] keeps the members of a leaderless engine from
//! preempting it. [`LargePaths`](crate::context::large_paths::LargePaths) keeps the order of the data lane, and drops retransmissions of entries
//! that are still in transit.
//!
//! Both rely on *probes*. A probe follows the frames on their path, so its acknowledgement shows
//! that those frames have arrived or are lost. The engine never sees a probe. If a transport
//! reorders a probe, the engine merely sees reordered or duplicated frames.

pub(crate) mod transit;

use quorate_consensus_api::{Engine, NodeId, WriteSeq};

use crate::context::Activity;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage, ProbeId};
use crate::replica::Replica;

/// A received probe that is acknowledged once the write `after` is durable. An earlier
/// acknowledgement would overtake the engine's response, and allow a needless retransmission.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingProbe {
    from: NodeId,
    id: ProbeId,
    after: WriteSeq,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Sends the probes and the acknowledgements that are due.
    #[inline]
    pub(super) fn advance_large_frames(&mut self) {
        if !self.pending_probes.is_empty() {
            self.acknowledge_probes();
        }
        if self.cx.now >= self.cx.large_paths.deadline() {
            self.probe_paths();
        }
        if !E::CAPABILITIES.leader {
            self.advance_transit();
        }
    }

    #[cold]
    fn probe_paths(&mut self) {
        let cx = &mut self.cx;
        while let Some(peer) = cx.large_paths.next_due(cx.now) {
            // Probes to a peer that never responds must end.
            if cx.activity == Activity::Quiescent || !self.engine.membership().contains(peer) {
                cx.large_paths.close(peer, &mut cx.frames);
                continue;
            }
            if let Some(probe) = cx
                .large_paths
                .tick(cx.now, &cx.config, peer, &mut cx.frames)
            {
                let message: NodeMessage = PeerMessage::Probe(ProbeId {
                    incarnation: cx.identity.incarnation,
                    number: probe.number,
                });
                let mut frame = cx.encode(peer, &message, Attachment::default(), None);
                frame.uses_large_path = probe.uses_large_path;
                cx.frames.push(frame);
            }
        }
    }

    /// Queues the acknowledgement of a peer's probe.
    pub(super) fn probe_received(&mut self, from: NodeId, id: ProbeId) {
        let after = self.log.writes.last_queued();
        // An acknowledgement covers earlier probes, so probes do not pile up while the disk hangs.
        self.pending_probes
            .retain(|earlier| earlier.from != from || earlier.after != after);
        self.pending_probes.push(PendingProbe { from, id, after });
    }

    #[cold]
    fn acknowledge_probes(&mut self) {
        let writes = &self.log.writes;
        let durable = self
            .pending_probes
            .partition_point(|probe| writes.is_durable(probe.after));
        for probe in self.pending_probes.drain(..durable) {
            self.cx.send(probe.from, PeerMessage::ProbeAck(probe.id));
        }
    }

    /// Handles a peer's acknowledgement of a probe.
    pub(super) fn probe_acknowledged(&mut self, from: NodeId, id: ProbeId) {
        let cx = &mut self.cx;
        if id.incarnation == cx.identity.incarnation {
            cx.large_paths
                .acknowledged(cx.now, &cx.config, from, id.number, &mut cx.frames);
        }
    }
}
