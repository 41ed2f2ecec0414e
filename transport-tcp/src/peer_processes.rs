//! [`PeerProcesses`]: decides between several processes that connect under the same node id.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_consensus_api::{Incarnation, StoreId};

/// Number of replaced incarnations that are remembered per peer.
const PAST_INCARNATIONS_MAX: usize = 8;

/// The incarnations of a peer that have connected to this node. An *incarnation* is the ID of one
/// run of the peer's process.
#[derive(Debug)]
pub(crate) struct PeerProcesses {
    current: Arc<PeerProcess>,
    /// The incarnations that were replaced, newest first.
    past: VecDeque<Incarnation>,
    /// The store ID that the membership records for this peer, if any.
    recorded_store: Option<StoreId>,
}

/// An admitted incarnation. Each of its open connections holds a reference.
#[derive(Debug)]
pub(crate) struct PeerProcess {
    incarnation: Incarnation,
    store: StoreId,
    /// Whether the process has sent data after a handshake.
    has_sent: AtomicBool,
}

impl PeerProcess {
    fn new(incarnation: Incarnation, store: StoreId) -> Arc<Self> {
        Arc::new(Self {
            incarnation,
            store,
            has_sent: AtomicBool::new(false),
        })
    }

    /// Records data received after the handshake, which proves that the process was alive when this
    /// node responded to its hello.
    pub(crate) fn record_frame(&self) {
        self.has_sent.store(true, Ordering::Relaxed);
    }
}

impl PeerProcesses {
    pub(crate) fn new(first: Incarnation, store: StoreId) -> Self {
        Self {
            current: PeerProcess::new(first, store),
            past: VecDeque::new(),
            recorded_store: None,
        }
    }

    /// Sets the store ID that the membership records for this peer, if any.
    pub(crate) const fn set_store(&mut self, store: Option<StoreId>) {
        self.recorded_store = store;
    }

    /// Returns whether another incarnation has replaced `process`.
    pub(crate) fn have_replaced(&self, process: Incarnation) -> bool {
        self.past.contains(&process)
    }

    pub(crate) fn is_current(&self, process: Incarnation) -> bool {
        self.current.incarnation == process
    }

    /// Clears the record that `process` was replaced, because `process` still responds at the
    /// peer's address.
    pub(crate) fn reinstate(&mut self, process: Incarnation) {
        self.past.retain(|past| *past != process);
    }

    /// Admits `process` if it is the current incarnation or may replace the current incarnation.
    /// Returns `None` to refuse.
    pub(crate) fn admit(
        &mut self,
        process: Incarnation,
        store: StoreId,
    ) -> Option<Arc<PeerProcess>> {
        if process != self.current.incarnation {
            if !self.may_replace(process, store) {
                return None;
            }
            self.past.retain(|past| *past != process);
            self.past.truncate(PAST_INCARNATIONS_MAX - 1);
            self.past.push_front(self.current.incarnation);
            self.current = PeerProcess::new(process, store);
        }
        Some(Arc::clone(&self.current))
    }

    /// Returns whether `process` may replace the current incarnation:
    ///
    /// | its store | condition | may replace |
    /// |---|---|---|
    /// | the same | new incarnation | Yes: the peer has restarted, even if the old connection seems alive. `Registry` has already refused clones. |
    /// | the same | replaced before | Only if the current incarnation is disconnected and never sent a frame. Otherwise two processes run on copies of a disk. |
    /// | another | store is recorded | Yes: the current incarnation may use the node ID by mistake, and have connected while the peer was down. |
    /// | another | store is not recorded | Only if the current incarnation has no connection. `process` may use the node ID by mistake. |
    fn may_replace(&self, process: Incarnation, store: StoreId) -> bool {
        let is_connected = Arc::strong_count(&self.current) > 1;
        if store != self.current.store {
            return !is_connected || self.recorded_store == Some(store);
        }
        // The current incarnation may have died right after sending its hello, which then arrived
        // after the hello of its successor. Such a connection ends without another frame.
        let was_dead = !is_connected && !self.current.has_sent.load(Ordering::Relaxed);
        !self.have_replaced(process) || was_dead
    }
}

#[cfg(test)]
mod tests;
