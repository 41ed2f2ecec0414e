//! [`ExportReader`]: reads the chunks of an export, a batch at a time.

use std::vec;

use bytes::Bytes;
use futures::future::join_all;

use crate::admin::PartitionsAdmin;
use crate::admin::protocol::AdminRequest;
use crate::backup::batch_size::BatchSize;
use crate::error::Error;
use crate::export::Export;

/// Maximum size of a batch in bytes, at the mean size of the export's chunks.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Maximum number of concurrent requests.
const BATCH_CHUNKS_MAX: u64 = 32;

/// Returns the chunks of an export in order. No request is in flight between two calls, so the
/// caller may wait for any time.
pub(super) struct ExportReader<'a> {
    admin: &'a PartitionsAdmin,
    export: &'a Export,
    size: BatchSize,
    /// Number of chunks that were requested.
    requested: u64,
    batch: vec::IntoIter<Result<Bytes, Error>>,
}

impl<'a> ExportReader<'a> {
    pub(super) fn new(admin: &'a PartitionsAdmin, export: &'a Export) -> Self {
        Self {
            admin,
            export,
            size: BatchSize::up_to(BATCH_BYTES_MAX),
            requested: 0,
            batch: vec::IntoIter::default(),
        }
    }

    /// Returns the next chunk, or `None` after the last chunk.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        if self.batch.as_slice().is_empty() && self.requested < self.export.image.chunks {
            self.read_batch().await;
        }
        self.batch.next()
    }

    async fn read_batch(&mut self) {
        let Self { admin, export, .. } = *self;
        let image = &export.image;
        let chunk_bytes = (image.bytes / image.chunks).max(1);
        let count = (self.size.bytes() as u64 / chunk_bytes).clamp(1, BATCH_CHUNKS_MAX);
        let end = image.chunks.min(self.requested.saturating_add(count));
        let reads = (self.requested..end).map(|number| {
            let export = export.clone();
            admin.call(AdminRequest::ReadExport { export, number })
        });
        let began = admin.now();
        self.batch = join_all(reads).await.into_iter();
        self.size.record(admin.now().since(began));
        self.requested = end;
    }
}
