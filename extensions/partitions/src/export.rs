//! Exports the image of a partition, from any host. A replica writes the image after a linearizable
//! read, and keeps it while it is read.
//!
//! The image states the keys that the group served at that read, and the next export begins where
//! those keys end. Ranges never merge, so some group always begins there. If a split has sealed
//! those keys, the export waits until the new group serves them.

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::internal::NodeInternals;
use quorate_retry::RetrySafety;
use serde::{Deserialize, Serialize};

use crate::erased::ShardHandle;
use crate::error::Error;
use crate::image::{ExportId, Exported, Image};
use crate::key::KeyRange;
use crate::map::Map;
use crate::mutation::mutated;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::shard::transfer::chunk_capacity;
use crate::span::Span;

/// An export in progress. Any host can read it.
///
/// An *export* is an image that a host keeps while a backup reads it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Export {
    pub(crate) image: Image,
    /// The host that keeps the chunks.
    host: NodeId,
    id: ExportId,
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
        let busy = || {
            Error::unavailable(format!(
                "host {} has too many exports in progress",
                context.id
            ))
        };
        let permit = context.exports.reserve().ok_or_else(busy)?;
        let capacity = chunk_capacity(replica.command_bytes_max());
        let chunk_bytes = chunk_bytes(router, &replica);
        let failed =
            |failure| Error::unavailable(format!("group {group} cannot be exported: {failure}"));
        let write = replica
            .read(move |shard| shard.image(chunk_bytes))
            .await?
            .map_err(failed)?;
        let write =
            write.ok_or_else(|| Error::unavailable(format!("group {group} does not serve yet")))?;
        let (image, spool) = replica
            .run_blocking(|| write.run())
            .await?
            .map_err(failed)?;
        let bytes = spool.chunk_bytes_max();
        if bytes > capacity {
            return Err(Error::refused(format!(
                "a page of the keys {} takes {bytes} bytes, and could not be imported; raise `command_bytes_max`",
                image.span
            )));
        }
        context.exports.insert(
            id,
            Exported {
                image: image.clone(),
                spool,
                _permit: permit,
            },
            context.clock.clone(),
        );
        Ok(image)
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
fn gone(router: &Router) -> Error {
    Error::unavailable(format!(
        "host {} has restarted, or the export has expired",
        router.context.id
    ))
}
