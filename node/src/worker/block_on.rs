//! Blocks a thread on a future, and adapts snapshots to `std::io` readers and writers.

use std::future::Future;
use std::io::{self, Read, Write};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use futures::future::{Either, select};
use quorate_consensus_api::{
    Failure, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotReader, SnapshotWriter, StorageError,
};
use quorate_replica::internal::caught;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::worker::fallback_runtime::FallbackRuntime;

/// A waker that unparks a thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks the thread until `future` completes. The thread must not be a runtime thread, because the
/// future may need the runtime.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        thread::park();
    }
}

/// Blocks the thread like [`block_on`], but returns `None` after `timeout`.
pub(crate) fn block_on_timeout<F: Future>(future: F, timeout: Duration) -> Option<F::Output> {
    let began = Instant::now();
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        thread::park_timeout(timeout.checked_sub(began.elapsed())?);
    }
}

/// Runs blocking work on a new thread, inside the current runtime's context if there is a runtime.
///
/// # Errors
/// [`Failure`] if the work panics, or if the thread cannot be spawned.
pub async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let (sender, done) = oneshot::channel();
    let runtime = Handle::try_current().ok();
    let work = move || {
        let _guard = runtime.as_ref().map(Handle::enter);
        // The caller may have stopped waiting.
        let _ = sender.send(caught(work));
    };
    let started = thread::Builder::new()
        .name("quorate-blocking".to_owned())
        .spawn(work);
    started.map_err(|error| Failure(format!("no thread can be spawned: {error}")))?;
    let done = done.await.unwrap_or_else(|_| Err("no message".to_owned()));
    done.map_err(|message| Failure(format!("it panicked: {message}")))
}

/// Adapts a snapshot to [`Read`].
pub(crate) struct ReadSnapshot<'a> {
    snapshot: &'a dyn SnapshotReader,
    fallback: &'a FallbackRuntime,
    offset: u64,
    chunk: Bytes,
}

impl<'a> ReadSnapshot<'a> {
    pub(crate) fn new(snapshot: &'a dyn SnapshotReader, fallback: &'a FallbackRuntime) -> Self {
        Self {
            snapshot,
            fallback,
            offset: 0,
            chunk: Bytes::new(),
        }
    }
}

impl Read for ReadSnapshot<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.offset < self.snapshot.len() {
            let read = || self.snapshot.read_at(self.offset, SNAPSHOT_CHUNK_BYTES_MAX);
            let chunk = self
                .fallback
                .wait(read)
                .map_err(|failure| io::Error::other(failure.0))?;
            self.chunk = chunk.map_err(io::Error::other)?;
            self.offset += self.chunk.len() as u64;
        }
        let len = out.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut out[..len]);
        Ok(len)
    }
}

/// A channel that closes when the node that needs a snapshot is dropped. The writing thread then
/// stops waiting for the storage.
pub(crate) type Owner = watch::Receiver<()>;

/// Adapts a snapshot writer to [`Write`].
pub(crate) struct WriteSnapshot {
    snapshot: Box<dyn SnapshotWriter>,
    chunk: BytesMut,
    owner: Owner,
    /// The message of the storage's panic.
    panicked: Option<String>,
}

impl WriteSnapshot {
    pub(crate) fn new(snapshot: Box<dyn SnapshotWriter>, owner: Owner) -> Self {
        let chunk = BytesMut::with_capacity(SNAPSHOT_CHUNK_BYTES_MAX);
        Self {
            snapshot,
            chunk,
            owner,
            panicked: None,
        }
    }

    /// Returns the number of bytes written.
    pub(crate) fn len(&self) -> u64 {
        self.snapshot.len() + self.chunk.len() as u64
    }

    /// Makes the snapshot durable.
    pub(crate) fn finish(mut self) -> Result<(), StorageError> {
        self.flush_chunk()?;
        wait_for(&mut self.owner, self.snapshot.finish())
    }

    /// Returns the message of the storage's panic, if it panicked.
    pub(crate) fn panicked(&self) -> Option<&str> {
        self.panicked.as_deref()
    }

    fn flush_chunk(&mut self) -> Result<(), StorageError> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let Self {
            snapshot,
            chunk,
            owner,
            panicked,
        } = self;
        let chunk = chunk.split().freeze();
        // Record the panic here. The state machine's serializer may catch it, or would be blamed
        // for it.
        caught(|| wait_for(owner, snapshot.append(chunk))).unwrap_or_else(|message| {
            *panicked = Some(message);
            Err(StorageError::Poisoned)
        })
    }
}

/// Blocks on a storage operation. Fails if the owner is dropped first.
pub(crate) fn wait_for<T>(
    owner: &mut Owner,
    future: impl Future<Output = Result<T, StorageError>>,
) -> Result<T, StorageError> {
    block_on_owned(owner, future).unwrap_or(Err(StorageError::Unsupported {
        what: "its node is gone",
    }))
}

/// Blocks the thread like [`block_on`], but returns `None` if the owner is dropped first.
pub(crate) fn block_on_owned<F: Future>(owner: &mut Owner, future: F) -> Option<F::Output> {
    match block_on(select(pin!(owner.changed()), pin!(future))) {
        Either::Left(_) => None,
        Either::Right((done, _)) => Some(done),
    }
}

impl Write for WriteSnapshot {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(SNAPSHOT_CHUNK_BYTES_MAX - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..len]);
        if self.chunk.len() == SNAPSHOT_CHUNK_BYTES_MAX {
            self.flush()?;
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.flush_chunk().map_err(io::Error::other)
    }
}
