//! Backup and restore of plain partitions. The backup holds an *image* of each partition: its state at one point of its log.

use consensus_api::Payload;
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

use crate::admin::PartitionsAdmin;
use crate::admin::protocol::{AdminRequest, ImportStep};
use crate::backup::format::{Header, Record, Writer};
use crate::backup::restore::{Fence, Restore, RestoreTarget};
use crate::backup::{Error, Summary};
use crate::export::Export;
use crate::handle::Partitions;
use crate::image::Image;
use crate::map::Map;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::span::Span;

/// Maximum number of exports of one partition. An export fails if its host does.
const EXPORTS_MAX: usize = 5;

impl<S: Partition> Partitions<S> {
    /// Writes a backup of all partitions to `to`, while they keep serving. See [`PartitionsAdmin::backup`].
    ///
    /// # Errors
    /// As for [`PartitionsAdmin::backup`].
    pub async fn backup(&self, to: impl AsyncWrite + Unpin) -> Result<Summary, Error> {
        self.admin().backup(to).await
    }

    /// Verifies a backup, and restores it onto this cluster, which must be empty. See [`PartitionsAdmin::restore`].
    ///
    /// # Errors
    /// As for [`Summary::verify`] and [`PartitionsAdmin::restore`].
    pub async fn restore(&self, mut backup: impl AsyncRead + AsyncSeek + Unpin) -> Result<Summary, Error> {
        let summary = Summary::verify(&mut backup).await?;
        self.admin().restore(&summary, backup).await?;
        Ok(summary)
    }
}

impl PartitionsAdmin {
    /// Writes a backup of all partitions to `to`, while writes, splits and moves continue.
    ///
    /// Each partition is consistent by itself, and includes every write that was acknowledged before this call. The partitions are from
    /// different moments. No key is missed or doubled. If `to` is a file, the caller must sync it.
    ///
    /// # Errors
    /// [`Error::Failed`] if a partition is unavailable, or for a table, which has its own backup. `to` then holds an incomplete backup,
    /// which a restore refuses.
    pub async fn backup(&self, to: impl AsyncWrite + Unpin) -> Result<Summary, Error> {
        let (header, is_table) = self.begin_backup().await?;
        if is_table {
            return Err(Error::failed(
                "the partitions hold a table, whose backup needs one timestamp; use `Table::backup`",
            ));
        }
        let (mut writer, mut last, mut exports) = (Writer::begin(to, header).await?, None, 0);
        while let Some(export) =
            self.call::<Option<Export>>(AdminRequest::BeginExport { after: last.clone() }).await?
        {
            let copied = self.copy(&export, &mut writer).await;
            // The host also frees an export that nobody reads.
            let _ = self.call::<()>(AdminRequest::EndExport(export.clone())).await;
            exports += 1;
            match copied? {
                Ok(()) => (last, exports) = (Some(export.image.span), 0),
                Err(crate::Error::Unavailable { .. }) if exports < EXPORTS_MAX => {}
                Err(error) => return Err(error.into()),
            }
        }
        writer.finish().await
    }

