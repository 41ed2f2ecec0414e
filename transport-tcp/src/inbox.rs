//! [`Inbox`]: the received frames that the node has not taken yet.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

use quorate_consensus_api::{Frame, NodeId, TransportEvent};
use quorate_lock::lock;
use tokio::sync::Notify;

use crate::hello::Purpose;

/// Memory overhead of a queued frame besides its head and body.
const ITEM_COST_BYTES: usize = size_of::<Item>();

/// The queue of transport events, filled by all readers and drained by the node. Each peer has its
/// own memory budget per purpose, so that no peer can starve another peer.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
}

/// The mutable state of an [`Inbox`].
#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    waker: Option<Waker>,
    /// The ID of the newest connection per peer and purpose. Only that connection may deliver
    /// frames.
    current: HashMap<(NodeId, Purpose), u64>,
    /// Memory budget per peer and purpose. A budget outlasts its connection, whose frames may still
    /// be queued.
    budgets: HashMap<(NodeId, Purpose), Arc<Budget>>,
    /// Number of connections so far, from which each connection gets its ID.
    connections: u64,
    /// The peers for which `items` holds a [`TransportEvent::Transmitting`].
    transmitting: Vec<NodeId>,
}

/// A queued event, and for a frame the budget and the bytes that the frame is charged.
#[derive(Debug)]
pub(crate) struct Item {
    event: TransportEvent,
    charge: Option<(Arc<Budget>, usize)>,
}

impl Item {
    /// Returns the event and frees its budget, so that its reader can continue.
    pub(crate) fn release(self) -> TransportEvent {
        if let Some((budget, bytes)) = self.charge {
            budget.release(bytes);
        }
        self.event
    }
}

impl Inbox {
    /// Queues an event that is not a frame.
    pub(crate) fn push_event(&self, event: TransportEvent) {
        Self::add(
            self.state(),
            [Item {
                event,
                charge: None,
            }],
        );
    }

    /// Queues a [`TransportEvent::Transmitting`], unless that event is queued for `peer` already.
    pub(crate) fn push_transmitting(&self, peer: NodeId) {
        let mut state = self.state();
        if !state.transmitting.contains(&peer) {
            state.transmitting.push(peer);
            let event = TransportEvent::Transmitting(peer);
            Self::add(
                state,
                [Item {
                    event,
                    charge: None,
                }],
            );
        }
    }

    /// Returns the sender for a new connection, and revokes the previous connection of that peer
    /// and purpose.
    pub(crate) fn inbox_sender(
        self: &Arc<Self>,
        from: NodeId,
        purpose: Purpose,
        bytes_max: usize,
    ) -> InboxSender {
        let mut state = self.state();
        state.connections += 1;
        let connection = state.connections;
        state.current.insert((from, purpose), connection);
        let new = || {
            Arc::new(Budget {
                queued_bytes: AtomicUsize::new(0),
                bytes_max,
                capacity: Notify::new(),
            })
        };
        let budget = Arc::clone(state.budgets.entry((from, purpose)).or_insert_with(new));
        drop(state);
        InboxSender {
            inbox: Arc::clone(self),
            from,
            purpose,
            connection,
            budget,
        }
    }

    /// Returns whether `peer` has an inbound consensus connection.
    pub(crate) fn has_inbound(&self, peer: NodeId) -> bool {
        self.state()
            .current
            .contains_key(&(peer, Purpose::Consensus))
    }

    /// Revokes all connections of `peer`, so that they deliver no more frames.
    pub(crate) fn revoke(&self, peer: NodeId) {
        let mut state = self.state();
        state.current.retain(|(from, _), _| *from != peer);
        state.budgets.retain(|(from, _), _| *from != peer);
    }

    /// Moves all queued events to `items`, which must be empty. If nothing is queued, registers the
    /// task's waker.
    pub(crate) fn take(&self, items: &mut VecDeque<Item>, cx: &Context<'_>) {
        let mut state = self.state();
        if state.items.is_empty() {
            match &mut state.waker {
                Some(waker) => waker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
        } else {
            // Swapping reuses both allocations.
            std::mem::swap(&mut state.items, items);
            state.transmitting.clear();
        }
    }

    fn add(mut state: MutexGuard<'_, State>, items: impl IntoIterator<Item = Item>) {
        state.items.extend(items);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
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
        let state = self.inbox.state();
        if state.current.get(&(self.from, self.purpose)) != Some(&self.connection) {
            return false;
        }
        let items = frames.drain(..).map(|frame| {
            let bytes = ITEM_COST_BYTES + frame.len();
            self.budget.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
            Item {
                event: TransportEvent::Frame {
                    from: self.from,
                    frame,
                },
                charge: Some((Arc::clone(&self.budget), bytes)),
            }
        });
        Inbox::add(state, items);
        true
    }

    /// Waits until the budget has free capacity.
    pub(crate) async fn wait_for_capacity(&self) {
        loop {
            let capacity = self.budget.capacity.notified(); // registered before the check, so that no notification is lost
            if !self
                .budget
                .is_exhausted(self.budget.queued_bytes.load(Ordering::Acquire))
            {
                return;
            }
            capacity.await;
        }
    }
}

impl Drop for InboxSender {
    fn drop(&mut self) {
        let mut state = self.inbox.state();
        let key = (self.from, self.purpose);
        if state.current.get(&key) == Some(&self.connection) {
            state.current.remove(&key);
        }
    }
}

/// The memory budget of a peer and purpose: counts the bytes that the node has not taken yet.
#[derive(Debug)]
struct Budget {
    queued_bytes: AtomicUsize,
    bytes_max: usize,
    capacity: Notify,
}

impl Budget {
    fn is_exhausted(&self, queued_bytes: usize) -> bool {
        queued_bytes >= self.bytes_max
    }

    fn release(&self, bytes: usize) {
        let before = self.queued_bytes.fetch_sub(bytes, Ordering::Release);
        if self.is_exhausted(before) && !self.is_exhausted(before - bytes) {
            self.capacity.notify_waiters(); // an older connection may be waiting too
        }
    }
}

#[cfg(test)]
mod tests;
