//! [`Restore`]: the steps of a restore, which plain partitions and tables share.
//!
//! 1. Verify the whole backup.
//! 2. *Fence* every partition: it must be empty, and then serves nothing. Split the ranges at the backup's boundaries.
//! 3. Load the data.
//! 4. *Open* the first partition, and then the others.
//!
//! Opening the first partition is the commit point. Until then no partition serves restored data, and the restore can be aborted. From then
//! on all data is loaded, and a repetition only opens the remaining partitions. Every step is idempotent.

use std::collections::BTreeSet;
use std::io::SeekFrom;
use std::sync::Arc;

use futures::stream::{self, StreamExt};
use node::BackupError;
use tokio::io::{AsyncRead, AsyncSeek, AsyncSeekExt};

use crate::admin::PartitionsAdmin;
use crate::backup::format::{Reader, Record};
use crate::backup::{Error, Summary};
use crate::key::Key;
use crate::map::Map;
use crate::span::Span;

/// Maximum number of partitions that are fenced, opened or split concurrently.
const CONCURRENCY_MAX: usize = 16;

/// An operation on the fence of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub enum Fence {
    /// Stops serving. Refused if the partition has data, unless the data is from this restore.
    Close,
    /// Serves the loaded data. No effect on a partition without this restore's fence.
    Open,
    /// Drops the loaded data, and serves. No effect on a partition without this restore's fence.
    Abort,
}

/// The partitions that a [`Restore`] fills.
pub trait RestoreTarget: Send + Sync {
    /// Returns the spans that have a fence of their own, sorted by range or slot.
    fn spans(&self, map: &Map) -> Vec<Span>;

    /// Checks that the backup fits partitions with these `spans`, once they are split at the backup's boundaries.
    ///
    /// # Errors
    /// [`Error::Failed`] with the remedy.
    fn check(&self, backup: &Summary, spans: &[Span]) -> Result<(), Error>;

    /// Changes the fence of a partition for the restore `id`. Returns true if that restore has opened the partition, now or earlier.
    fn fence(
        &self,
        id: u64,
        span: &Span,
        fence: Fence,
    ) -> impl Future<Output = Result<bool, crate::Error>> + Send;

    /// Loads the next record into the fenced partitions. [`Record::End`] is the last record.
    fn load(&mut self, id: u64, record: Record) -> impl Future<Output = Result<(), Error>> + Send;
}

/// A verified backup, and the cluster onto which it is restored.
#[derive(Debug)]
pub struct Restore<'a, T> {
    admin: &'a PartitionsAdmin,
    target: T,
    summary: &'a Summary,
    /// The identity of the backup in the fences.
    id: u64,
}

impl<'a, T: RestoreTarget> Restore<'a, T> {
    /// Prepares the restore of the backup that `summary` describes.
    pub fn new(admin: &'a PartitionsAdmin, target: T, summary: &'a Summary) -> Self {
        Self { admin, target, summary, id: summary.taken_at.0 << 32 | u64::from(summary.checksum) }
    }

    /// Restores `backup`, which is read from its start.
    ///
    /// # Errors
    /// [`Error::Failed`] if the cluster has data; [`Error::Incomplete`] if the restore must be repeated.
    pub async fn run(mut self, mut backup: impl AsyncRead + AsyncSeek + Unpin) -> Result<(), Error> {
        let unreadable = |error| BackupError::Io { bytes: 0, source: Arc::new(error) };
        backup.seek(SeekFrom::Start(0)).await.map_err(unreadable)?;
        self.admin.check_may_restore(self.summary.is_table()).await?;
        let spans = self.spans().await?;
        if !self.fence_first(&spans, Fence::Close).await.map_err(refusal)? {
            self.prepare(&spans).await?;
            self.load(backup).await.map_err(Error::incomplete)?;
            self.commit().await.map_err(Error::incomplete)?;
        }
        self.fence_all(Fence::Open).await.map_err(Error::incomplete)
    }

    /// Drops the data of an incomplete restore, so that the partitions are empty and serve.
    ///
    /// # Errors
    /// [`Error::Failed`] if the restore has passed its commit point; [`Error::Incomplete`] if the call must be repeated.
    pub async fn abort(&self) -> Result<(), Error> {
        self.admin.check_may_restore(self.summary.is_table()).await?;
        if self.fence_first(&self.spans().await?, Fence::Abort).await.map_err(Error::incomplete)? {
            return Err(Error::failed(
                "all data of this backup is restored, and clients may have used it; repeat the restore to open any remaining partitions",
            ));
        }
        self.fence_all(Fence::Abort).await.map_err(Error::incomplete)
    }