    /// Restores a backup of plain partitions onto this cluster, which must be empty. `summary` is the result of [`Summary::verify`].
    ///
    /// The cluster may have any number of hosts. Its ranges are split at the backup's boundaries, so it must have no other boundaries.
    /// With hash partitions, it must have the same number of partitions. No partition serves until all partitions have their data.
    /// The call can be repeated, also after it has succeeded.
    ///
    /// # Errors
    /// [`Error::Failed`] if the cluster has data or other boundaries. After [`Error::Incomplete`], repeat the call, or call
    /// [`abort_restore`](Self::abort_restore).
    pub async fn restore(
        &self,
        summary: &Summary,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<(), Error> {
        Restore::new(self, Images { admin: self, current: None }, plain(summary)?).run(backup).await
    }

    /// Drops the data of an incomplete restore of this backup, so that the partitions are empty and serve.
    ///
    /// # Errors
    /// [`Error::Failed`] if a partition has already served restored data. After [`Error::Incomplete`], repeat the call.
    pub async fn abort_restore(&self, summary: &Summary) -> Result<(), Error> {
        Restore::new(self, Images { admin: self, current: None }, plain(summary)?).abort().await
    }

    /// Returns the header of a new backup, and whether the partitions hold a table.
    ///
    /// # Errors
    /// [`Error::Failed`] if the caller may not administer.
    #[doc(hidden)]
    pub async fn begin_backup(&self) -> Result<(Header, bool), Error> {
        let it = self.describe().await?;
        let header =
            Header { cluster: it.cluster, service: it.service, taken_at_ms: it.now_ms, timestamp: None };
        Ok((header, it.is_table))
    }

    /// Checks that the caller may administer, and that the partitions are of the backup's kind.
    pub(super) async fn check_may_restore(&self, is_table: bool) -> Result<(), Error> {
        let kind = |is_table| if is_table { "a table" } else { "plain partitions" };
        let cluster = self.describe().await?;
        if cluster.is_table == is_table {
            return Ok(());
        }
        Err(Error::failed(format!(
            "the backup holds {}, and the cluster {}; restore it onto a cluster of the same service",
            kind(is_table),
            kind(cluster.is_table)
        )))
    }

    /// Copies an export into the backup. The inner error is that of the export, after which the backup can continue.
    async fn copy<W: AsyncWrite + Unpin>(
        &self,
        export: &Export,
        writer: &mut Writer<W>,
    ) -> Result<Result<(), crate::Error>, Error> {
        writer.append(&Record::Image(export.image.clone())).await?;
        for number in 0..export.image.chunks {
            match self.call(AdminRequest::ReadExport { export: export.clone(), number }).await {
                Ok(chunk) => writer.append(&Record::Chunk(chunk)).await?,
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(()))
    }
}

fn plain(summary: &Summary) -> Result<&Summary, Error> {
    if summary.is_table() {
        Err(Error::failed("the backup holds a table; use `Table::restore`"))
    } else {
        Ok(summary)
    }
}

/// Plain partitions as the target of a restore.
struct Images<'a> {
    admin: &'a PartitionsAdmin,
    /// The image that is being written, and the number of its next chunk.
    current: Option<(Image, u64)>,
}

impl Images<'_> {
    async fn import<T: Payload>(&self, id: u64, step: ImportStep) -> Result<T, crate::Error> {
        self.admin.call(AdminRequest::Import { id, step }).await
    }
}

impl RestoreTarget for Images<'_> {
    fn spans(&self, map: &Map) -> Vec<Span> {
        map.partitions().iter().map(|partition| partition.span.clone()).collect()
    }

    fn check(&self, backup: &Summary, spans: &[Span]) -> Result<(), Error> {
        let problem = match (backup.spans.first(), spans.first()) {
            (Some(Span::Slot { count, .. }), _) if backup.spans != spans => {
                format!(
                    "the backup has {count} hash partitions; start the new cluster with `by_hash({count})`"
                )
            }
            (Some(Span::Range(_)), Some(Span::Slot { .. })) => {
                "the backup has ranges; start the new cluster with `by_range`".to_owned()
            }
            _ => {
                let start = |span: &Span| span.range().map(|range| range.start.clone());
                let lacks =
                    |cut: &_| backup.spans.binary_search_by_key(&Some(Clone::clone(cut)), start).is_err();
                let Some(cut) = spans.iter().filter_map(start).find(lacks) else { return Ok(()) };
                format!(
                    "the cluster has a boundary at {cut}, which the backup lacks; start the new cluster without it"
                )
            }
        };
        Err(Error::failed(format!("{problem}; nothing was restored")))
    }

    async fn fence(&self, id: u64, span: &Span, fence: Fence) -> Result<bool, crate::Error> {
        let step = match fence {
            Fence::Close => ImportStep::Begin,
            Fence::Open => ImportStep::Open,
            Fence::Abort => ImportStep::Abort,
        };
        self.import(id, step(span.clone())).await
    }

    async fn load(&mut self, id: u64, record: Record) -> Result<(), Error> {
        match (record, self.current.take()) {
            (Record::Image(image), _) => self.current = Some((image, 0)),
            (Record::Chunk(chunk), Some((image, number))) => {
                self.import::<()>(id, ImportStep::Write { image: image.clone(), number, chunk }).await?;
                self.current = Some((image, number + 1));
            }
            _ => {}
        }
        if let Some((image, _)) = self.current.take_if(|(image, next)| *next == image.chunks) {
            let span = image.span.clone();
            self.import::<()>(id, ImportStep::Load(image)).await?;
            if mutated("restore/opened-before-all-are-loaded") {
                self.fence(id, &span, Fence::Open).await?;
            }
        }
        Ok(())
    }
}
