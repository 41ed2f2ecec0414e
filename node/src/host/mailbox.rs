//! [`Mailbox`]: what has come for one group, and what its host wants of it.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use consensus_api::{Generation, GroupId, NodeId, Time, TransportEvent};

use crate::lock::lock;

/// Bytes of frames in one mailbox, and in all of a host. More are dropped, so a group that takes none stops no other.
const BYTES_MAX: usize = 64 << 20;
const ALL_BYTES_MAX: usize = 512 << 20;
/// A mailbox takes this much whatever the others hold.
const BYTES_MIN: usize = 4 << 10;
/// A head keeps its whole bundle in memory, which no limit counts. So the heads behind so many are copied.
const SLICES_MAX: usize = 8;

/// One table, whereas the nodes of a tree would each lie in another page.
pub(crate) type Mailboxes = HashMap<GroupId, Arc<Mailbox>>;

/// By ascending group: a simulation needs the same order in every run.
pub(crate) fn in_order(mailboxes: &Mailboxes) -> impl Iterator<Item = (GroupId, &Mailbox)> {
    let mut all: Vec<_> = mailboxes.iter().map(|(group, mailbox)| (*group, &**mailbox)).collect();
    all.sort_unstable_by_key(|(group, _)| *group);
    all.into_iter()
}

/// What a host wants of a replica, as bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Notices(u8);

impl Notices {
    /// What its rest depends on has changed.
    pub(crate) const CHECK: Self = Self(1);
    /// A member needs heartbeats.
    pub(crate) const WAKE: Self = Self(2);
    /// The shared log needs the room of its entries.
    pub(crate) const COMPACT: Self = Self(4);
    pub(crate) const STOP: Self = Self(8);

    pub(crate) const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

#[derive(Default, Debug)]
pub(crate) struct Mailbox {
    mail: Mutex<Mail>,
    notices: AtomicU8,
}

#[derive(Default, Debug)]
struct Mail {
    arrivals: VecDeque<TransportEvent>,
    bytes: usize,
    waker: Option<Waker>,
    /// It has been woken since it last found the mailbox empty.
    is_woken: bool,
    /// The leader that has ceased to list the group, and when it was last vouched for.
    unlisted: Option<(NodeId, Time)>,
    /// The generation in which the replica rests.
    resting: Option<Generation>,
    /// It belongs to a replica, and not to a channel.
    is_of_a_replica: bool,
    /// The host's task is going to wake the replica.
    is_queued: bool,
}

fn cost(arrival: &TransportEvent) -> usize {
    size_of::<TransportEvent>()
        + if let TransportEvent::Frame { frame, .. } = arrival { frame.len() } else { 0 }
}

impl Mailbox {
    /// Queues an arrival, if there is room. A replica that rests has nothing under way, and needs no news of connections. `all_bytes` counts
    /// for the whole host.
    pub(crate) fn deliver(&self, mut arrival: TransportEvent, all_bytes: &AtomicUsize) {
        let (mut mail, bytes) = (lock(&self.mail), cost(&arrival));
        let has_room = mail.bytes < BYTES_MAX && all_bytes.load(Ordering::Relaxed) < ALL_BYTES_MAX;
        let is_needed = mail.resting.is_none()
            || !matches!(arrival, TransportEvent::Connected(_) | TransportEvent::Unreachable(_));
        if !is_needed || !has_room && mail.bytes + bytes > BYTES_MIN {
            return;
        }
        all_bytes.fetch_add(bytes, Ordering::Relaxed);
        mail.bytes += bytes;
        if let TransportEvent::Frame { frame, .. } = &mut arrival
            && mail.arrivals.len() >= SLICES_MAX
        {
            frame.head = Bytes::copy_from_slice(&frame.head);
        }
        mail.arrivals.push_back(arrival);
        if !std::mem::replace(&mut mail.is_woken, true) {
            mail.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub(crate) fn poll(&self, cx: &mut Context<'_>, all_bytes: &AtomicUsize) -> Poll<TransportEvent> {
        let mut mail = lock(&self.mail);
        let Some(arrival) = mail.arrivals.pop_front() else {
            mail.wakes(cx);
            return Poll::Pending;
        };
        mail.bytes -= cost(&arrival);
        all_bytes.fetch_sub(cost(&arrival), Ordering::Relaxed);
        Poll::Ready(arrival)
    }

    /// Frees the unused capacity of the queue.
    pub(crate) fn shrink(&self) {
        lock(&self.mail).arrivals.shrink_to_fit();
    }

    /// Drops all arrivals, and returns their bytes.
    pub(crate) fn clear(&self) -> usize {
        std::mem::take(&mut *lock(&self.mail)).bytes
    }

    /// The replica finds the notices with its next round. It is not woken for them.
    pub(crate) fn leave(&self, notices: Notices) {
        self.notices.fetch_or(notices.0, Ordering::AcqRel);
    }

    pub(crate) fn wake(&self) {
        lock(&self.mail).waker.iter().for_each(Waker::wake_by_ref);
    }

    /// Returns whether the replica is not waiting for its turn already.
    pub(crate) fn queue_for_waking(&self) -> bool {
        !std::mem::replace(&mut lock(&self.mail).is_queued, true)
    }

    pub(crate) fn wake_in_turn(&self) {
        lock(&self.mail).is_queued = false;
        self.wake();
    }

    pub(crate) fn is_of_a_replica(&self) -> bool {
        lock(&self.mail).is_of_a_replica
    }

    pub(crate) fn of_a_replica() -> Self {
        Self { mail: Mutex::new(Mail { is_of_a_replica: true, ..Mail::default() }), ..Self::default() }
    }

    pub(crate) fn take_notices(&self) -> Notices {
        match self.notices.load(Ordering::Relaxed) {
            0 => Notices(0), // nearly always
            _ => Notices(self.notices.swap(0, Ordering::AcqRel)),
        }
    }

    pub(crate) fn set_unlisted(&self, leader: NodeId, vouched_at: Time) {
        lock(&self.mail).unlisted = Some((leader, vouched_at));
        self.leave(Notices::CHECK);
    }

    pub(crate) fn take_unlisted(&self) -> Option<(NodeId, Time)> {
        lock(&self.mail).unlisted.take()
    }

    pub(crate) fn resting(&self) -> Option<Generation> {
        lock(&self.mail).resting
    }

    pub(crate) fn set_resting(&self, generation: Option<Generation>) {
        lock(&self.mail).resting = generation;
    }
}

impl Mail {
    fn wakes(&mut self, cx: &Context<'_>) {
        self.is_woken = false;
        self.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
    }
}
