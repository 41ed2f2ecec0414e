//! [`SnapshotIo`]: a background task that reads snapshot chunks for peers, and writes the chunks
//! that peers send.

mod handle;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::channel::mpsc::{self, UnboundedReceiver};
use futures::future::{BoxFuture, Either};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_consensus_api::{
    IncomingSnapshot, Index, NodeId, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, SnapshotReader,
    SnapshotStorage, SnapshotWriter, StorageError,
};
use quorate_replica::internal::panic_message;
use quorate_replica::{Chunk, ChunkRead, ChunkWrite};
use tracing::Instrument;

pub(crate) use crate::driver::snapshot_io::handle::SnapshotIoHandle;

/// A request to the snapshot I/O task.
#[derive(Debug)]
pub(crate) enum ChunkRequest {
    Read(ChunkRead),
    Write(ChunkWrite),
    /// Close the snapshot that was being sent to this peer.
    CloseOutgoing(NodeId),
    /// Close the snapshot that was being received from this peer. If the peer sends again, the
    /// acknowledgement says where to resume.
    CloseIncoming(NodeId),
}

/// The result of a [`ChunkRequest`].
#[derive(Debug)]
pub(crate) enum ChunkReport {
    Read {
        to: NodeId,
        chunk: Result<Chunk, String>,
    },
    /// The incoming snapshot of entry `index` is written up to `offset`, and is not complete.
    Written {
        from: NodeId,
        index: Index,
        offset: u64,
    },
    /// An incoming snapshot of `total` bytes is complete and durable.
    Received {
        from: NodeId,
        mark: SnapshotMark,
        total: u64,
    },
    /// A chunk could not be written.
    Failed { cause: String },
    /// The storage panicked, and the task has ended.
    Panicked { message: String },
}

/// The open snapshots that are being sent and received.
pub(crate) struct SnapshotIo {
    snapshots: Arc<dyn SnapshotStorage>,
    /// Bytes of a frame that are available for a chunk and its membership.
    frame_bytes_max: usize,
    sending: BTreeMap<NodeId, Box<dyn SnapshotReader>>,
    /// The snapshots that are being opened. Opening copies a state on disk, so it must not delay
    /// the other transfers.
    opening: FuturesUnordered<BoxFuture<'static, (NodeId, Opened)>>,
    /// The reads that wait for their snapshot to be opened.
    waiting: BTreeMap<NodeId, ChunkRead>,
    /// The incoming snapshots by sender. Concurrent senders must not overwrite each other's chunks.
    receiving: BTreeMap<NodeId, Receiving>,
}

/// The result of opening the newest snapshot.
type Opened = Result<Option<Box<dyn SnapshotReader>>, StorageError>;

/// A snapshot that is being received.
struct Receiving {
    incoming: IncomingSnapshot,
    writer: Box<dyn SnapshotWriter>,
}

impl SnapshotIo {
    fn new(snapshots: Arc<dyn SnapshotStorage>, frame_bytes_max: usize) -> Self {
        Self {
            snapshots,
            frame_bytes_max,
            sending: BTreeMap::new(),
            opening: FuturesUnordered::new(),
            waiting: BTreeMap::new(),
            receiving: BTreeMap::new(),
        }
    }

