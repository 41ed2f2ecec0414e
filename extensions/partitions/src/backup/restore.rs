//! The restore of a backup onto partitions, with or without a transactional table. A
//! [`RestoreTarget`] provides the steps that depend on the kind of state.
//!
//! 1. Stop every partition: it must be empty, and then serves nothing.
//! 2. Split the ranges at the backup's boundaries, and spread the empty partitions over the hosts.
//! 3. Load the records of the verified backup.
//! 4. Serve, if the partitions hold all that was loaded.
//!
//! Every step is idempotent, so an interrupted restore can be repeated.

use std::collections::BTreeSet;
use std::io::SeekFrom;
use std::sync::Arc;

use futures::stream::{self, StreamExt};
use quorate_node::BackupError;
use tokio::io::{AsyncRead, AsyncSeek, AsyncSeekExt};

use crate::admin::PartitionsAdmin;
use crate::backup::format::{Reader, Record};
use crate::backup::{Error, Summary};
use crate::impediment::Impediment;
use crate::key::Key;
use crate::span::Span;

/// Maximum number of partitions that a restore changes concurrently.
const CONCURRENCY_MAX: usize = 16;
/// The cause of the error for a backup that differs from its summary.
pub(super) const CHANGED: &str = "the backup has changed since it was verified";

/// What a successful restore has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Restored {
    /// The call has loaded the backup, or has completed an interrupted restore.
    Now,
    /// An earlier call had loaded the backup, so this call has loaded nothing. Clients may have
    /// changed the data since.
    Earlier,
}

impl Restored {
    /// Checks that this call has restored the backup.
    ///
    /// # Errors
    /// [`Error::AlreadyRestored`] for [`Earlier`](Self::Earlier).
    pub const fn require_now(self) -> Result<(), Error> {
        match self {
            Self::Now => Ok(()),
            Self::Earlier => Err(Error::AlreadyRestored),
        }
    }
}

/// The steps of a restore that differ between plain partitions and tables.
#[allow(
    async_fn_in_trait,
    reason = "the only caller is generic, so it sees whether the futures are `Send`"
)]
#[allow(
    clippy::missing_errors_doc,
    reason = "each error is the error of the restore"
)]
pub trait RestoreTarget {
    /// What [`serve`](Self::serve) compares with the partitions.
    type Loaded;

    /// Stops all partitions, and returns `None`. If an earlier call has loaded this backup, makes
    /// all partitions serve instead, and returns the outcome of the restore.
    async fn stop(&self) -> Result<Option<Restored>, Error>;

    /// Lets the stopped partitions split. Both halves of a split must stay stopped.
    async fn allow_splits(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Writes all records to the partitions.
    async fn load(
        &self,
        records: Records<'_, impl AsyncRead + AsyncSeek + Unpin>,
    ) -> Result<Self::Loaded, Error>;

    /// Makes all partitions serve. Fails if they lack anything that was loaded.
    async fn serve(&self, loaded: Self::Loaded) -> Result<(), Error>;
}

/// The records of a verified backup, without superseded images.
#[derive(Debug)]
pub struct Records<'a, R> {
    /// `None` after the last record.
    reader: Option<Reader<R>>,
    summary: &'a Summary,
    /// True while the records belong to an incomplete image that a later image replaces.
    is_superseded: bool,
}

impl<'a, R: AsyncRead + AsyncSeek + Unpin> Records<'a, R> {
    /// Starts to read `backup` from its beginning. `summary` is the result of its verification.
    async fn open(summary: &'a Summary, mut backup: R) -> Result<Self, Error> {
        let unreadable = |error| BackupError::Io {
            bytes: 0,
            source: Arc::new(error),
        };
        backup.seek(SeekFrom::Start(0)).await.map_err(unreadable)?;
        Ok(Self {
            reader: Some(Reader::open(backup).await?),
            summary,
            is_superseded: false,
        })
    }

    /// Returns the next record. Returns `None` only if all records were those of the verified
    /// backup.
    ///
    /// # Errors
    /// [`Error::File`] or [`Error::Failed`] if the backup has changed since its verification.
    pub async fn next(&mut self) -> Result<Option<Record>, Error> {
        while let Some(reader) = &mut self.reader
            && let Some((number, record)) = reader.next().await?
        {
            if matches!(record, Record::Image(_)) {
                self.is_superseded = self.summary.superseded.contains(&number);
            }
            if !self.is_superseded {
                return Ok(Some(record));
            }
        }
        if let Some(reader) = self.reader.take()
            && reader.end().await? != *self.summary
        {
            return Err(Error::failed(CHANGED));
        }
        Ok(None)
    }
}

