//! [`PeerProcesses`]: decides between several processes that connect under the same node id.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use consensus_api::{Incarnation, StoreId};

/// Earlier incarnations remembered of each peer.
const PAST_INCARNATIONS_MAX: usize = 8;

/// The incarnations of a peer that have connected to this node.
#[derive(Debug)]
pub(crate) struct PeerProcesses {
    current: Arc<PeerProcess>,
    past: VecDeque<Incarnation>,
    /// The disk that the membership records for this peer, if any.
    recorded_store: Option<StoreId>,
}

/// An admitted incarnation. Each of its connections holds a reference while it lasts.
#[derive(Debug)]
pub(crate) struct PeerProcess {
    incarnation: Incarnation,
    store: StoreId,
    has_sent: AtomicBool,
}

impl PeerProcess {
    fn new(incarnation: Incarnation, store: StoreId) -> Arc<Self> {
        Arc::new(Self { incarnation, store, has_sent: AtomicBool::new(false) })
    }

    /// A frame came after the handshake. Its sender has read this node's answer, so it was alive then.
    pub(crate) fn sent_a_frame(&self) {
        self.has_sent.store(true, Ordering::Relaxed);
    }
}

impl PeerProcesses {
    pub(crate) fn new(first: Incarnation, store: StoreId) -> Self {
        Self { current: PeerProcess::new(first, store), past: VecDeque::new(), recorded_store: None }
    }

    /// Sets the disk that the membership records for this peer, if any.
    pub(crate) const fn set_store(&mut self, store: Option<StoreId>) {
        self.recorded_store = store;
    }

    /// Whether another incarnation has replaced this one.
    pub(crate) fn have_replaced(&self, process: Incarnation) -> bool {
        self.past.contains(&process)
    }

    pub(crate) fn is_current(&self, process: Incarnation) -> bool {
        self.current.incarnation == process
    }

    /// Forgets that this incarnation was replaced, because it still answers at the peer's address.
    pub(crate) fn reinstate(&mut self, process: Incarnation) {
        self.past.retain(|past| *past != process);
    }

    /// Admits the current incarnation, or one that may replace it.
    pub(crate) fn admit(&mut self, process: Incarnation, store: StoreId) -> Option<Arc<PeerProcess>> {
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

    /// Whether this incarnation may replace the current one:
    ///
    /// | its disk | its history | may replace |
    /// |---|---|---|
    /// | the same | new | Yes: the peer has restarted, even if the old connection still seems alive. The registry has refused a clone before. |
    /// | the same | replaced before | Only if the current one is gone and never sent a frame: else two run on copies of a disk. |
    /// | another | its disk is recorded | Yes: the current one may use the id by mistake, and have connected while the peer was away. |
    /// | another | its disk is not recorded | Only if the current one has no connection. It may itself use the id by mistake. |
    fn may_replace(&self, process: Incarnation, store: StoreId) -> bool {
        let is_connected = Arc::strong_count(&self.current) > 1;
        if store != self.current.store {
            return !is_connected || self.recorded_store == Some(store);
        }
        // The current incarnation may have died right after its hello, which then arrived later than that of its successor. Such a
        // connection ends without another frame.
        let was_dead = !is_connected && !self.current.has_sent.load(Ordering::Relaxed);
        !self.have_replaced(process) || was_dead
    }
}

#[cfg(test)]
mod tests;
