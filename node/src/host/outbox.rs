//! [`Outbox`]: builds and queues the bundles for one peer.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use consensus_api::{Frame, GroupId, Lane, SendError};

use crate::host::bundle::{self, OVERHEAD_BYTES};
use crate::host::link::Signal;

const LANES: [Lane; 3] = [Lane::Control, Lane::Data, Lane::Bulk];
/// Target size of a bundle in bytes.
const BUNDLE_BYTES: usize = 30 << 10;
/// Maximum size in bytes of a frame body that is copied into a bundle.
const COPIED_BYTES_MAX: usize = 4 << 10;
/// Maximum size of an encoded signal in bytes.
const SIGNAL_BYTES_MAX: usize = 40 + bundle::HEARTBEAT_BYTES_MAX;
/// Maximum bytes that a lane queues while the transport is full. An empty lane accepts any frame.
const LANE_BYTES_MAX: usize = 32 << 20;

/// Collects the frames of all groups for a peer, until the host's task flushes them.
#[derive(Debug)]
pub(crate) struct Outbox {
    lanes: [Bundles; 3],
    bundle_bytes_max: usize,
    /// Whether the transport currently drops frames for this peer.
    pub(crate) is_unreachable: bool,
}

/// The bundles of a lane: the finished bundles, and the bundle that is being filled.
#[derive(Default, Debug)]
struct Bundles {
    closed: VecDeque<Frame>,
    closed_bytes: usize,
    open: BytesMut,
}

impl Bundles {
    /// Returns the open bundle. Starts a new bundle first if `bytes` more would exceed `bytes_max`.
    fn open_bundle(&mut self, bytes: usize, bytes_max: usize) -> &mut BytesMut {
        if self.open.len() + bytes > bytes_max {
            self.close(Bytes::new());
        }
        if self.open.is_empty() {
            self.open.put_u8(bundle::KIND);
        }
        &mut self.open
    }

    /// Finishes the open bundle with `body` as the body of its last frame.
    fn close(&mut self, body: Bytes) {
        if !self.open.is_empty() {
            // Copy to an exact-size allocation, so that the buffer is reused.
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

    /// Adds a group's frame to the open bundle of `lane`.
    pub(crate) fn push(&mut self, group: GroupId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        // Control frames are still sent, because they detect that the peer is reachable again.
        if self.is_unreachable && lane != Lane::Control {
            return Err(SendError::Unreachable);
        }
        let bundles = &mut self.lanes[lane as usize];
        if bundles.closed_bytes >= LANE_BYTES_MAX {
            return Err(SendError::Full);
        }
        let open = bundles.open_bundle(frame.len() + OVERHEAD_BYTES, self.bundle_bytes_max);
        if frame.body.len() <= COPIED_BYTES_MAX {
            bundle::put_frame(group, &frame, open);
        } else {
            bundle::put_last_frame(group, &frame.head, open);
            bundles.close(frame.body);
        }
        Ok(())
    }

    /// Queues a signal. If the lane is full the signal is dropped, which later host heartbeats detect.
    pub(crate) fn signal(&mut self, signal: &Signal) {
        let bundles = &mut self.lanes[Lane::Control as usize];
        // The limit is large enough for a full resync of all groups.
        if bundles.closed_bytes < 4 * LANE_BYTES_MAX {
            bundle::put_signal(signal, bundles.open_bundle(SIGNAL_BYTES_MAX, self.bundle_bytes_max));
        }
    }

    /// Passes the bundles to the transport. Returns whether bundles remain because the transport's queue is full.
    pub(crate) fn flush(&mut self, mut send: impl FnMut(Lane, Frame) -> Result<(), SendError>) -> bool {
        let mut is_blocked = false;
        for (lane, bundles) in LANES.into_iter().zip(&mut self.lanes) {
            bundles.close(Bytes::new());
            while let Some(bundle) = bundles.closed.front() {
                match send(lane, bundle.clone()) {
                    Err(SendError::Full) => {
                        is_blocked = true;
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
        is_blocked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::bundle::{Item, Items};

    #[test]
    fn flush_after_full_transport_keeps_order_and_size_limit() {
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
