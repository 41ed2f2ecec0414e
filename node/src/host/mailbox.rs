//! [`Mailbox`]: the incoming transport events of a group, and the notices from its host.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_consensus_api::{Generation, GroupId, NodeId, Time, TransportEvent};
use quorate_lock::lock;

/// Maximum bytes of frames in a mailbox. Further frames are dropped, so a stalled group does not
/// block other groups.
const BYTES_MAX: usize = 64 << 20;
/// Maximum bytes of frames in all mailboxes of a host.
const ALL_BYTES_MAX: usize = 512 << 20;
/// Bytes that a mailbox accepts even if the host's limit is reached.
const BYTES_MIN: usize = 4 << 10;
/// Queue length from which frame heads are copied. An uncopied head keeps its whole bundle in
/// memory, which no limit counts.
const SLICES_MAX: usize = 8;

/// The mailboxes of a host. A hash map has better locality than a tree, whose nodes would lie in
/// different pages.
pub(crate) type Mailboxes = HashMap<GroupId, Arc<Mailbox>>;

/// Returns the mailboxes in ascending group order. A simulation needs the same order in every run.
pub(crate) fn in_order(mailboxes: &Mailboxes) -> impl Iterator<Item = (GroupId, &Mailbox)> {
    let mut all: Vec<_> = mailboxes
        .iter()
        .map(|(group, mailbox)| (*group, &**mailbox))
        .collect();
    all.sort_unstable_by_key(|(group, _)| *group);
    all.into_iter()
}

/// A bit set of requests from a host to a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Notices(u8);

impl Notices {
    /// Check quiescence again, because a record or the link state has changed.
    pub(crate) const CHECK: Self = Self(1);
    /// Resume heartbeats, because a member needs them.
    pub(crate) const WAKE: Self = Self(2);
    /// Compact the log, because the shared log needs the space.
    pub(crate) const COMPACT: Self = Self(4);
    /// Shut down.
    pub(crate) const STOP: Self = Self(8);

    pub(crate) const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The queue of transport events and the pending notices of a group or a channel.
#[derive(Default, Debug)]
pub(crate) struct Mailbox {
    state: Mutex<MailboxState>,
    notices: AtomicU8,
}

/// The part of a [`Mailbox`] that its mutex guards.
#[derive(Default, Debug)]
struct MailboxState {
    arrivals: VecDeque<TransportEvent>,
    bytes: usize,
    waker: Option<Waker>,
    /// Whether the receiver has been woken since it last found the queue empty.
    is_woken: bool,
    /// The leader that has removed the group's quiescence record, and the time at which that leader
    /// was last confirmed.
    removed_record: Option<(NodeId, Time)>,
    /// The generation in which the replica is quiescent.
    quiescent: Option<Generation>,
    /// Whether the mailbox belongs to a replica, and not to a channel.
    is_replica: bool,
}

/// Returns the bytes that `arrival` counts towards the limits.
fn cost(arrival: &TransportEvent) -> usize {
    size_of::<TransportEvent>()
        + if let TransportEvent::Frame { frame, .. } = arrival {
            frame.len()
        } else {
            0
        }
}

impl Mailbox {
    /// Queues a transport event, unless the limits are exceeded. Drops connection events for a
    /// quiescent replica, which has nothing in flight. `all_bytes` counts the bytes in all
    /// mailboxes of the host.
    pub(crate) fn deliver(&self, mut arrival: TransportEvent, all_bytes: &AtomicUsize) {
        let mut state = lock(&self.state);
        let bytes = cost(&arrival);
        let has_capacity =
            state.bytes < BYTES_MAX && all_bytes.load(Ordering::Relaxed) < ALL_BYTES_MAX;
        let is_needed = state.quiescent.is_none()
            || !matches!(
                arrival,
                TransportEvent::Connected(_)
                    | TransportEvent::Unreachable(_)
                    | TransportEvent::Down(_)
                    | TransportEvent::Transmitting(_)
                    | TransportEvent::UnknownPeer { .. }
            );
        if !is_needed || !has_capacity && state.bytes + bytes > BYTES_MIN {
            return;
        }
        all_bytes.fetch_add(bytes, Ordering::Relaxed);
        state.bytes += bytes;
        if let TransportEvent::Frame { frame, .. } = &mut arrival
            && state.arrivals.len() >= SLICES_MAX
        {
            frame.head = Bytes::copy_from_slice(&frame.head);
        }
        state.arrivals.push_back(arrival);
        if !state.is_woken {
            state.is_woken = true;
            state.wake();
        }
    }

    pub(crate) fn poll(
        &self,
        cx: &mut Context<'_>,
        all_bytes: &AtomicUsize,
    ) -> Poll<TransportEvent> {
        let mut state = lock(&self.state);
        let Some(arrival) = state.arrivals.pop_front() else {
            state.set_waker(cx);
            return Poll::Pending;
        };
        state.bytes -= cost(&arrival);
        all_bytes.fetch_sub(cost(&arrival), Ordering::Relaxed);
        Poll::Ready(arrival)
    }

    /// Frees the unused capacity of the queue.
    pub(crate) fn shrink(&self) {
        lock(&self.state).arrivals.shrink_to_fit();
    }

    /// Drops all queued events, and returns their size in bytes.
    pub(crate) fn clear(&self) -> usize {
        std::mem::take(&mut *lock(&self.state)).bytes
    }

    /// Sets notices for the replica's next round, without waking the replica.
    pub(crate) fn notify(&self, notices: Notices) {
        self.notices.fetch_or(notices.0, Ordering::AcqRel);
    }

    pub(crate) fn wake(&self) {
        lock(&self.state).wake();
    }

    pub(crate) fn is_replica(&self) -> bool {
        lock(&self.state).is_replica
    }

    pub(crate) fn for_replica() -> Self {
        Self {
            state: Mutex::new(MailboxState {
                is_replica: true,
                ..MailboxState::default()
            }),
            ..Self::default()
        }
    }

    pub(crate) fn take_notices(&self) -> Notices {
        match self.notices.load(Ordering::Relaxed) {
            0 => Notices(0), // the common case
            _ => Notices(self.notices.swap(0, Ordering::AcqRel)),
        }
    }

    /// Notes that `leader`, last confirmed at `confirmed_at`, has ended its group's quiescence.
    pub(crate) fn set_removed_record(&self, leader: NodeId, confirmed_at: Time) {
        lock(&self.state).removed_record = Some((leader, confirmed_at));
        self.notify(Notices::CHECK);
    }

    pub(crate) fn take_removed_record(&self) -> Option<(NodeId, Time)> {
        lock(&self.state).removed_record.take()
    }

    pub(crate) fn quiescent(&self) -> Option<Generation> {
        lock(&self.state).quiescent
    }

    pub(crate) fn set_quiescent(&self, generation: Option<Generation>) {
        lock(&self.state).quiescent = generation;
    }
}

impl MailboxState {
    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }

    fn set_waker(&mut self, cx: &Context<'_>) {
        self.is_woken = false;
        self.waker
            .get_or_insert_with(|| cx.waker().clone())
            .clone_from(cx.waker());
    }
}