/// Checks that the caller may administer, and that the partitions are of the backup's kind.
///
/// # Errors
/// [`Error::Failed`] with the remedy.
pub async fn check_may_restore(admin: &PartitionsAdmin, backup: &Summary) -> Result<(), Error> {
    let kind = |is_table| {
        if is_table {
            "a table"
        } else {
            "plain partitions"
        }
    };
    let is_table = admin.is_table().await?;
    if is_table == backup.is_table() {
        return Ok(());
    }
    Err(Error::failed(format!(
        "the backup holds {}, and the cluster holds {}; restore it onto a cluster of the same service",
        if backup.is_single_group() {
            "a single group"
        } else {
            kind(backup.is_table())
        },
        kind(is_table)
    )))
}

/// Restores a verified backup onto `target`.
///
/// # Errors
/// [`Error::Incomplete`] if partitions may be stopped.
pub async fn restore_onto(
    admin: &PartitionsAdmin,
    target: &impl RestoreTarget,
    summary: &Summary,
    backup: impl AsyncRead + AsyncSeek + Unpin,
) -> Result<Restored, Error> {
    check_may_restore(admin, summary).await?;
    let records = Records::open(summary, backup).await?;
    if let Some(restored) = target.stop().await? {
        return Ok(restored);
    }
    let cuts = missing_cuts(
        &summary.spans,
        &admin.spans().await.map_err(Error::after_failed_step)?,
    );
    if !cuts.is_empty() {
        target.allow_splits().await?;
        let split = admin.split_at(&cuts).await;
        split.map_err(Error::after_failed_step)?;
    }
    admin.spread().await.map_err(Error::after_failed_step)?;
    let loaded = target.load(records).await.map_err(Error::into_incomplete)?;
    target.serve(loaded).await.map_err(Error::into_incomplete)?;
    Ok(Restored::Now)
}

impl PartitionsAdmin {
    /// Balances the empty partitions over the hosts. A split stays on the hosts of its range, and
    /// these may not have room for the whole backup.
    async fn spread(&self) -> Result<(), crate::Error> {
        let plan = self.plan().await?;
        if plan.moves().is_empty() {
            Ok(())
        } else {
            self.run(&plan).await
        }
    }

    /// Splits the ranges at all of the ascending `cuts`.
    async fn split_at(&self, cuts: &[Key]) -> Result<(), crate::Error> {
        // The splits of an interrupted restore continue, and block other splits of their ranges.
        let map = self.current_map().await?;
        let splits = map.partitions().iter().filter_map(|it| it.split.as_ref());
        let begun = splits.map(|split| split.at.clone()).collect();
        for_each(begun, |at| self.split(at)).await?;
        // A range has one split at a time, but its halves split concurrently. So the middle cut of
        // each part comes first.
        let mut parts: Vec<&[Key]> = vec![cuts];
        loop {
            parts.retain(|part| !part.is_empty());
            if parts.is_empty() {
                return Ok(());
            }
            let middles = parts
                .iter()
                .map(|part| part[part.len() / 2].clone())
                .collect();
            for_each(middles, |at| self.split(at)).await?;
            parts = parts
                .iter()
                .flat_map(|part| [&part[..part.len() / 2], &part[part.len() / 2 + 1..]])
                .collect();
        }
    }

    /// Returns the spans of the current map.
    pub(super) async fn spans(&self) -> Result<Vec<Span>, crate::Error> {
        Ok(self
            .current_map()
            .await?
            .partitions()
            .iter()
            .map(|partition| partition.span.clone())
            .collect())
    }
}

/// Runs `work` for all items, and returns the first error. Every call completes, so that no call
/// takes effect after the caller's cleanup.
pub(super) async fn for_each<T, U, F>(
    items: Vec<T>,
    work: impl Fn(T) -> F,
) -> Result<(), crate::Error>
where
    F: Future<Output = Result<U, crate::Error>>,
{
    let results: Vec<_> = stream::iter(items)
        .map(work)
        .buffered(CONCURRENCY_MAX)
        .collect()
        .await;
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Returns the boundaries that the backup has and the cluster lacks, in ascending order. Hash
/// partitions have no boundaries.
fn missing_cuts(backup: &[Span], cluster: &[Span]) -> Vec<Key> {
    let starts = |spans: &[Span]| -> BTreeSet<Key> {
        spans
            .iter()
            .filter_map(Span::range)
            .map(|range| range.start.clone())
            .collect()
    };
    let existing = starts(cluster);
    if existing.is_empty() {
        Vec::new()
    } else {
        starts(backup).difference(&existing).cloned().collect()
    }
}

/// Returns true if some partition waits for the end of a restore or of a bulk load.
pub(super) async fn is_restoring(admin: &PartitionsAdmin) -> Result<bool, crate::Error> {
    let report = admin.report().await?;
    let mut impediments = report.partitions.iter().flat_map(|it| &it.impediments);
    Ok(impediments.any(|it| *it == Impediment::Restoring))
}

/// Checks that the partitions serve after an abort, which ends only the restore of its own backup.
pub async fn check_aborted(admin: &PartitionsAdmin) -> Result<(), Error> {
    if is_restoring(admin).await.map_err(Error::incomplete)? {
        return Err(Error::failed(
            "the restore in progress is of another backup; abort it with the file that began it",
        ));
    }
    Ok(())
}
