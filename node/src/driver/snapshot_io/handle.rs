//! [`SnapshotIoHandle`]: sends requests to the snapshot I/O task, and closes the snapshots that are
//! no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::channel::mpsc::UnboundedSender;
use quorate_consensus_api::{Index, NodeId, Time};
use quorate_replica::internal::AdaptiveWindow;
use tokio::task::JoinHandle;

use crate::driver::snapshot_io::ChunkRequest;

/// Time without a chunk after which an incoming snapshot is closed. The peer can resume the
/// transfer later.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of queued requests from which received chunks are dropped, which bounds their memory while
/// the disk hangs. The windows of two senders fit.
const QUEUED_MAX: usize = 2 * AdaptiveWindow::CHUNKS_MAX;

/// The driver's handle to the snapshot I/O task. It tracks the open snapshots, because their files
/// occupy disk space even after a newer snapshot has replaced them.
#[derive(Debug)]
pub(crate) struct SnapshotIoHandle {
    requests: UnboundedSender<ChunkRequest>,
    task: JoinHandle<()>,
    sending: BTreeSet<NodeId>,
    /// The senders of incoming snapshots, with the time of their last chunk and the snapshot's
    /// index.
    receiving: BTreeMap<NodeId, (Time, Index)>,
}

impl SnapshotIoHandle {
    pub(crate) const fn new(requests: UnboundedSender<ChunkRequest>, task: JoinHandle<()>) -> Self {
        Self {
            requests,
            task,
            sending: BTreeSet::new(),
            receiving: BTreeMap::new(),
        }
    }

    /// Ends the task, and waits until it has closed all snapshots.
    pub(crate) async fn end(self) {
        drop(self.requests);
        let _ = self.task.await;
    }

    pub(crate) fn send(&mut self, now: Time, request: ChunkRequest) {
        match &request {
            ChunkRequest::Read(read) => drop(self.sending.insert(read.to)),
            ChunkRequest::Write(_) if self.requests.len() >= QUEUED_MAX => return,
            ChunkRequest::Write(write) => {
                self.receiving
                    .insert(write.from, (now, write.chunk.mark.index));
            }
            ChunkRequest::CloseOutgoing(_) | ChunkRequest::CloseIncoming(_) => {}
        }
        // The task outlives this handle unless it panics, and it reports a panic.
        let _ = self.requests.unbounded_send(request);
    }

    /// Closes the snapshots whose transfers have ended, whose senders have timed out, or whose
    /// index is at most `obsolete`.
    pub(crate) fn close(
        &mut self,
        now: Time,
        obsolete: Index,
        is_sending: impl Fn(NodeId) -> bool,
    ) {
        if self.sending.is_empty() && self.receiving.is_empty() {
            return;
        }
        let Self {
            requests,
            sending,
            receiving,
            ..
        } = self;
        sending.retain(|to| {
            let is_active = is_sending(*to);
            if !is_active {
                let _ = requests.unbounded_send(ChunkRequest::CloseOutgoing(*to));
            }
            is_active
        });
        receiving.retain(|from, (last, index)| {
            let is_active = now < *last + IDLE_TIMEOUT && *index > obsolete;
            if !is_active {
                let _ = requests.unbounded_send(ChunkRequest::CloseIncoming(*from));
            }
            is_active
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc::unbounded;
    use quorate_consensus_api::{Generation, Membership, SnapshotMark, StoreId};
    use quorate_replica::{Chunk, ChunkRead, ChunkWrite};

    use super::*;

    fn write() -> ChunkRequest {
        let mark = SnapshotMark {
            index: Index(9),
            generation: Generation::ZERO,
            membership: Membership::default(),
        };
        let chunk = Chunk {
            mark,
            total: 2,
            offset: 0,
            bytes: vec![0].into(),
        };
        ChunkRequest::Write(ChunkWrite {
            from: NodeId(2),
            store: StoreId(2),
            chunk,
        })
    }

    #[tokio::test]
    async fn chunks_for_hung_disk_are_dropped() {
        let (sender, mut receiver) = unbounded();
        let mut handle = SnapshotIoHandle::new(sender, tokio::spawn(async {}));
        for _ in 0..2 {
            (0..3 * QUEUED_MAX).for_each(|_| handle.send(Time(0), write()));
            let queued = std::iter::from_fn(|| receiver.try_recv().ok()).count();
            assert_eq!(queued, QUEUED_MAX);
        }
    }

    #[test]
    fn snapshot_after_transfer_ends_is_closed_once() {
        let (sender, mut receiver) = unbounded();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let mut handle = SnapshotIoHandle::new(sender, runtime.spawn(async {}));
        for to in [2, 3].map(NodeId) {
            handle.send(
                Time(0),
                ChunkRequest::Read(ChunkRead {
                    to,
                    index: Some(Index(9)),
                    offset: 0,
                    bytes_max: 1,
                }),
            );
            receiver.try_recv().expect("the read request was sent");
        }
        handle.close(Time(1), Index::ZERO, |_| true);
        assert!(receiver.try_recv().is_err());
        handle.close(Time(2), Index::ZERO, |to| to != NodeId(3));
        assert!(matches!(
            receiver.try_recv(),
            Ok(ChunkRequest::CloseOutgoing(NodeId(3)))
        ));
        handle.close(Time(3), Index::ZERO, |to| to != NodeId(3));
        assert!(
            receiver.try_recv().is_err(),
            "a snapshot is closed only once"
        );
    }

    #[test]
    fn incoming_snapshot_of_applied_entries_is_closed() {
        let (sender, mut receiver) = unbounded();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let mut handle = SnapshotIoHandle::new(sender, runtime.spawn(async {}));
        handle.send(Time(0), write());
        receiver.try_recv().expect("the write request was sent");
        handle.close(Time(1), Index(8), |_| false);
        assert!(receiver.try_recv().is_err());
        handle.close(Time(1), Index(9), |_| false);
        assert!(matches!(
            receiver.try_recv(),
            Ok(ChunkRequest::CloseIncoming(NodeId(2)))
        ));
    }
}
