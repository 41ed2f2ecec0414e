//! [`LargeFrames`]: sends large frames on a path of their own, so that they delay no heartbeat and
//! no other group.
//!
//! A frame may take longer than an election timeout on a slow link. Heartbeats and their responses
//! pass it on the control lane. [`transit`] keeps the members of a leaderless engine from
//! preempting it. [`LargePaths`](crate::context::large_paths::LargePaths) keeps the order of the data lane, and drops retransmissions of entries
//! that are still in transit.
//!
//! Both rely on probes. A probe follows the frames on their path, so its acknowledgement shows that
//! those frames have arrived or are lost. The engine never sees a probe. If a transport reorders a
//! probe, the engine merely sees reordered or duplicated frames.

mod transit;

use quorate_consensus_api::{Engine, NodeId, WriteSeq};

use crate::context::{Activity, Context};
use crate::large_frames::transit::EntriesInTransit;
use crate::log::LogState;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage, ProbeId};
use crate::requests::Requests;

/// The probes that this member has received, and the large entries in transit.
#[derive(Default, Debug)]
pub(crate) struct LargeFrames {
    /// The probes of peers whose acknowledgements wait for a write, oldest first.
    pending_probes: Vec<PendingProbe>,
    /// The large entries that the members of a leaderless engine are sending.
    pub(crate) transit: EntriesInTransit,
}

/// A received probe that is acknowledged once the write `after` is durable. An earlier
/// acknowledgement would overtake the engine's response, and allow a needless retransmission.
#[derive(Clone, Copy, Debug)]
struct PendingProbe {
    from: NodeId,
    id: ProbeId,
    after: WriteSeq,
}

impl LargeFrames {
    /// Sends the probes and the acknowledgements that are due.
    #[inline]
    pub(crate) fn advance<E: Engine, P, R>(
        &mut self,
        engine: &mut E,
        log: &LogState<E::Message>,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        if !self.pending_probes.is_empty() {
            self.acknowledge_probes(log, cx);
        }
        if cx.now >= cx.large_paths.deadline() {
            probe_paths(engine, cx);
        }
        if !E::CAPABILITIES.leader {
            self.transit.advance(engine, requests, cx);
        }
    }

    /// Queues the acknowledgement of a peer's probe.
    pub(crate) fn probe_received<M>(&mut self, from: NodeId, id: ProbeId, log: &LogState<M>) {
        let after = log.writes.last_queued();
        // An acknowledgement covers earlier probes, so probes do not pile up while the disk hangs.
        self.pending_probes
            .retain(|earlier| earlier.from != from || earlier.after != after);
        self.pending_probes.push(PendingProbe { from, id, after });
    }

    #[cold]
    fn acknowledge_probes<M>(&mut self, log: &LogState<M>, cx: &mut Context) {
        let writes = &log.writes;
        let durable = self
            .pending_probes
            .partition_point(|probe| writes.is_durable(probe.after));
        for probe in self.pending_probes.drain(..durable) {
            cx.send(probe.from, PeerMessage::ProbeAck(probe.id));
        }
    }
}

/// Probes the paths that are due.
#[cold]
fn probe_paths(engine: &impl Engine, cx: &mut Context) {
    let mut peers = Vec::new();
    engine.progress(&mut peers);
    for progress in peers {
        cx.large_paths
            .record_matched(cx.now, &cx.config, progress.peer, progress.matched);
    }
    while let Some(peer) = cx.large_paths.next_due(cx.now) {
        // Probes to a peer that never responds must end.
        if cx.activity == Activity::Quiescent || !engine.membership().contains(peer) {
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

/// Handles a peer's acknowledgement of a probe.
pub(crate) fn probe_acknowledged(from: NodeId, id: ProbeId, cx: &mut Context) {
    if id.incarnation == cx.identity.incarnation {
        cx.large_paths
            .acknowledged(cx.now, &cx.config, from, id.number, &mut cx.frames);
    }
}
