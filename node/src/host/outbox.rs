//! [`Outbox`]: builds and queues the bundles for one peer.
//!
//! A *signal* is a message between the hosts themselves.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_consensus_api::{Frame, GroupId, Lane, SendError};

use crate::host::bundle::{self, OVERHEAD_BYTES};
use crate::host::link::Signal;

const LANES: [Lane; 3] = [Lane::Control, Lane::Data, Lane::Bulk];
/// Target size of a bundle in bytes.
const BUNDLE_BYTES: usize = 30 << 10;
/// Minimum size in bytes of the buffer that consecutive bundles of a lane share.
const BUFFER_BYTES_MIN: usize = 4 << 10;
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
    backlog: Arc<Backlog>,
}

/// The state that an outbox shares with its [children](Outbox::child).
#[derive(Default, Debug)]
struct Backlog {
    /// Whether the transport currently drops frames for this peer.
    is_unreachable: AtomicBool,
    /// Bytes of finished bundles, for each lane.
    bytes: [AtomicUsize; 3],
}

/// The bundles of a lane: the finished bundles, and the bundle that is being filled.
#[derive(Default, Debug)]
struct Bundles {
    closed: VecDeque<Frame>,
    open: BytesMut,
}

impl Outbox {
    pub(crate) fn new(frame_bytes_max: usize) -> Self {
        Self {
            lanes: Default::default(),
            bundle_bytes_max: frame_bytes_max.min(BUNDLE_BYTES),
            backlog: Arc::default(),
        }
    }

    /// Returns an empty outbox for the same peer, whose frames count towards the limits of this
    /// outbox. See [`append`](Self::append).
    pub(crate) fn child(&self) -> Self {
        Self {
            lanes: Default::default(),
            bundle_bytes_max: self.bundle_bytes_max,
            backlog: self.backlog.clone(),
        }
    }

    /// Moves the frames of `child` behind the frames and signals of this outbox. Returns whether
    /// there were any.
    pub(crate) fn append(&mut self, child: &mut Self) -> bool {
        let mut has_moved = false;
        for lane in LANES {
            self.close(lane, Bytes::new());
            child.close(lane, Bytes::new());
            let bundles = &mut child.lanes[lane as usize].closed;
            has_moved |= !bundles.is_empty();
            self.lanes[lane as usize].closed.append(bundles);
        }
        has_moved
    }

    pub(crate) fn set_unreachable(&self, is_unreachable: bool) {
        self.backlog.is_unreachable.store(is_unreachable, Relaxed);
    }

    /// Returns the open bundle of `lane`. Starts a new bundle first if `bytes` more would exceed
    /// the size of a bundle. `copied` of these bytes go into the bundle's head.
    fn open_bundle(&mut self, lane: Lane, bytes: usize, copied: usize) -> &mut BytesMut {
        if self.lanes[lane as usize].open.len() + bytes > self.bundle_bytes_max {
            self.close(lane, Bytes::new());
        }
        let open = &mut self.lanes[lane as usize].open;
        if open.capacity() - open.len() < copied {
            // This reuses the buffer if the transport has dropped the earlier bundles.
            open.reserve(copied.max(BUFFER_BYTES_MIN));
        }
        if open.is_empty() {
            open.put_u8(bundle::KIND);
        }
        open
    }

    /// Finishes the open bundle of `lane`, with `body` as the body of its last frame.
    fn close(&mut self, lane: Lane, body: Bytes) {
        let Bundles { closed, open } = &mut self.lanes[lane as usize];
        if !open.is_empty() {
            let bundle = Frame {
                head: open.split().freeze(),
                body,
            };
            self.backlog.bytes[lane as usize].fetch_add(bundle.len(), Relaxed);
            closed.push_back(bundle);
        }
    }

    /// Adds a group's frame to the open bundle of `lane`.
    pub(crate) fn push(
        &mut self,
        group: GroupId,
        lane: Lane,
        frame: Frame,
    ) -> Result<(), SendError> {
        // Control frames are still sent, because they detect that the peer is reachable again.
        if self.backlog.is_unreachable.load(Relaxed) && lane != Lane::Control {
            return Err(SendError::Unreachable);
        }
        if self.backlog.bytes[lane as usize].load(Relaxed) >= LANE_BYTES_MAX {
            return Err(SendError::Full);
        }
        let bytes = frame.len() + OVERHEAD_BYTES;
        if frame.body.len() <= COPIED_BYTES_MAX {
            bundle::put_frame(group, &frame, self.open_bundle(lane, bytes, bytes));
        } else {
            let open = self.open_bundle(lane, bytes, bytes - frame.body.len());
            bundle::put_last_frame(group, &frame.head, open);
            self.close(lane, frame.body);
        }
        Ok(())
    }