    /// Spawns the task, and returns its handle and its reports. The task ends when the handle is
    /// dropped.
    pub(crate) fn spawn(
        snapshots: Arc<dyn SnapshotStorage>,
        frame_bytes_max: usize,
    ) -> (SnapshotIoHandle, UnboundedReceiver<ChunkReport>) {
        let (sender, mut requests) = mpsc::unbounded();
        let (report, reports) = mpsc::unbounded();
        let reporter = report.clone();
        let mut chunks = Self::new(snapshots, frame_bytes_max);
        let work = async move {
            while let ControlFlow::Continue(outcome) = chunks.next(&mut requests).await {
                if let Some(outcome) = outcome {
                    // The node may have stopped meanwhile.
                    drop(reporter.unbounded_send(outcome));
                }
            }
        };
        let catch_panic = async move {
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                let _ = report.unbounded_send(ChunkReport::Panicked {
                    message: panic_message(&*panic).to_owned(),
                });
            }
        };
        let task = tokio::spawn(catch_panic.in_current_span());
        (SnapshotIoHandle::new(sender, task), reports)
    }

    /// Handles the next request or opened snapshot, and returns its report, if any. Breaks once the
    /// handle is dropped.
    async fn next(
        &mut self,
        requests: &mut UnboundedReceiver<ChunkRequest>,
    ) -> ControlFlow<(), Option<ChunkReport>> {
        let event = poll_fn(|cx| match self.opening.poll_next_unpin(cx) {
            Poll::Ready(Some(opened)) => Poll::Ready(Either::Left(opened)),
            Poll::Ready(None) | Poll::Pending => requests.poll_next_unpin(cx).map(Either::Right),
        });
        let (to, opened) = match event.await {
            Either::Left(opened) => opened,
            Either::Right(Some(request)) => {
                return ControlFlow::Continue(self.execute(request).await);
            }
            Either::Right(None) => return ControlFlow::Break(()),
        };
        let Some(read) = self.waiting.remove(&to) else {
            // The transfer has ended meanwhile.
            return ControlFlow::Continue(None);
        };
        let chunk = match opened {
            Ok(newest) => {
                if let Some(newest) = newest {
                    self.sending.insert(to, newest);
                }
                self.read(read).await
            }
            Err(error) => Err(error.to_string()),
        };
        ControlFlow::Continue(Some(ChunkReport::Read { to, chunk }))
    }

    async fn execute(&mut self, request: ChunkRequest) -> Option<ChunkReport> {
        Some(match request {
            ChunkRequest::Read(read) => {
                let to = read.to;
                let is_open = self
                    .sending
                    .get(&to)
                    .is_some_and(|reader| Some(reader.mark().index) == read.index);
                if !is_open {
                    let snapshots = self.snapshots.clone();
                    self.sending.remove(&to);
                    self.waiting.insert(to, read);
                    self.opening
                        .push(Box::pin(async move { (to, snapshots.latest().await) }));
                    return None;
                }
                ChunkReport::Read {
                    to,
                    chunk: self.read(read).await,
                }
            }
            ChunkRequest::Write(write) => match self.write(write).await {
                Ok(report) => report,
                Err(error) => ChunkReport::Failed {
                    cause: error.to_string(),
                },
            },
            ChunkRequest::CloseOutgoing(to) => {
                self.sending.remove(&to);
                self.waiting.remove(&to);
                return None;
            }
            ChunkRequest::CloseIncoming(from) => {
                self.receiving.remove(&from);
                return None;
            }
        })
    }

    /// Reads a chunk that fits into a frame. The snapshot stays open after the last chunk, because
    /// that chunk may be sent again.
    async fn read(&mut self, read: ChunkRead) -> Result<Chunk, String> {
        let ChunkRead {
            to,
            index,
            offset,
            bytes_max,
        } = read;
        let reader = self.sending.get(&to).ok_or("there is no snapshot")?;
        if index.is_some_and(|index| index != reader.mark().index) {
            return Err("a newer snapshot has replaced it".to_owned());
        }
        let total = reader.len();
        let mark = reader.mark().clone();
        // The header of every chunk contains the membership.
        let members = mark.membership.encode().len();
        let capacity = self.frame_bytes_max.saturating_sub(members).min(bytes_max);
        if capacity == 0 {
            return Err(format!(
                "its members take {members} bytes, and a frame has no space left for data"
            ));
        }
        let bytes = read_full(&**reader, offset, capacity)
            .await
            .map_err(|error| {
                // Free the space of an export at once, because the next transfer may be postponed.
                self.sending.remove(&to);
                error.to_string()
            })?;
        Ok(Chunk {
            mark,
            total,
            offset,
            bytes,
        })
    }

    /// Appends a chunk if it is the next chunk, and reports the length written. Makes the snapshot
    /// durable once it is complete.
    async fn write(&mut self, write: ChunkWrite) -> Result<ChunkReport, StorageError> {
        let ChunkWrite { from, store, chunk } = write;
        let Chunk {
            mark,
            total,
            offset,
            bytes,
        } = chunk;
        let index = mark.index;
        let incoming = IncomingSnapshot {
            mark,
            store,
            len: total,
        };
        let known = self
            .receiving
            .remove(&from)
            .filter(|receiving| receiving.incoming == incoming);
        let mut receiving = match known {
            Some(receiving) => receiving,
            // Part of the snapshot may have arrived before this node restarted.
            None => Receiving {
                writer: self.snapshots.receive(&incoming).await?,
                incoming,
            },
        };
        if receiving.writer.len() == offset && bytes.len() <= SNAPSHOT_CHUNK_BYTES_MAX {
            receiving.writer.append(bytes).await?;
        }
        let written = receiving.writer.len();
        if written >= total {
            let Receiving { writer, incoming } = receiving;
            writer.finish().await?;
            self.receiving
                .retain(|_, other| other.incoming.mark.index > index);
            return Ok(ChunkReport::Received {
                from,
                mark: incoming.mark,
                total,
            });
        }
        self.receiving.insert(from, receiving);
        Ok(ChunkReport::Written {
            from,
            index,
            offset: written,
        })
    }
}

