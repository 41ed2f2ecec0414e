//! [`ImageRestore`]: the steps of a restore for the images of plain partitions. A partition is
//! stopped by a *fence*.
//!
//! Opening the first partition is the commit point. Until then no partition serves restored data,
//! and the restore can be aborted. From then on all data is loaded, and a repetition only opens the
//! remaining partitions.

use std::mem;

use bytes::Bytes;
use quorate_consensus_api::Payload;
use quorate_consensus_api::internal::{Explain, Explanation};
use tokio::io::{AsyncRead, AsyncSeek};

use crate::admin::PartitionsAdmin;
use crate::admin::protocol::{AdminRequest, RestoreStep};
use crate::backup::batch_size::BatchSize;
use crate::backup::format::Record;
use crate::backup::restore::{
    Records, RestoreTarget, check_aborted, check_may_restore, for_each, is_restoring,
};
use crate::backup::{Error, Restored, Summary};
use crate::image::{Image, ImageFormat, Tally};
use crate::import::{BATCH_BYTES_MAX, BATCH_CHUNKS_MAX};
use crate::mutation::mutated;
use crate::shard::backend::Migration;
use crate::shard::inheritance::Inherited;
use crate::span::Span;

/// A step that changes the fence of a partition. Its result is true if this restore has opened the
/// partition.
type FenceStep = fn(Span) -> RestoreStep;

/// The outcome of a restore that was refused before it had loaded anything.
const NOTHING_RESTORED: &str = "nothing was restored";

/// The error of a step that prepares or aborts a restore.
pub(super) enum StepError {
    /// The step has changed no fence. The outcome holds only if the earlier fences are removed.
    Refused(Explanation),
    /// The step may have changed a fence.
    Interrupted(crate::Error),
}

/// Converts the error of a request that changes no fence.
impl From<crate::Error> for StepError {
    fn from(error: crate::Error) -> Self {
        Self::Refused(error.explain())
    }
}

impl From<StepError> for Error {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Refused(refusal) => Self::failed(refusal),
            StepError::Interrupted(error) => Self::after_failed_step(error),
        }
    }
}

/// A verified backup of plain partitions, and the cluster onto which it is restored.
pub(super) struct ImageRestore<'a> {
    admin: &'a PartitionsAdmin,
    summary: &'a Summary,
    /// The newest format of the images.
    pub(super) format: ImageFormat,
}

impl<'a> ImageRestore<'a> {
    pub(super) async fn new(
        admin: &'a PartitionsAdmin,
        summary: &'a Summary,
    ) -> Result<Self, Error> {
        check_may_restore(admin, summary).await?;
        let Some(format) = summary.format else {
            return Err(Error::failed(
                "the backup holds a table; use `Table::restore`",
            ));
        };
        Ok(Self {
            admin,
            summary,
            format,
        })
    }

    /// Checks that the hosts can import the images, and returns the version that they run.
    pub(super) async fn check_format(&self) -> Result<u32, crate::Error> {
        self.admin
            .call(AdminRequest::CheckFormat(self.format))
            .await
    }

    /// Opens the partitions that an earlier call has loaded, and has left fenced.
    async fn open_remaining(&self) -> Result<Restored, crate::Error> {
        let restored = if is_restoring(self.admin).await? {
            Restored::Now
        } else {
            Restored::Earlier
        };
        self.fence_all(RestoreStep::Open).await?;
        Ok(restored)
    }

    /// Returns the chunks that have the content of `chunk` in `version`.
    async fn migrate(
        &self,
        image: &Image,
        chunk: Bytes,
        version: u32,
    ) -> Result<Vec<Bytes>, crate::Error> {
        if image.version == version {
            return Ok(vec![chunk]);
        }
        let migration = Migration {
            page: chunk,
            range: image.span.bounds(),
            from: image.version,
            to: version,
            // A repeated restore must send the same chunks.
            time_ms: self.summary.taken_at.0,
        };
        let span = image.span.clone();
        self.admin
            .call(AdminRequest::MigratePage { span, migration })
            .await
    }

    /// Returns the loader of `image`, for hosts that run `program_version`.
    pub(super) fn loader<'b>(&'b self, image: &'b Image, program_version: u32) -> Loader<'b> {
        // A state in memory migrates itself when it is restored.
        let version = if image.is_on_disk {
            program_version.max(image.version)
        } else {
            image.version
        };
        Loader {
            restore: self,
            image,
            version,
            sent: Tally::default(),
            batch: Vec::new(),
            size: BatchSize::up_to(BATCH_BYTES_MAX),
        }
    }