    /// Queues a signal. If the lane is full the signal is dropped, which later host heartbeats
    /// detect.
    pub(crate) fn signal(&mut self, signal: &Signal) {
        // The limit is large enough for a full resync of all groups.
        if self.backlog.bytes[Lane::Control as usize].load(Relaxed) < 4 * LANE_BYTES_MAX {
            let open = self.open_bundle(Lane::Control, SIGNAL_BYTES_MAX, SIGNAL_BYTES_MAX);
            bundle::put_signal(signal, open);
        }
    }

    /// Passes the bundles to the transport. Returns whether bundles remain because the transport's
    /// queue is full.
    pub(crate) fn flush(
        &mut self,
        mut send: impl FnMut(Lane, Frame) -> Result<(), SendError>,
    ) -> bool {
        let mut is_blocked = false;
        for lane in LANES {
            self.close(lane, Bytes::new());
            while let Some(bundle) = self.lanes[lane as usize].closed.front() {
                match send(lane, bundle.clone()) {
                    Err(SendError::Full) => {
                        is_blocked = true;
                        break;
                    }
                    sent => self.set_unreachable(matches!(
                        sent,
                        Err(SendError::Unreachable | SendError::UnknownPeer)
                    )),
                }
                self.backlog.bytes[lane as usize].fetch_sub(bundle.len(), Relaxed);
                self.lanes[lane as usize].closed.pop_front();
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
        let mut outbox = Outbox::new(10_000);
        let mut bundles = Vec::new();
        let frame = |bytes: usize| Frame {
            head: "head".into(),
            body: vec![7; bytes].into(),
        };
        let sizes = [0, 100, 4_000, 4_000, 4_000, 9_982, 1, 5_000, 2];
        for (group, bytes) in (0..).zip(sizes) {
            outbox
                .push(GroupId(group), Lane::Data, frame(bytes))
                .unwrap();
        }
        assert!(outbox.flush(|_, _| Err(SendError::Full)));
        assert!(!outbox.flush(|_, bundle| {
            bundles.push(bundle);
            Ok(())
        }));
        assert!(bundles.len() < sizes.len() && bundles.iter().all(|bundle| bundle.len() <= 10_000));
        let items = bundles.into_iter().flat_map(Items::of).map(Result::unwrap);
        assert!(
            items.eq((0..)
                .zip(sizes)
                .map(|(group, bytes)| Item::Frame(GroupId(group), frame(bytes))))
        );
    }

    /// Sends 1,000 bundles of 100 bytes, and passes each to `sent`.
    fn send_small_bundles(mut sent: impl FnMut(Bytes)) {
        let mut outbox = Outbox::new(usize::MAX);
        for _ in 0..1000 {
            let frame = Frame {
                head: vec![7; 100 - OVERHEAD_BYTES].into(),
                body: Bytes::new(),
            };
            outbox.push(GroupId(1), Lane::Data, frame).unwrap();
            outbox.flush(|_, bundle| {
                sent(bundle.head);
                Ok(())
            });
        }
    }

    #[test]
    fn small_bundles_in_flight_share_allocations() {
        let mut heads = Vec::new();
        send_small_bundles(|head| heads.push(head));
        let buffers = heads.chunk_by(|one, next| one.as_ptr_range().end == next.as_ptr());
        assert_eq!(buffers.count(), 25);
    }

    #[test]
    fn small_bundles_after_transmission_reuse_one_buffer() {
        let mut addresses = std::collections::BTreeSet::new();
        send_small_bundles(|head| {
            addresses.insert(head.as_ptr().addr());
        });
        assert_eq!(addresses.len(), BUFFER_BYTES_MIN / 100);
    }

    #[test]
    fn children_share_limit_and_reachability_of_parent() {
        let mut parent = Outbox::new(usize::MAX);
        let [mut first, mut second] = [parent.child(), parent.child()];
        let frame = |bytes: usize| Frame {
            head: "head".into(),
            body: vec![7; bytes].into(),
        };
        first
            .push(GroupId(1), Lane::Data, frame(LANE_BYTES_MAX))
            .unwrap();
        assert_eq!(
            second.push(GroupId(2), Lane::Data, frame(1)),
            Err(SendError::Full)
        );
        assert!(parent.append(&mut first) && !parent.append(&mut second));
        assert!(!parent.flush(|_, _| Err(SendError::Unreachable)));
        assert_eq!(
            second.push(GroupId(2), Lane::Data, frame(1)),
            Err(SendError::Unreachable)
        );
        parent.set_unreachable(false);
        assert_eq!(second.push(GroupId(2), Lane::Data, frame(1)), Ok(()));
    }
}
