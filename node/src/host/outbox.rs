//! [`Outbox`]: the bundles on their way to one peer.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use consensus_api::{Frame, GroupId, Lane, SendError};

use crate::host::bundle::{self, OVERHEAD_BYTES};
use crate::host::link::Signal;

const LANES: [Lane; 3] = [Lane::Control, Lane::Data, Lane::Bulk];
/// A bundle is closed at about this size.
const BUNDLE_BYTES: usize = 30 << 10;
/// A larger body is not copied.
const COPIED_BYTES_MAX: usize = 4 << 10;
/// No signal is longer.
const SIGNAL_BYTES_MAX: usize = 40 + bundle::HEARTBEAT_BYTES_MAX;
/// What may wait in a lane while the transport takes nothing. An empty lane takes any frame.
const LANE_BYTES_MAX: usize = 32 << 20;

/// What groups send to a peer gathers here until the host's task has its turn.
#[derive(Debug)]
pub(crate) struct Outbox {
    lanes: [Bundles; 3],
    bundle_bytes_max: usize,
    /// The transport drops what it is given for this peer.
    pub(crate) is_unreachable: bool,
}

#[derive(Default, Debug)]
struct Bundles {
    closed: VecDeque<Frame>,
    closed_bytes: usize,
    open: BytesMut,
}

impl Bundles {
    /// The open bundle, with room for so many more bytes, unless it is new.
    fn with_room(&mut self, bytes: usize, bytes_max: usize) -> &mut BytesMut {
        if self.open.len() + bytes > bytes_max {
            self.close(Bytes::new());
        }
        if self.open.is_empty() {
            self.open.put_u8(bundle::KIND);
        }
        &mut self.open
    }

    fn close(&mut self, body: Bytes) {
        if !self.open.is_empty() {
            // A copy of the exact size, so that the buffer is used again.
            let bundle = Frame { head: Bytes::copy_from_slice(&self.open), body };
            self.open.clear();
            self.closed_bytes += bundle.len();
            self.closed.push_back(bundle);
        }
    }
}

impl Outbox {
    pub(crate) fn new(frame_bytes_max: usize) -> Self {
        Self {
            lanes: Default::default(),
            bundle_bytes_max: frame_bytes_max.min(BUNDLE_BYTES),
            is_unreachable: false,
        }
    }

    pub(crate) fn push(&mut self, group: GroupId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        // Control frames find out whether the peer is back.
        if self.is_unreachable && lane != Lane::Control {
            return Err(SendError::Unreachable);
        }
        let bundles = &mut self.lanes[lane as usize];
        if bundles.closed_bytes >= LANE_BYTES_MAX {
            return Err(SendError::Full);
        }
        let open = bundles.with_room(frame.len() + OVERHEAD_BYTES, self.bundle_bytes_max);
        if frame.body.len() <= COPIED_BYTES_MAX {
            bundle::put_frame(group, &frame, open);
        } else {
            bundle::put_last_frame(group, &frame.head, open);
            bundles.close(frame.body);
        }
        Ok(())
    }

    /// A signal that finds no room is lost, which the next pulses show.
    pub(crate) fn signal(&mut self, signal: &Signal) {
        let bundles = &mut self.lanes[Lane::Control as usize];
        // A roll of all groups fits.
        if bundles.closed_bytes < 4 * LANE_BYTES_MAX {
            bundle::put_signal(signal, bundles.with_room(SIGNAL_BYTES_MAX, self.bundle_bytes_max));
        }
    }

    /// Hands the bundles to the transport. Returns whether some have to wait, because its queue is full.
    pub(crate) fn flush(&mut self, mut send: impl FnMut(Lane, Frame) -> Result<(), SendError>) -> bool {
        let mut waits = false;
        for (lane, bundles) in LANES.into_iter().zip(&mut self.lanes) {
            bundles.close(Bytes::new());
            while let Some(bundle) = bundles.closed.front() {
                match send(lane, bundle.clone()) {
                    Err(SendError::Full) => {
                        waits = true;
                        break;
                    }
                    sent => {
                        self.is_unreachable =
                            matches!(sent, Err(SendError::Unreachable | SendError::UnknownPeer));
                    }
                }
                bundles.closed_bytes -= bundle.len();
                bundles.closed.pop_front();
            }
        }
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::bundle::{Item, Items};

    #[test]
    fn frames_keep_their_order_fit_the_transport_and_outlast_a_full_queue() {
        let (mut outbox, mut bundles) = (Outbox::new(10_000), Vec::new());
        let frame = |bytes: usize| Frame { head: "head".into(), body: vec![7; bytes].into() };
        let sizes = [0, 100, 4_000, 4_000, 4_000, 9_982, 1, 5_000, 2];
        for (group, bytes) in (0..).zip(sizes) {
            outbox.push(GroupId(group), Lane::Data, frame(bytes)).unwrap();
        }
        assert!(outbox.flush(|_, _| Err(SendError::Full)));
        assert!(!outbox.flush(|_, bundle| {
            bundles.push(bundle);
            Ok(())
        }));
        assert!(bundles.len() < sizes.len() && bundles.iter().all(|bundle| bundle.len() <= 10_000));
        let items = bundles.into_iter().flat_map(Items::of).map(Result::unwrap);
        assert!(items.eq((0..).zip(sizes).map(|(group, bytes)| Item::Frame(GroupId(group), frame(bytes)))));
    }
}