    /// Fences all partitions, with the backup's boundaries. Removes the fences again if the cluster does not fit or has data.
    async fn prepare(&self, spans: &[Span]) -> Result<(), Error> {
        let prepared = async {
            self.fence_all(Fence::Close).await.map_err(refusal)?;
            self.target.check(self.summary, spans)?;
            let cuts = missing_cuts(&self.summary.spans, spans);
            if !cuts.is_empty() {
                // The fences have shown that the cluster is empty. A fenced partition may refuse to split.
                self.abort().await?;
                self.split(&cuts).await?;
                self.fence_all(Fence::Close).await.map_err(refusal)?;
            }
            Ok(())
        };
        match prepared.await {
            Err(refused @ Error::Failed { .. }) => match self.abort().await {
                Ok(()) => Err(refused),
                Err(_) => Err(Error::incomplete(refused)),
            },
            prepared => prepared,
        }
    }

    /// Splits at the middle cut first, because a range has one split at a time, while its halves split concurrently.
    async fn split(&self, cuts: &[Key]) -> Result<(), crate::Error> {
        let mut parts = vec![cuts];
        while !parts.is_empty() {
            let middles = parts.iter().filter_map(|part| part.get(part.len() / 2).cloned()).collect();
            for_each(middles, |at| self.admin.split(at)).await?;
            let halves = parts.iter().flat_map(|part| [&part[..part.len() / 2], &part[part.len() / 2 + 1..]]);
            parts = halves.filter(|half| !half.is_empty()).collect();
        }
        Ok(())
    }

    async fn load(&mut self, backup: impl AsyncRead + Unpin) -> Result<(), Error> {
        let (mut reader, mut is_superseded) = (Reader::open(backup).await?, false);
        while let Some((number, record)) = reader.next().await? {
            if matches!(record, Record::Image(_)) {
                is_superseded = self.summary.superseded.contains(&number);
            }
            if !is_superseded {
                self.target.load(self.id, record).await?;
            }
        }
        if reader.end().await? != *self.summary {
            return Err(Error::failed("the backup has changed since it was verified"));
        }
        self.target.load(self.id, Record::End).await
    }

    async fn commit(&self) -> Result<(), Error> {
        let is_open = self.fence_first(&self.spans().await?, Fence::Open).await?;
        if is_open { Ok(()) } else { Err(Error::failed("another caller has aborted the restore")) }
    }

    async fn spans(&self) -> Result<Vec<Span>, crate::Error> {
        Ok(self.target.spans(&self.admin.current_map().await?))
    }

    async fn fence_first(&self, spans: &[Span], fence: Fence) -> Result<bool, crate::Error> {
        let first =
            spans.first().ok_or_else(|| crate::Error::unavailable("the map has no partitions yet"))?;
        self.target.fence(self.id, first, fence).await
    }

    /// Changes every fence. Repeats that until the map has the same spans afterwards, because a concurrent split copies the old fence.
    async fn fence_all(&self, fence: Fence) -> Result<(), crate::Error> {
        let mut done = Vec::new();
        loop {
            let spans = self.spans().await?;
            if spans == done {
                return Ok(());
            }
            let change = |span| async move { self.target.fence(self.id, &span, fence).await.map(drop) };
            for_each(spans.clone(), change).await?;
            done = spans;
        }
    }
}

async fn for_each<T, F>(items: Vec<T>, work: impl Fn(T) -> F) -> Result<(), crate::Error>
where
    F: Future<Output = Result<(), crate::Error>>,
{
    // Every call completes, so that no fence closes after the caller has removed the fences.
    let results: Vec<_> = stream::iter(items).map(work).buffered(CONCURRENCY_MAX).collect().await;
    results.into_iter().collect()
}

/// Converts the error of closing a fence. Only a refusal proves that this call has not closed the fence.
fn refusal(error: crate::Error) -> Error {
    match error {
        crate::Error::Refused { reason } => Error::failed(format!("{reason}; nothing was restored")),
        error => Error::incomplete(error),
    }
}

/// Returns the boundaries that the backup has and the cluster lacks, in ascending order. Hash partitions have no boundaries.
fn missing_cuts(backup: &[Span], cluster: &[Span]) -> Vec<Key> {
    let starts = |spans: &[Span]| -> BTreeSet<Key> {
        spans.iter().filter_map(Span::range).map(|range| range.start.clone()).collect()
    };
    let existing = starts(cluster);
    if existing.is_empty() { Vec::new() } else { starts(backup).difference(&existing).cloned().collect() }
}
