//! Backup and restore of plain partitions. The backup holds an image of each partition: its state
//! at one point of its log.

use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

use crate::admin::PartitionsAdmin;
use crate::admin::protocol::AdminRequest;
use crate::backup::export_reader::ExportReader;
use crate::backup::format::{Header, Record, Writer};
use crate::backup::image_restore::ImageRestore;
use crate::backup::restore::restore_onto;
use crate::backup::{Error, Restored, Summary};
use crate::export::Export;
use crate::handle::Partitions;
use crate::partition::Partition;
use crate::shard::inheritance::Inherited;

/// Maximum number of exports of one partition. An export fails if its host does.
const EXPORTS_MAX: usize = 5;

/// The result of copying an export into a backup whose output works.
enum Copied {
    Completely,
    /// The export has failed. The backup can continue with another export of the same keys.
    Partly(crate::Error),
}

impl<S: Partition> Partitions<S> {
    /// Writes a backup of all partitions to `to`, while they keep serving. See
    /// [`PartitionsAdmin::backup`].
    ///
    /// # Errors
    /// As for [`PartitionsAdmin::backup`].
    pub async fn backup(&self, to: impl AsyncWrite + Unpin) -> Result<Summary, Error> {
        self.admin().backup(to).await
    }

    /// Verifies a backup, and restores it onto this cluster, which must be empty. See
    /// [`PartitionsAdmin::restore`].
    ///
    /// # Errors
    /// As for [`Summary::verify`] and [`PartitionsAdmin::restore`].
    pub async fn restore(
        &self,
        mut backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Summary, Error> {
        let summary = Summary::verify(&mut backup).await?;
        self.admin().restore(&summary, backup).await?;
        Ok(summary)
    }
}

/// Returns the header of a new backup, and whether the partitions hold a table.
///
/// # Errors
/// [`Error::Failed`] if the caller may not administer.
pub async fn begin_backup(admin: &PartitionsAdmin) -> Result<(Header, bool), Error> {
    let description = admin.describe().await?;
    let header = Header {
        cluster: description.cluster,
        service: description.service,
        taken_at_ms: description.now_ms,
        timestamp: None,
    };
    Ok((header, description.is_table))
}

impl PartitionsAdmin {
    /// Writes a backup of all partitions to `to`, while writes, splits and moves continue.
    ///
    /// Each partition is consistent by itself, and includes every write that was acknowledged
    /// before this call. The partitions are from different moments. No key is missed or doubled. If
    /// `to` is a file, the caller must sync it.
    ///
    /// The backup handles one partition at a time, and survives leader changes and the failure of a
    /// host. The caller holds about 8 MiB and the idempotency keys of one partition in memory. One
    /// host at a time keeps the image of a partition: in memory, or in a temporary file for a state
    /// on disk. The backup omits the responses by which partitions recognize the retries of remote
    /// clients without idempotency keys.
    ///
    /// # Errors
    /// [`Error::Failed`] if a partition is unavailable, or for a table, which has its own backup.
    /// `to` then holds an incomplete backup, which a restore refuses.
    pub async fn backup(&self, to: impl AsyncWrite + Unpin) -> Result<Summary, Error> {
        let (header, is_table) = begin_backup(self).await?;
        if is_table {
            return Err(Error::failed(
                "the partitions hold a table, whose backup needs one timestamp; use `Table::backup`",
            ));
        }
        let mut writer = Writer::begin(to, header).await?;
        let mut last = None;
        let mut exports = 0;
        while let Some(export) = self
            .call::<Option<Export>>(AdminRequest::BeginExport {
                after: last.clone(),
            })
            .await?
        {
            let copied = self.copy(&export, &mut writer).await;
            // The host also frees an export that nobody reads.
            let _ = self
                .call::<()>(AdminRequest::EndExport(export.clone()))
                .await;
            exports += 1;
            match copied? {
                Copied::Completely => {
                    last = Some(export.image.span);
                    exports = 0;
                }
                Copied::Partly(crate::Error::Unavailable { .. }) if exports < EXPORTS_MAX => {}
                Copied::Partly(error) => return Err(error.into()),
            }
        }
        writer.finish().await
    }

