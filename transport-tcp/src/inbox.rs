//! [`Inbox`]: the received frames that the node has not taken yet.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};

use consensus_api::{Frame, NodeId, TransportEvent};
use tokio::sync::Notify;

use crate::hello::Purpose;

/// Memory overhead of a queued frame besides its head and body.
const ITEM_COST_BYTES: usize = size_of::<Item>();

/// The queue of transport events, filled by all readers and drained by the node. Each peer has its own memory budget per purpose, so that
/// no peer can starve another peer.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
}

/// The mutable state of an [`Inbox`].
#[derive(Debug, Default)]
struct Waiting {
    items: VecDeque<Item>,
    waker: Option<Waker>,
    /// The ID of the newest connection per peer and purpose. Only that connection may deliver frames.
    current: HashMap<(NodeId, Purpose), u64>,
    /// Memory budget per peer and purpose. A budget outlasts its connection, whose frames may still be queued.
    budgets: HashMap<(NodeId, Purpose), Arc<Budget>>,
    connections: u64,
}

/// A queued event, and for a frame the budget and the bytes that the frame is charged.
#[derive(Debug)]
pub(crate) struct Item {
    arrival: TransportEvent,
    burden: Option<(Arc<Budget>, usize)>,
}

impl Item {
    /// Returns the event and frees its budget, so that its reader can continue.
    pub(crate) fn release(self) -> TransportEvent {
        if let Some((budget, bytes)) = self.burden {
            budget.give_back(bytes);
        }
        self.arrival
    }
}

impl Inbox {
    /// Queues an event that is not a frame.
    pub(crate) fn notice(&self, arrival: TransportEvent) {
        Self::add(self.waiting(), [Item { arrival, burden: None }]);
    }

    /// Returns the sender for a new connection, and revokes the previous connection of that peer and purpose.
    pub(crate) fn inbox_sender(
        self: &Arc<Self>,
        from: NodeId,
        purpose: Purpose,
        bytes_max: usize,
    ) -> InboxSender {
        let mut waiting = self.waiting();
        waiting.connections += 1;
        let connection = waiting.connections;
        waiting.current.insert((from, purpose), connection);
        let new = || Arc::new(Budget { held: AtomicUsize::new(0), bytes_max, room: Notify::new() });
        let budget = Arc::clone(waiting.budgets.entry((from, purpose)).or_insert_with(new));
        drop(waiting);
        InboxSender { inbox: Arc::clone(self), from, purpose, connection, budget }
    }

    /// Returns whether `peer` has an inbound consensus connection.
    pub(crate) fn hears(&self, peer: NodeId) -> bool {
        self.waiting().current.contains_key(&(peer, Purpose::Consensus))
    }

    /// Revokes all connections of `peer`, so that they deliver no more frames.
    pub(crate) fn revoke(&self, peer: NodeId) {
        let mut waiting = self.waiting();
        waiting.current.retain(|(from, _), _| *from != peer);
        waiting.budgets.retain(|(from, _), _| *from != peer);
    }

    /// Moves all queued events to `items`, which must be empty. If nothing is queued, registers the task's waker.
    pub(crate) fn take(&self, items: &mut VecDeque<Item>, cx: &Context<'_>) {
        let mut waiting = self.waiting();
        if waiting.items.is_empty() {
            match &mut waiting.waker {
                Some(waker) => waker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
        } else {
            // Swapping reuses both allocations.
            std::mem::swap(&mut waiting.items, items);
        }
    }

    fn add(mut waiting: MutexGuard<'_, Waiting>, items: impl IntoIterator<Item = Item>) {
        waiting.items.extend(items);
        let waker = waiting.waker.take();
        drop(waiting);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        // A panic cannot leave the state half-changed, so poisoning is ignored.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The handle through which a connection delivers frames to the [`Inbox`].
#[derive(Debug)]
pub(crate) struct InboxSender {
    inbox: Arc<Inbox>,
    from: NodeId,
    purpose: Purpose,
    connection: u64,
    budget: Arc<Budget>,
}

impl InboxSender {
    /// Delivers frames. Returns `false`, and delivers nothing, if this connection was revoked.
    pub(crate) fn deliver(&self, frames: &mut Vec<Frame>) -> bool {
        let waiting = self.inbox.waiting();
        if waiting.current.get(&(self.from, self.purpose)) != Some(&self.connection) {
            return false;
        }
        let items = frames.drain(..).map(|frame| {
            let bytes = ITEM_COST_BYTES + frame.len();
            self.budget.held.fetch_add(bytes, Ordering::Relaxed);
            Item {
                arrival: TransportEvent::Frame { from: self.from, frame },
                burden: Some((Arc::clone(&self.budget), bytes)),
            }
        });
        Inbox::add(waiting, items);
        true
    }

    /// Waits until the budget has free capacity.
    pub(crate) async fn room(&self) {
        loop {
            let room = self.budget.room.notified(); // registered before the check, so that no notification is lost
            if !self.budget.is_spent(self.budget.held.load(Ordering::Acquire)) {
                return;
            }
            room.await;
        }
    }
}

impl Drop for InboxSender {
    fn drop(&mut self) {
        let mut waiting = self.inbox.waiting();
        let key = (self.from, self.purpose);
        if waiting.current.get(&key) == Some(&self.connection) {
            waiting.current.remove(&key);
        }
    }
}

/// The memory budget of a peer and purpose: counts the bytes that the node has not taken yet.
#[derive(Debug)]
struct Budget {
    held: AtomicUsize,
    bytes_max: usize,
    room: Notify,
}

impl Budget {
    fn is_spent(&self, held: usize) -> bool {
        held >= self.bytes_max
    }

    fn give_back(&self, bytes: usize) {
        let before = self.held.fetch_sub(bytes, Ordering::Release);
        if self.is_spent(before) && !self.is_spent(before - bytes) {
            self.room.notify_waiters(); // an older connection may be waiting too
        }
    }
}

#[cfg(test)]
mod tests;
