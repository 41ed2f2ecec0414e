//! [`Meters`]: measures a node's disk and its peer connections with the labels and buckets of
//! etcd's metrics.
//!
//! The node's own metrics have other buckets, and no values for each peer.

mod disk;
mod peers;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use quorate::storage::LogStorage;
use quorate::transport::Transport;
use quorate_lock::lock;
use quorate_node::internal::{Exposition, Histogram};

use crate::metrics::disk::{MeteredLog, SYNC_BUCKETS, SyncHistogram};
use crate::metrics::peers::{MeteredTransport, Peers};

/// The measurements behind a server's `etcd_disk_*` and `etcd_network_peer_*` metrics. Get them
/// from [`Feeds::meters`](crate::Feeds::meters), and wrap the node's storage and transport.
#[derive(Clone, Debug)]
pub struct Meters {
    syncs: Arc<Mutex<SyncHistogram>>,
    peers: Arc<Mutex<Peers>>,
    failed_proposals: Arc<AtomicU64>,
}

impl Default for Meters {
    fn default() -> Self {
        let syncs = Arc::new(Mutex::new(Histogram::new(&SYNC_BUCKETS)));
        Self {
            syncs,
            peers: Arc::default(),
            failed_proposals: Arc::default(),
        }
    }
}

impl Meters {
    /// Returns `log`, with a measurement of the time until each write is durable.
    pub fn storage<L: LogStorage>(&self, log: L) -> impl LogStorage + use<L> {
        MeteredLog::new(log, self.syncs.clone())
    }

    /// Returns `transport`, with a measurement of the traffic, the failures and the round trips of
    /// each peer.
    pub fn transport<T: Transport>(&self, transport: T) -> impl Transport + use<T> {
        MeteredTransport::new(transport, self.peers.clone())
    }

    /// Counts a proposal that was not applied, or whose outcome is unknown.
    pub(crate) fn count_failed_proposal(&self) {
        self.failed_proposals.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn render(&self, page: &mut Exposition) {
        let failed = self.failed_proposals.load(Ordering::Relaxed);
        page.counter(
            "etcd_server_proposals_failed_total",
            "Proposals that failed or timed out.",
            failed,
        );
        let syncs = lock(&self.syncs).value();
        // There is no database file: a change is committed once it is durable in the log.
        for name in [
            "etcd_disk_wal_fsync_duration_seconds",
            "etcd_disk_backend_commit_duration_seconds",
        ] {
            let help = "Time until a write to the log is durable.";
            page.sample(name, help, &[], syncs.clone());
        }
        let peers = lock(&self.peers).clone();
        peers.render(page);
    }
}
