//! Frames on their way from node to node.

use consensus_api::{Engine, Frame, NodeId, SendError, TransportEvent};
use node::OutgoingFrame;

use super::run::Checked;
use super::{Happening, Simulation, position};
use crate::recording::{Event, Kind};

/// A frame on its way.
#[derive(Debug)]
pub(super) struct Travelling {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// The connection that it was sent on.
    connection: u64,
    /// Tells it from all others.
    number: u64,
    frame: Frame,
}

impl<E: Engine> Simulation<E> {
    /// Hands the network what a node sends.
    pub(super) fn send(&mut self, at: usize, frames: impl Iterator<Item = OutgoingFrame>) {
        let (now, from, known) = (self.now, self.members[at].id, self.members.len());
        for OutgoingFrame { to, frame, .. } in frames.filter(|frame| position(frame.to) < known) {
            self.report.trace = super::mix(self.report.trace, frame.len() as u64 ^ to.0 << 32);
            let sent = self.network.send(now, from, to, &frame);
            let number = self.network.counts.sent;
            self.journal.sends::<E::Message>(now, (from, to), number, &frame);
            if sent.arrivals.is_empty() {
                let cut = !self.network.connects(from, to);
                let why = if sent.full {
                    "the queue is full"
                } else if cut {
                    "the network is cut"
                } else {
                    "lost"
                };
                self.journal.drops(now, (from, to), number, why);
            }
            for arrival in sent.arrivals {
                let (connection, frame) = (sent.connection, frame.clone());
                self.at(arrival, Happening::Frame(Travelling { from, to, connection, number, frame }));
            }
            let member = &mut self.members[at];
            let local = member.local(now);
            if let Some(running) = member.running.as_mut().filter(|_| sent.full) {
                running.replica.not_sent(local, to, None, SendError::Full);
            }
        }
    }

    /// A frame has come to the end of its way.
    pub(super) fn frame_arrives(&mut self, travelling: Travelling) -> Checked {
        let Travelling { from, to, connection, number, frame } = travelling;
        let (now, at) = (self.now, position(to));
        if !self.network.arrives(from, to, connection) {
            self.journal.drops(now, (from, to), number, "its connection broke");
            return Ok(());
        }
        if self.members[at].running.is_none() {
            self.journal.drops(now, (from, to), number, "its receiver is down");
            return Ok(());
        }
        self.journal.record(|| Event::when(now, Kind::Receive).on(to).with(from).numbered(number));
        self.arrival(at, TransportEvent::Frame { from, frame })
    }
}
