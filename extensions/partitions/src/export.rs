//! Exports the image of a partition, from any host. A replica writes the image after a linearizable
//! read, and keeps it while it is read.
//!
//! The image states the keys that the group served at that read, and the next export begins where
//! those keys end. Ranges never merge, so some group always begins there. If a split has sealed
//! those keys, the export waits until the new group serves them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::internal::NodeInternals;
use quorate_retry::RetrySafety;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use crate::erased::ShardHandle;
use crate::error::Error;
use crate::export_table::{ExportId, Exported, Sizes};
use crate::image::{Image, Spool};
use crate::key::KeyRange;
use crate::map::Map;
use crate::mutation::mutated;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::shard::contents::Exportable;
use crate::shard::inheritance::{Inheritance, Inherited};
use crate::shard::transfer::chunk_capacity;
use crate::span::Span;

/// An export in progress. Any host can read it.
///
/// An *export* is an image that a host keeps while a backup reads it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Export {
    pub(crate) image: Image,
    /// The host that keeps the chunks.
    pub(crate) host: NodeId,
    pub(crate) id: ExportId,
}

/// Exports the partition that follows the keys `after`, or the first partition. Returns `None`
/// after the last partition.
pub(crate) async fn begin(router: &Router, after: Option<&Span>) -> Result<Option<Export>, Error> {
    let context = &*router.context;
    let attempt = |map: Arc<Map>| async move {
        let Some(group) = group_after(&map, after)? else {
            return Ok(None);
        };
        let incarnation = context.rpc.incarnation();
        let id = context.exports.next_id(context.id, incarnation.0);
        let (host, image) = router
            .call_any_replica(&map, group, BeginExport { id, group })
            .await?;
        Ok(Some(Export { image, host, id }))
    };
    router.retry(RetrySafety::ReadOnly, attempt).await
}

/// Returns the chunk `number` of an export.
pub(crate) async fn read(router: &Router, export: &Export, number: u64) -> Result<Bytes, Error> {
    let request = ReadExport {
        id: export.id,
        checksum: export.image.checksum,
        number,
    };
    router
        .call(
            export.host,
            request,
            router.context.after(router.context.config.request_deadline),
        )
        .await
}

/// Returns the part `number` of the records of an export, or `None` after the last part.
pub(crate) async fn read_inherited(
    router: &Router,
    export: &Export,
    number: usize,
) -> Result<Option<Inherited>, Error> {
    let request = ReadInherited {
        id: export.id,
        number,
    };
    let deadline = router.context.after(router.context.config.request_deadline);
    router.call(export.host, request, deadline).await
}

/// Frees the chunks of an export.
pub(crate) async fn end(router: &Router, export: &Export) {
    // If the call fails, the export expires.
    let deadline = router.context.after(router.context.config.probe_timeout);
    let _ = router
        .call(export.host, EndExport(export.id), deadline)
        .await;
}

/// Returns the group whose keys begin where `after` ends. The first key of a group never changes,
/// so even a stale map gives the right group.
fn group_after(map: &Map, after: Option<&Span>) -> Result<Option<GroupId>, Error> {
    let start = match after {
        None => return Ok(map.partitions().first().map(|first| first.group)),
        Some(Span::Slot { index, .. }) => {
            return Ok(map
                .partitions()
                .get((*index as usize).saturating_add(1))
                .map(|next| next.group));
        }
        Some(Span::Range(KeyRange { end: None, .. })) => return Ok(None),
        Some(Span::Range(KeyRange { end: Some(end), .. })) => end,
    };
    if mutated("export/sealed-half-skipped") {
        return Ok(map
            .group_of(start.as_ref())
            .filter(|_| map.is_cut_at(start)));
    }
    if let Some(partition) = map.partition_of(start.as_ref()) {
        if let Some(split) = &partition.split
            && split.at == *start
        {
            return Ok(Some(split.group));
        }
        if map.is_cut_at(start) {
            return Ok(Some(partition.group));
        }
    }
    Err(Error::unavailable(format!(
        "the map has no partition that begins at {start}"
    )))
}

/// Returns the size in bytes of the chunks of an image. A page may be larger, so half of a command
/// stays free.
pub(crate) fn chunk_bytes(router: &Router, replica: &ShardHandle) -> usize {
    let capacity = chunk_capacity(replica.command_bytes_max());
    router.context.config.piece_bytes_max.min(capacity / 2)
}

impl Sizes {
    pub(crate) fn of(router: &Router, replica: &ShardHandle) -> Self {
        Self {
            chunk_bytes: chunk_bytes(router, replica),
            capacity: chunk_capacity(replica.command_bytes_max()),
        }
    }