    /// Delivers a part of the records of the loaded partition `span`.
    pub(super) async fn inherit(&self, span: Span, part: Inherited) -> Result<(), crate::Error> {
        self.send(RestoreStep::Inherit(span, part)).await
    }

    pub(super) async fn abort(&self) -> Result<(), Error> {
        self.unfence().await?;
        check_aborted(self.admin).await
    }

    /// Drops the restored data, and lets the partitions serve again.
    async fn unfence(&self) -> Result<(), StepError> {
        let spans = self.admin.spans().await?;
        if self
            .fence_first(&spans, RestoreStep::Abort)
            .await
            .map_err(StepError::Interrupted)?
        {
            return Err(StepError::Refused(Explanation::new(
                "all data of this backup is restored, and clients may have used it; repeat the restore to open any remaining partitions",
            )));
        }
        self.fence_all(RestoreStep::Abort)
            .await
            .map_err(StepError::Interrupted)
    }

    /// Lets the partitions serve again after a step of the preparation has been refused.
    async fn undo(&self, error: StepError) -> Error {
        if let StepError::Refused(refusal) = &error
            && self.unfence().await.is_err()
        {
            return Error::incomplete(&refusal.cause);
        }
        error.into()
    }

    /// Sends `step` to the first of `spans`. Returns true if this restore has opened that
    /// partition.
    async fn fence_first(&self, spans: &[Span], step: FenceStep) -> Result<bool, crate::Error> {
        let first = spans
            .first()
            .ok_or_else(|| crate::Error::unavailable("the map has no partitions yet"))?;
        self.send(step(first.clone())).await
    }

    /// Sends `step` to every partition of the current map.
    async fn fence_all(&self, step: FenceStep) -> Result<(), crate::Error> {
        for_each(self.admin.spans().await?, |span| {
            self.send::<bool>(step(span))
        })
        .await
    }

    async fn send<T: Payload>(&self, step: RestoreStep) -> Result<T, crate::Error> {
        self.admin
            .call(AdminRequest::Import {
                id: self.summary.id(),
                step,
            })
            .await
    }
}

/// Sends the chunks of an image to its partition.
pub(super) struct Loader<'a> {
    restore: &'a ImageRestore<'a>,
    image: &'a Image,
    /// The version in which the chunks are sent.
    version: u32,
    sent: Tally,
    /// The chunks that are not sent yet.
    batch: Vec<Bytes>,
    size: BatchSize,
}

impl Loader<'_> {
    /// Adds the next chunk of the image to the batch. Sends a full batch first.
    pub(super) async fn write(&mut self, chunk: Bytes) -> Result<(), crate::Error> {
        for chunk in self
            .restore
            .migrate(self.image, chunk, self.version)
            .await?
        {
            let bytes = self.batch.iter().map(Bytes::len).sum::<usize>() + chunk.len();
            if bytes > self.size.bytes() || self.batch.len() == BATCH_CHUNKS_MAX {
                self.flush().await?;
            }
            self.batch.push(chunk);
        }
        Ok(())
    }

    /// Sends the batch, unless it is empty.
    async fn flush(&mut self) -> Result<(), crate::Error> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let chunks = mem::take(&mut self.batch);
        let first = self.sent.chunks;
        for chunk in &chunks {
            self.sent.add(chunk);
        }
        let image = self.image.migrated(self.version, self.sent);
        let admin = self.restore.admin;
        let began = admin.now();
        let step = RestoreStep::WriteBatch {
            image,
            first,
            chunks,
        };
        self.restore.send::<()>(step).await?;
        self.size.record(admin.now().since(began));
        Ok(())
    }

    /// Sends the last batch, and loads the chunks.
    pub(super) async fn finish(mut self) -> Result<(), crate::Error> {
        self.flush().await?;
        let image = if self.version == self.image.version {
            self.image.clone()
        } else {
            self.image.migrated(self.version, self.sent)
        };
        self.restore.send(RestoreStep::Load(image)).await
    }
}

