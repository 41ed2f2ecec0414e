//! The restore of a single group's backup, which becomes the only range of the cluster.
//!
//! A host first converts the backup to an image, which checks it and changes nothing. That image
//! is then restored like any other.

use std::io::SeekFrom;
use std::sync::Arc;

use quorate_consensus_api::Index;
use quorate_node::BackupError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};

use crate::admin::PartitionsAdmin;
use crate::admin::protocol::AdminRequest;
use crate::backup::batch_size::BatchSize;
use crate::backup::export_reader::ExportReader;
use crate::backup::image_restore::{ImageRestore, check_layout, refused_early};
use crate::backup::restore::{CHANGED, RestoreTarget};
use crate::backup::{Error, Restored, Summary};
use crate::export::Export;
use crate::shard::inheritance::Inherited;
use crate::upload::Upload;

impl PartitionsAdmin {
    /// Restores the backup of a single group whose last entry is `index`.
    pub(super) async fn adopt(
        &self,
        summary: &Summary,
        index: Index,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Restored, Error> {
        let mut target = ImageRestore::new(self, summary).await?;
        let checked = self.call(AdminRequest::CheckGroupVersion(target.format.version));
        target.format = checked.await.map_err(refused_early)?;
        // The cluster refuses the backup, unless it has split since it restored it. Both are known
        // without the upload.
        if check_layout(summary, &self.spans().await?).is_err()
            && let Some(restored) = target.stop().await?
        {
            return Ok(restored);
        }
        let export = self.convert(summary, backup).await?;
        target.format = export.image.format();
        let restored = self.restore_export(&target, &export, index).await;
        // The host also frees an export that nobody reads.
        let _ = self.call::<()>(AdminRequest::EndExport(export)).await;
        restored
    }

    /// Uploads the backup to a host, and waits for its image.
    async fn convert(
        &self,
        summary: &Summary,
        mut backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Export, Error> {
        let unreadable = |bytes| {
            move |error| BackupError::Io {
                bytes,
                source: Arc::new(error),
            }
        };
        backup.rewind().await.map_err(unreadable(0))?;
        if Summary::verify(&mut backup).await? != *summary {
            return Err(Error::failed(CHANGED));
        }
        let bytes = backup.seek(SeekFrom::End(0)).await.map_err(unreadable(0))?;
        backup.rewind().await.map_err(unreadable(0))?;
        let upload: Upload = self.call(AdminRequest::BeginUpload { bytes }).await?;
        let mut size = BatchSize::up_to(upload.chunk_bytes.max(1));
        let mut offset = 0;
        while offset < bytes {
            let mut chunk = Vec::new();
            let mut part = (&mut backup).take(size.bytes() as u64);
            let read = part.read_to_end(&mut chunk).await;
            read.map_err(unreadable(offset))?;
            let request = AdminRequest::WriteUpload {
                upload: upload.clone(),
                offset,
                chunk: chunk.into(),
            };
            offset += size.bytes() as u64;
            let began = self.now();
            self.call::<()>(request).await?;
            size.record(self.now().since(began));
        }
        loop {
            let converted = self.call(AdminRequest::ConvertUpload(upload.clone()));
            if let Some(export) = converted.await.map_err(refused_early)? {
                return Ok(export);
            }
        }
    }

    async fn restore_export(
        &self,
        target: &ImageRestore<'_>,
        export: &Export,
        index: Index,
    ) -> Result<Restored, Error> {
        if let Some(restored) = target.stop().await? {
            return Ok(restored);
        }
        let loaded = self.load_export(target, export, index).await;
        loaded.map_err(Error::after_failed_step)?;
        target.serve(()).await.map_err(Error::into_incomplete)?;
        Ok(Restored::Now)
    }

    async fn load_export(
        &self,
        target: &ImageRestore<'_>,
        export: &Export,
        index: Index,
    ) -> Result<(), crate::Error> {
        let image = &export.image;
        let inherited = self.inheritance_of(export).await?;
        let mut loader = target.loader(image, target.check_format().await?);
        let mut chunks = ExportReader::new(self, export);
        while let Some(chunk) = chunks.next().await {
            loader.write(chunk?).await?;
        }
        loader.finish().await?;
        for part in inherited.into_iter().chain([Inherited::Index(index)]) {
            target.inherit(image.span.clone(), part).await?;
        }
        Ok(())
    }
}