/// Reads `bytes_max` bytes at `offset`, or up to the end of the snapshot. A single read may end
/// earlier, such as at the end of a block.
async fn read_full(
    reader: &dyn SnapshotReader,
    offset: u64,
    bytes_max: usize,
) -> Result<Bytes, StorageError> {
    let len = reader.len().saturating_sub(offset).min(bytes_max as u64) as usize;
    let mut part = reader.read_at(offset, bytes_max).await?;
    if part.len() >= len {
        return Ok(part);
    }
    let mut chunk = Vec::with_capacity(len);
    loop {
        chunk.extend_from_slice(&part);
        if part.is_empty() || chunk.len() >= len {
            return Ok(chunk.into());
        }
        let end = offset + chunk.len() as u64;
        part = reader.read_at(end, len - chunk.len()).await?;
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Generation, LogStorage, Membership};

    use super::*;
    use crate::memory_log::MemoryLog;
    use crate::worker::block_on::block_on;

    /// Size in bytes of a chunk's header without the membership: kind, total, offset, index and
    /// generation.
    const HEAD_BYTES: usize = 1 + 8 + 8 + 8 + 16;

    /// A snapshot of ten bytes, whose reads end at blocks of three bytes.
    struct Blocks(SnapshotMark);

    #[async_trait::async_trait]
    impl SnapshotReader for Blocks {
        fn mark(&self) -> &SnapshotMark {
            &self.0
        }

        fn len(&self) -> u64 {
            10
        }

        async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
            let end = (offset / 3 * 3 + 3).min(self.len());
            Ok((offset as u8..end as u8).take(bytes_max).collect())
        }
    }

    #[test]
    fn chunk_of_short_reads_has_full_size() {
        let blocks = Blocks(SnapshotMark {
            index: Index(9),
            generation: Generation::ZERO,
            membership: Membership::default(),
        });
        let read = |offset, bytes_max| block_on(read_full(&blocks, offset, bytes_max)).unwrap();
        assert_eq!(read(1, 7), [1, 2, 3, 4, 5, 6, 7][..]);
        assert_eq!(read(8, 7), [8, 9][..]);
        assert!(read(10, 7).is_empty());
    }

    #[test]
    fn chunk_with_large_membership_fits_into_frame() {
        for (count, frame_bytes_max) in [
            (3, 64 << 10),
            (200, 64 << 10),
            (3, 16 << 20),
            (300, 16 << 20),
        ] {
            let address = "a".repeat(Membership::ADDRESS_BYTES_MAX);
            let mut membership = Membership::of_voters((0..count).map(NodeId)).unwrap();
            for id in 0..count {
                membership = membership.with_address(NodeId(id), &address).unwrap();
            }
            let members = membership.encode().len();
            let mark = SnapshotMark {
                index: Index(9),
                generation: Generation::ZERO,
                membership,
            };
            let snapshots: Arc<dyn SnapshotStorage> = MemoryLog::new().snapshots().into();
            let mut writer = block_on(snapshots.begin(&mark)).unwrap();
            for _ in 0..3 {
                block_on(writer.append(Bytes::from(vec![7; SNAPSHOT_CHUNK_BYTES_MAX]))).unwrap();
            }
            block_on(writer.finish()).unwrap();
            let newest = block_on(snapshots.latest()).unwrap().unwrap();
            let mut chunks = SnapshotIo::new(snapshots, frame_bytes_max - 1024);
            chunks.sending.insert(NodeId(2), newest);
            let chunk = block_on(chunks.read(ChunkRead {
                to: NodeId(2),
                index: None,
                offset: 0,
                bytes_max: SNAPSHOT_CHUNK_BYTES_MAX,
            }))
            .unwrap();
            assert!(!chunk.bytes.is_empty());
            assert!(chunk.bytes.len() <= SNAPSHOT_CHUNK_BYTES_MAX);
            let frame = HEAD_BYTES + members + chunk.bytes.len();
            assert!(frame <= frame_bytes_max, "{count} members: {frame} bytes");
        }
    }
}
