//! [`SimpleLog`], a log storage trait with three plain functions, and [`Simple`], its adapter to
//! [`LogStorage`].

use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;

use crate::{
    Batch, Entry, Identity, Index, LogReader, LogStorage, Recovered, StorageError, WriteSeq,
};

/// A simpler alternative to [`LogStorage`], in which each call returns when its work is done. Wrap
/// an implementation in [`Simple`].
///
/// The contract of [`LogStorage`] applies: a batch is durable when `write` returns, and is atomic
/// under a crash. `write` is called only after the previous call has returned, and never after an
/// error. `read` may run concurrently with `write`, so both take `&self`.
///
/// The trait has no snapshots, so the log is never compacted and grows without bound.
#[async_trait]
pub trait SimpleLog: Send + Sync + 'static {
    /// Recovers the log, or creates a log for `identity`. May block. Must reject the log of another
    /// identity.
    ///
    /// # Errors
    /// Returns the same errors as [`LogStorage::attach`].
    fn open(&mut self, identity: &Identity) -> Result<Recovered, StorageError>;

    /// Writes a batch, and returns once the batch is durable.
    ///
    /// The node's own task polls the future. Do blocking work on another thread, or a slow disk
    /// delays heartbeats.
    ///
    /// # Errors
    /// Returns the [`StorageError`] of a failed write or sync. The failure is permanent.
    async fn write(&self, batch: Batch) -> Result<(), StorageError>;

    /// Reads the entries in `range`, like [`LogReader::read`].
    ///
    /// # Errors
    /// Returns the same errors as [`LogReader::read`].
    async fn read(&self, range: Range<Index>, bytes_max: usize)
    -> Result<Vec<Entry>, StorageError>;
}

/// A write in progress, which yields its sequence number and its result.
type Writing = Pin<Box<dyn Future<Output = (WriteSeq, Result<(), StorageError>)> + Send>>;

/// The adapter that implements [`LogStorage`] for a [`SimpleLog`].
///
/// The adapter needs no task or runtime, because [`poll_durable`](LogStorage::poll_durable) drives
/// the write in progress. Batches that are submitted during a write are merged into the next write
/// (group commit).
pub struct Simple<S> {
    log: Arc<S>,
    /// The merged batches that wait for the next write, with the newest sequence number.
    queued: Option<(WriteSeq, Batch)>,
    writing: Option<Writing>,
    /// Whether a write has failed, after which every call fails.
    poisoned: bool,
    /// The task to wake when a batch is submitted.
    waker: Option<Waker>,
}

impl<S: SimpleLog> Simple<S> {
    /// Wraps `log`.
    pub fn new(log: S) -> Self {
        Self {
            log: Arc::new(log),
            queued: None,
            writing: None,
            poisoned: false,
            waker: None,
        }
    }
}

impl<S> fmt::Debug for Simple<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simple")
            .field("queued", &self.queued)
            .finish_non_exhaustive()
    }
}

impl<S: SimpleLog> LogStorage for Simple<S> {
    type Reader = SimpleReader<S>;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let Some(log) = Arc::get_mut(&mut self.log) else {
            return Err(StorageError::Unsupported {
                what: "a storage is attached once, before it is read",
            });
        };
        log.open(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        if self.poisoned {
            return Err(StorageError::Poisoned);
        }
        match &mut self.queued {
            Some((newest, queued)) => {
                *newest = seq;
                queued.merge(batch);
            }
            None => self.queued = Some((seq, batch)),
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        Ok(())
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        if self.poisoned {
            return Poll::Ready(Err(StorageError::Poisoned));
        }
        let Some(writing) = self.writing.as_mut() else {
            let Some((seq, batch)) = self.queued.take() else {
                self.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let log = self.log.clone();
            self.writing = Some(Box::pin(async move { (seq, log.write(batch).await) }));
            return self.poll_durable(cx);
        };
        let Poll::Ready((seq, result)) = writing.as_mut().poll(cx) else {
            return Poll::Pending;
        };
        self.writing = None;
        self.poisoned = result.is_err();
        Poll::Ready(result.map(|()| seq))
    }

    fn reader(&self) -> SimpleReader<S> {
        SimpleReader(self.log.clone())
    }
}

/// The [`LogReader`] of a [`SimpleLog`].
pub struct SimpleReader<S>(Arc<S>);

impl<S> Clone for SimpleReader<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S> fmt::Debug for SimpleReader<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimpleReader")
    }
}

#[async_trait]
impl<S: SimpleLog> LogReader for SimpleReader<S> {
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        self.0.read(range, bytes_max).await
    }
}