impl RestoreTarget for ImageRestore<'_> {
    /// Each partition has compared its chunks with its image.
    type Loaded = ();

    async fn stop(&self) -> Result<Option<Restored>, Error> {
        self.check_format().await.map_err(refused_early)?;
        let spans = self.admin.spans().await?;
        if self
            .fence_first(&spans, RestoreStep::Begin)
            .await
            .map_err(refusal)?
        {
            let restored = self.open_remaining().await;
            return restored.map(Some).map_err(Error::after_failed_step);
        }
        let fenced = self.fence_all(RestoreStep::Begin).await.map_err(refusal);
        match fenced.and_then(|()| check_layout(self.summary, &spans)) {
            Ok(()) => Ok(None),
            Err(error) => Err(self.undo(error).await),
        }
    }

    async fn allow_splits(&self) -> Result<(), Error> {
        self.fence_all(RestoreStep::AllowSplits)
            .await
            .map_err(Error::after_failed_step)
    }

    async fn load(
        &self,
        mut records: Records<'_, impl AsyncRead + AsyncSeek + Unpin>,
    ) -> Result<(), Error> {
        let unexpected = || Error::failed("the backup has a record that is no part of an image");
        let program_version = self
            .check_format()
            .await
            .map_err(Error::after_failed_step)?;
        let mut last_span = None;
        while let Some(record) = records.next().await? {
            let image = match (record, last_span.clone()) {
                (Record::Image(image), _) => image,
                (Record::Inherited(part), Some(span)) => {
                    let inherited = self.inherit(span, part).await;
                    inherited.map_err(Error::after_failed_step)?;
                    continue;
                }
                _ => return Err(unexpected()),
            };
            let mut loader = self.loader(&image, program_version);
            for _ in 0..image.chunks {
                let record = records.next().await;
                let Ok(Some(Record::Chunk(chunk))) = record else {
                    // The restore stops at the fault, whatever the size of its batches is.
                    loader.flush().await.map_err(Error::after_failed_step)?;
                    return Err(record.err().unwrap_or_else(unexpected));
                };
                loader
                    .write(chunk)
                    .await
                    .map_err(Error::after_failed_step)?;
            }
            loader.finish().await.map_err(Error::after_failed_step)?;
            if mutated("restore/opened-before-all-are-loaded") {
                self.send::<bool>(RestoreStep::Open(image.span.clone()))
                    .await?;
            }
            last_span = Some(image.span);
        }
        Ok(())
    }

    async fn serve(&self, (): ()) -> Result<(), Error> {
        let opened = self
            .fence_first(&self.summary.spans, RestoreStep::Open)
            .await;
        if !opened.map_err(Error::after_failed_step)? {
            return Err(Error::failed("another caller has aborted the restore"));
        }
        self.fence_all(RestoreStep::Open)
            .await
            .map_err(Error::after_failed_step)
    }
}

/// Converts the error of a check that precedes all changes.
pub(super) fn refused_early(error: crate::Error) -> Error {
    match error {
        crate::Error::Refused { .. } => refusal(error).into(),
        error => error.into(),
    }
}

/// Converts the error of fencing a partition. Only a refusal proves that this call has not fenced
/// the partition.
fn refusal(error: crate::Error) -> StepError {
    match error {
        crate::Error::Refused { reason } => {
            StepError::Refused(Explanation::new(reason).with_outcome(NOTHING_RESTORED))
        }
        error => StepError::Interrupted(error),
    }
}

/// Checks that splits can give the `cluster` exactly the spans of the backup.
pub(super) fn check_layout(summary: &Summary, cluster: &[Span]) -> Result<(), StepError> {
    let backup = &summary.spans[..];
    let problem = match (backup.first(), cluster.first()) {
        _ if summary.is_single_group() && backup != cluster => {
            "the backup of a single group becomes one range; start a new cluster with ranges and without boundaries, and split it after the restore".to_owned()
        }
        (Some(Span::Slot { count, .. }), _) if backup != cluster => {
            format!(
                "the backup has {count} hash partitions; start the new cluster with `by_hash({count})`"
            )
        }
        (Some(Span::Range(_)), Some(Span::Slot { .. })) => {
            "the backup has ranges; start the new cluster with `by_range`".to_owned()
        }
        _ => {
            let start = |span: &Span| span.range().map(|range| range.start.clone());
            let lacks = |cut: &_| {
                backup
                    .binary_search_by_key(&Some(Clone::clone(cut)), start)
                    .is_err()
            };
            let Some(cut) = cluster.iter().filter_map(start).find(lacks) else {
                return Ok(());
            };
            format!(
                "the cluster has a boundary at {cut}, which the backup lacks; start the new cluster without that boundary"
            )
        }
    };
    Err(StepError::Refused(
        Explanation::new(problem).with_outcome(NOTHING_RESTORED),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_step_reports_only_the_outcome_of_the_restore() {
        let error = Error::from(refusal(crate::Error::unavailable("no leader")));
        assert_eq!(
            error.into_incomplete().to_string(),
            "the restore is incomplete: no leader. Partitions serve nothing until the restore is repeated or aborted"
        );
    }
}
