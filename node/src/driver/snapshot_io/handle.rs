//! [`SnapshotIoHandle`]: sends requests to the snapshot I/O task, and closes the snapshots that are no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus_api::{NodeId, Time};
use futures::channel::mpsc::UnboundedSender;
use tokio::task::JoinHandle;

use crate::driver::snapshot_io::ChunkOrder;

/// Time without a chunk after which an incoming snapshot is closed. The peer can resume the transfer later.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The driver's handle to the snapshot I/O task. It tracks the open snapshots, because their files occupy disk space even after a newer
/// snapshot has replaced them.
#[derive(Debug)]
pub(crate) struct ChunkOrders {
    orders: UnboundedSender<ChunkOrder>,
    task: JoinHandle<()>,
    sending: BTreeSet<NodeId>,
    /// The senders of incoming snapshots, with the time of their last chunk.
    receiving: BTreeMap<NodeId, Time>,
}

impl ChunkOrders {
    pub(crate) const fn new(orders: UnboundedSender<ChunkOrder>, task: JoinHandle<()>) -> Self {
        Self { orders, task, sending: BTreeSet::new(), receiving: BTreeMap::new() }
    }

    /// Ends the task, and waits until it has closed all snapshots.
    pub(crate) async fn end(self) {
        drop(self.orders);
        let _ = self.task.await;
    }

    pub(crate) fn send(&mut self, now: Time, order: ChunkOrder) {
        match &order {
            ChunkOrder::Read(read) => drop(self.sending.insert(read.to)),
            ChunkOrder::Write(write) => drop(self.receiving.insert(write.from, now)),
            ChunkOrder::Sent(_) | ChunkOrder::Silent(_) => {}
        }
        // The task outlives this handle unless it panics, and it reports a panic.
        let _ = self.orders.unbounded_send(order);
    }

    /// Closes the snapshots whose transfers have ended, or whose senders have timed out.
    pub(crate) fn close(&mut self, now: Time, is_sending: impl Fn(NodeId) -> bool) {
        if self.sending.is_empty() && self.receiving.is_empty() {
            return;
        }
        let Self { orders, sending, receiving, .. } = self;
        sending.retain(|to| {
            let goes_on = is_sending(*to);
            if !goes_on {
                let _ = orders.unbounded_send(ChunkOrder::Sent(*to));
            }
            goes_on
        });
        receiving.retain(|from, last| {
            let goes_on = now < *last + SILENCE_MAX;
            if !goes_on {
                let _ = orders.unbounded_send(ChunkOrder::Silent(*from));
            }
            goes_on
        });
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::Index;
    use futures::channel::mpsc::unbounded;

    use super::*;
    use replica::ChunkRead;

    #[test]
    fn a_snapshot_is_closed_once_its_transfer_has_ended() {
        let (sender, mut taken) = unbounded();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut orders = ChunkOrders::new(sender, runtime.spawn(async {}));
        for to in [2, 3].map(NodeId) {
            orders.send(Time(0), ChunkOrder::Read(ChunkRead { to, index: Some(Index(9)), offset: 0 }));
            taken.try_recv().expect("it is on its way");
        }
        orders.close(Time(1), |_| true);
        assert!(taken.try_recv().is_err());
        orders.close(Time(2), |to| to != NodeId(3));
        assert!(matches!(taken.try_recv(), Ok(ChunkOrder::Sent(NodeId(3)))));
        orders.close(Time(3), |to| to != NodeId(3));
        assert!(taken.try_recv().is_err(), "once is enough");
    }
}
