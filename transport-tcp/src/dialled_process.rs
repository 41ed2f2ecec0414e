//! [`DialledProcess`]: the process at a peer's address, and a liveness probe for that process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_consensus_api::{Incarnation, StoreId};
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
    /// The number of pings sent on this connection.
    pings: AtomicU64,
    /// The number of pongs. The sender is dropped when the connection ends.
    pongs: watch::Receiver<u64>,
}

impl DialledProcess {
    /// Creates the record, and the sender of the pong count, which the connection must own.
    pub(crate) fn new(
        incarnation: Incarnation,
        store: StoreId,
        address: Arc<str>,
        outbox: Arc<Outbox>,
    ) -> (Arc<Self>, watch::Sender<u64>) {
        let (counter, pongs) = watch::channel(0);
        (
            Arc::new(Self {
                incarnation,
                store,
                address,
                outbox,
                pings: AtomicU64::new(0),
                pongs,
            }),
            counter,
        )
    }

    /// Counts a ping. Must be called before the ping is written.
    pub(crate) fn count_ping(&self) {
        self.pings.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether the process has responded to every ping, and so has read all frames before
    /// the last ping.
    pub(crate) fn has_all_pongs(&self) -> bool {
        *self.pongs.borrow() == self.pings.load(Ordering::Relaxed)
    }

    /// Returns whether the process responds to a new ping within `wait_max`. A pong for an earlier
    /// ping does not prove that it still runs.
    pub(crate) async fn is_running(&self, wait_max: Duration) -> bool {
        let earlier = self.pings.load(Ordering::Relaxed);
        let mut pongs = self.pongs.clone();
        if pongs.has_changed().is_err() {
            return false;
        }
        self.outbox.request_ping();
        timeout(wait_max, pongs.wait_for(|pongs| *pongs > earlier))
            .await
            .is_ok_and(|pong| pong.is_ok())
    }
}
