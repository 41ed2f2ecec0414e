//! [`Watched`]: a wrapper that lets a test observe a node's log writes or outgoing frames.

use std::task::{Context, Poll};

use quorate::NodeId;
use quorate::engine::{Batch, WriteSeq};
use quorate::storage::{DiskSpace, Identity, LogStorage, Recovered, SnapshotStorage, StorageError};
use quorate::transport::{Frame, Lane, SendError, Transport, TransportError, TransportEvent};

/// A log or a transport with a callback that runs before each write or send. An error from the
/// callback fails the write.
pub struct Watched<T, F>(pub T, pub F);

impl<L, F> LogStorage for Watched<L, F>
where
    L: LogStorage,
    F: FnMut(&Batch) -> Result<(), StorageError> + Send + 'static,
{
    type Reader = L::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.0.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.1(&batch)?;
        self.0.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        self.0.poll_durable(cx)
    }

    fn room(&self) -> DiskSpace {
        self.0.room()
    }

    fn reader(&self) -> L::Reader {
        self.0.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.0.snapshots()
    }
}

impl<T: Transport, F: FnMut(Lane, &Frame) + Send + 'static> Transport for Watched<T, F> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.0.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.1(lane, &frame);
        self.0.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.0.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.frame_bytes_max()
    }
}
