//! [`DialledProcess`]: the process that answers at a peer's address, and a probe of whether it still runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus_api::{Incarnation, StoreId};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::outbox::Outbox;

/// The process at the other end of a connection that this node has dialled.
#[derive(Debug)]
pub(crate) struct DialledProcess {
    pub(crate) incarnation: Incarnation,
    pub(crate) store: StoreId,
    /// The address that was dialled.
    pub(crate) address: Arc<str>,
    outbox: Arc<Outbox>,
    pings: AtomicU64,
    /// The number of pongs. The sender is dropped when the connection ends.
    pongs: watch::Receiver<u64>,
}

impl DialledProcess {
    /// Also returns the counter of pongs, which the connection owns.
    pub(crate) fn new(
        (incarnation, store): (Incarnation, StoreId),
        address: Arc<str>,
        outbox: Arc<Outbox>,
    ) -> (Arc<Self>, watch::Sender<u64>) {
        let (counter, pongs) = watch::channel(0);
        (Arc::new(Self { incarnation, store, address, outbox, pings: AtomicU64::new(0), pongs }), counter)
    }

    /// Called before a ping is written.
    pub(crate) fn count_ping(&self) {
        self.pings.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the process answers a new ping in time. The pong for an earlier ping may come from a process that has ended since.
    pub(crate) async fn is_running(&self, wait_max: Duration) -> bool {
        let (earlier, mut pongs) = (self.pings.load(Ordering::Relaxed), self.pongs.clone());
        if pongs.has_changed().is_err() {
            return false;
        }
        self.outbox.request_ping();
        timeout(wait_max, pongs.wait_for(|pongs| *pongs > earlier)).await.is_ok_and(|pong| pong.is_ok())
    }
}