    /// Restores a backup of plain partitions onto this cluster, which must be empty. `summary` is
    /// the result of [`Summary::verify`].
    ///
    /// The cluster may have any number of hosts. Its ranges are split at the backup's boundaries,
    /// so it must have no other boundaries. With hash partitions, it must have the same number of
    /// partitions. No partition serves until all partitions have their data.
    ///
    /// The backup of a single group becomes the only range, with its timers, events and idempotency
    /// keys. One host converts it first, and needs room for three copies of the state. Partitions on
    /// disk accept a group in memory if they implement
    /// [`import`](quorate_node::DiskStateMachine::import).
    ///
    /// The hosts may run a later version of the state machine than the backup has. The data is
    /// then loaded at its own version, and migrated as in an upgrade.
    ///
    /// The empty ranges serve while they are split, and a write at that time makes the restore
    /// fail. Health checks report an unfinished restore, unless it was interrupted before its first
    /// split had finished. An image of a state in memory cannot be restored into a state on disk,
    /// or the reverse.
    ///
    /// # Errors
    /// [`Error::Failed`] if the cluster has data or other boundaries, or runs an earlier version
    /// than the backup has. [`Error::AlreadyRestored`] if an earlier call has succeeded. After
    /// [`Error::Incomplete`], repeat the call, or call [`abort_restore`](Self::abort_restore).
    pub async fn restore(
        &self,
        summary: &Summary,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<(), Error> {
        self.restore_with_outcome(summary, backup)
            .await?
            .require_now()
    }

    /// Restores a backup like [`restore`](Self::restore), and returns whether an earlier call had
    /// restored it already.
    ///
    /// # Errors
    /// As for [`restore`](Self::restore), except for [`Error::AlreadyRestored`].
    pub async fn restore_with_outcome(
        &self,
        summary: &Summary,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Restored, Error> {
        if let Some(index) = summary.group_index {
            return self.adopt(summary, index, backup).await;
        }
        restore_onto(
            self,
            &ImageRestore::new(self, summary).await?,
            summary,
            backup,
        )
        .await
    }

    /// Drops the data of an incomplete restore of this backup, so that the partitions are empty and
    /// serve.
    ///
    /// The partitions keep the boundaries that the restore has created.
    ///
    /// # Errors
    /// [`Error::Failed`] if a partition has already served restored data, or waits for another
    /// backup. After [`Error::Incomplete`], repeat the call.
    pub async fn abort_restore(&self, summary: &Summary) -> Result<(), Error> {
        ImageRestore::new(self, summary).await?.abort().await
    }

    /// Copies an export into the backup. Fails only if the backup cannot be written.
    async fn copy<W: AsyncWrite + Unpin>(
        &self,
        export: &Export,
        writer: &mut Writer<W>,
    ) -> Result<Copied, Error> {
        // A complete image cannot be superseded, so nothing may fail after its last chunk.
        let inheritance = match self.inheritance_of(export).await {
            Ok(inheritance) => inheritance,
            Err(error) => return Ok(Copied::Partly(error)),
        };
        writer.append(&Record::Image(export.image.clone())).await?;
        let mut chunks = ExportReader::new(self, export);
        while let Some(chunk) = chunks.next().await {
            match chunk {
                Ok(chunk) => writer.append(&Record::Chunk(chunk)).await?,
                Err(error) => return Ok(Copied::Partly(error)),
            }
        }
        for part in inheritance {
            writer.append(&Record::Inherited(part)).await?;
        }
        Ok(Copied::Completely)
    }

    /// Returns the records that belong to the image of `export`.
    pub(super) async fn inheritance_of(
        &self,
        export: &Export,
    ) -> Result<Vec<Inherited>, crate::Error> {
        let mut parts = Vec::new();
        loop {
            let request = AdminRequest::ReadInherited {
                export: export.clone(),
                number: parts.len(),
            };
            match self.call(request).await {
                Ok(Some(part)) => parts.push(part),
                Ok(None) => return Ok(parts),
                // A cluster with a host of release 0.1.3 has no such records.
                Err(crate::Error::Refused { .. }) if parts.is_empty() => return Ok(parts),
                Err(error) => return Err(error),
            }
        }
    }
}