    /// Returns the export of `image`, unless it could not be imported. Blocks.
    pub(crate) fn exported(
        self,
        image: Image,
        spool: Spool,
        inheritance: Inheritance,
        permit: OwnedSemaphorePermit,
    ) -> Result<Exported, Error> {
        let bytes = spool.chunk_bytes_max();
        if bytes > self.capacity {
            return Err(Error::refused(format!(
                "a page of the keys {} takes {bytes} bytes, and could not be imported; raise `command_bytes_max`",
                image.span
            )));
        }
        let inheritance: Vec<_> = inheritance
            .into_parts(self.chunk_bytes, self.capacity)
            .collect();
        Ok(Exported {
            image,
            spool,
            has_unread_records: (!inheritance.is_empty()).into(),
            inheritance,
            _permit: permit,
        })
    }
}

/// Reserves the room for an image on this host.
pub(crate) fn reserve(router: &Router) -> Result<OwnedSemaphorePermit, Error> {
    let context = &*router.context;
    let busy = || {
        Error::unavailable(format!(
            "host {} has too many exports in progress",
            context.id
        ))
    };
    context.exports.reserve().ok_or_else(busy)
}

/// The request to write the image of the local replica of `group`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BeginExport {
    id: ExportId,
    group: GroupId,
}

impl Procedure for BeginExport {
    const ID: u16 = 20;

    type Output = Image;

    async fn serve(self, router: &Router) -> Result<Image, Error> {
        let Self { id, group } = self;
        let context = &*router.context;
        if context.exports.contains(id) {
            return Ok(exported(router, id)?.image.clone());
        }
        let replica = router.replica_with_leader(group)?;
        let permit = reserve(router)?;
        let sizes = Sizes::of(router, &replica);
        let identity = replica.identity(context);
        let failed = move |failure| {
            Error::unavailable(format!("group {group} cannot be exported: {failure}"))
        };
        let exportable = replica
            .read(move |shard| shard.image(sizes.chunk_bytes, identity))
            .await?
            .map_err(failed)?;
        let Exportable { image, inheritance } = exportable
            .ok_or_else(|| Error::unavailable(format!("group {group} does not serve yet")))?;
        let write = move || {
            let (image, spool) = image.run().map_err(failed)?;
            sizes.exported(image, spool, inheritance, permit)
        };
        let exported = replica.run_blocking(write).await??;
        let image = exported.image.clone();
        context.exports.insert(id, exported, context.clock.clone());
        Ok(image)
    }
}

/// The request for a part of the records of the export `id`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadInherited {
    id: ExportId,
    number: usize,
}

impl Procedure for ReadInherited {
    const ID: u16 = 61;

    type Output = Option<Inherited>;

    #[expect(
        clippy::unused_async_trait_impl,
        reason = "it reads like the other implementations"
    )]
    async fn serve(self, router: &Router) -> Result<Option<Inherited>, Error> {
        let exported = exported(router, self.id)?;
        exported.has_unread_records.store(false, Ordering::Relaxed);
        Ok(exported.inheritance.get(self.number).cloned())
    }
}

/// The request for a chunk of the export `id`, whose image has `checksum`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadExport {
    id: ExportId,
    checksum: u32,
    number: u64,
}

impl Procedure for ReadExport {
    const ID: u16 = 21;

    type Output = Bytes;

    async fn serve(self, router: &Router) -> Result<Bytes, Error> {
        let exported = exported(router, self.id)?;
        if exported.image.checksum != self.checksum {
            return Err(gone(router));
        }
        if exported.has_unread_records.load(Ordering::Relaxed) {
            return Err(Error::refused(
                "this client would omit the idempotency keys of commands and events; upgrade it to 0.1.4 or later",
            ));
        }
        let chunk = router
            .context
            .map_replica()
            .run_blocking(move || exported.spool.chunk(self.number))
            .await?;
        chunk.map_err(|error| Error::unavailable(format!("the export cannot be read: {error}")))
    }
}

/// The request to free an export.
#[derive(Serialize, Deserialize)]
pub(crate) struct EndExport(ExportId);

impl Procedure for EndExport {
    const ID: u16 = 22;

    type Output = ();

    #[expect(
        clippy::unused_async_trait_impl,
        reason = "it reads like the other implementations"
    )]
    async fn serve(self, router: &Router) -> Result<(), Error> {
        router.context.exports.end(self.0);
        Ok(())
    }
}

/// Returns the export `id` of this host, and postpones its expiry.
fn exported(router: &Router, id: ExportId) -> Result<Arc<Exported>, Error> {
    router
        .context
        .exports
        .get(id, router.context.clock.now())
        .ok_or_else(|| gone(router))
}

/// Returns the error for an export that this host no longer has.
pub(crate) fn gone(router: &Router) -> Error {
    Error::unavailable(format!(
        "host {} has restarted, or the export has expired",
        router.context.id
    ))
}
