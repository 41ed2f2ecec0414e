//! Passes frames between the replicas and the simulated network.

use quorate_consensus_api::{Engine, SendError, TransportEvent};
use quorate_node::low_level::OutgoingFrame;

use super::run::Checked;
use super::{Simulation, mix, position};
use crate::cluster::MemberPosition;
use crate::kernel::bandwidth::Route;
use crate::kernel::network::{DropCause, Outgoing, Packet};

impl<E: Engine> Simulation<E> {
    /// Sends the frames of the member at position `at`. Reports a full queue to the replica, as a
    /// transport does.
    pub(super) fn send(&mut self, at: MemberPosition, frames: impl Iterator<Item = OutgoingFrame>) {
        let now = self.queue.now();
        let from = self.members[at].id;
        let node_count = self.members.len();
        for frame in frames.filter(|frame| position(frame.to) < node_count) {
            if self.refuse_as_too_large(at, &frame) {
                continue;
            }
            let route = if frame.uses_large_path {
                self.count("frames on the path for large frames");
                Route::LargePath
            } else {
                Route::Lane(frame.lane)
            };
            let OutgoingFrame {
                to,
                frame,
                is_chunk,
                ..
            } = frame;
            self.report.trace = mix(self.report.trace, frame.len() as u64 ^ to.0 << 32);
            let outgoing = Outgoing {
                from,
                to,
                route,
                frame,
                is_connected: true,
            };
            let sent = self
                .network
                .send(outgoing, &mut self.queue, &mut self.journal);
            let member = &mut self.members[at];
            let local = member.local(now);
            if let Some(running) = member
                .running
                .as_mut()
                .filter(|_| sent == Err(DropCause::QueueFull))
            {
                if is_chunk {
                    running.replica.chunk_refused(to);
                } else {
                    running.replica.not_sent(local, to, None, SendError::Full);
                }
            }
        }
    }

    /// Delivers a frame, unless its connection has broken or its receiver is down.
    pub(super) fn deliver(&mut self, packet: Packet) -> Checked {
        let from = packet.from;
        let at = position(packet.to);
        let rejection = self.members[at]
            .running
            .is_none()
            .then_some(DropCause::ReceiverDown);
        match self
            .network
            .receive(packet, rejection, &self.queue, &mut self.journal)
        {
            Some(frame) => self.arrival(at, TransportEvent::Frame { from, frame }),
            None => Ok(()),
        }
    }
}
