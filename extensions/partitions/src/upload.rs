//! Converts the backup of a single group to an [`Export`] with all keys, from any host: [`begin`],
//! [`write`] for each chunk of the file, and [`convert`]. No step changes a partition.
//!
//! Only the service can open the database in such a backup, so the file is uploaded to one host.

use std::mem;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_consensus_api::{GroupId, NodeId};
use quorate_lock::lock;
use quorate_node::internal::NodeInternals;
use quorate_retry::RetrySafety;
use serde::{Deserialize, Serialize};

use crate::conversion::Converted;
use crate::error::Error;
use crate::export::{self, Export};
use crate::export_table::{ExportId, Sizes, Uploaded};
use crate::image::{Image, ImageFormat};
use crate::key::KeyRange;
use crate::map::Map;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::span::Span;
use crate::timer::sleep;

/// Maximum size in bytes of a chunk of the file.
const CHUNK_BYTES_MAX: usize = crate::import::BATCH_BYTES_MAX;

/// An upload in progress. Any host can continue it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Upload {
    /// The host that keeps the file.
    host: NodeId,
    /// Also the ID of the resulting export.
    id: ExportId,
    /// Maximum size of a chunk in bytes.
    pub(crate) chunk_bytes: usize,
}

/// Returns the format of the image of a backup with `version`. Fails unless the hosts can import it.
pub(crate) async fn check_version(router: &Router, version: u32) -> Result<ImageFormat, Error> {
    let format = ImageFormat {
        version,
        is_on_disk: router.context.disk.is_some(),
    };
    crate::import::check_format(router, format).await?;
    Ok(format)
}

/// Begins the upload of a file of `bytes` bytes to a host of the first partition.
pub(crate) async fn begin(router: &Router, bytes: u64) -> Result<Upload, Error> {
    let context = &*router.context;
    let attempt = |map: Arc<Map>| async move {
        let first = map.partitions().first();
        let first = first.ok_or_else(|| Error::unavailable("the map has no partitions yet"))?;
        let group = first.group;
        let id = context
            .exports
            .next_id(context.id, context.rpc.incarnation().0);
        let request = BeginUpload { id, group, bytes };
        let (host, ()) = router.call_any_replica(&map, group, request).await?;
        let chunk_bytes = CHUNK_BYTES_MAX.min(context.rpc.frame_bytes_max() / 2);
        Ok(Upload {
            host,
            id,
            chunk_bytes,
        })
    };
    router.retry(RetrySafety::ReadOnly, attempt).await
}

/// Appends the chunk at `offset`, unless the host has it.
pub(crate) async fn write(
    router: &Router,
    upload: &Upload,
    offset: u64,
    chunk: Bytes,
) -> Result<(), Error> {
    let id = upload.id;
    call(router, upload, WriteUpload { id, offset, chunk }).await
}

/// Starts the conversion of the complete file, unless it runs. Returns `None` while it runs.
pub(crate) async fn convert(router: &Router, upload: &Upload) -> Result<Option<Export>, Error> {
    let Upload { host, id, .. } = *upload;
    let image = call(router, upload, ConvertUpload(id)).await?;
    Ok(image.map(|image| Export { image, host, id }))
}

async fn call<P: Procedure>(
    router: &Router,
    upload: &Upload,
    request: P,
) -> Result<P::Output, Error> {
    let deadline = router.context.after(router.context.config.request_deadline);
    router.call(upload.host, request, deadline).await
}

/// The request to make room for a file of `bytes` bytes on a host of `group`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BeginUpload {
    id: ExportId,
    group: GroupId,
    bytes: u64,
}

impl Procedure for BeginUpload {
    const ID: u16 = 62;

    type Output = ();

    async fn serve(self, router: &Router) -> Result<(), Error> {
        let Self { id, group, bytes } = self;
        let context = &*router.context;
        if context.exports.contains(id) {
            return Ok(());
        }
        let replica = router.replica_with_leader(group)?;
        let permit = export::reserve(router)?;
        let converter = context.converter.upgrade().ok_or(Error::Stopped)?;
        let staged = replica.run_blocking(move || converter.stage(bytes)).await?;
        let uploaded = Uploaded::Receiving {
            staged: staged.map_err(|failure| cannot_keep(context.id, failure))?,
            len: 0,
            sizes: Sizes::of(router, &replica),
            permit,
        };
        context
            .exports
            .insert_upload(id, uploaded, context.clock.clone());
        Ok(())
    }
}

/// The request to append a chunk to the upload `id`.
#[derive(Serialize, Deserialize)]
pub(crate) struct WriteUpload {
    id: ExportId,
    offset: u64,
    chunk: Bytes,
}

impl Procedure for WriteUpload {
    const ID: u16 = 63;

    type Output = ();

    async fn serve(self, router: &Router) -> Result<(), Error> {
        let Self { id, offset, chunk } = self;
        let uploaded = uploaded(router, id)?;
        let host = router.context.id;
        let append = move || {
            let uploaded = &mut *lock(&uploaded);
            match uploaded {
                Uploaded::Receiving { staged, len, .. } if *len == offset => {
                    *len += chunk.len() as u64;
                    staged.append(chunk).map_err(|error| {
                        let error = cannot_keep(host, error);
                        *uploaded = Uploaded::Failed(error.clone());
                        error
                    })
                }
                Uploaded::Receiving { len, .. } if *len < offset => {
                    Err(Error::refused(format!("the upload needs byte {len} first")))
                }
                Uploaded::Failed(error) => Err(error.clone()),
                Uploaded::Receiving { .. } | Uploaded::Converting => Ok(()),
            }
        };
        router.context.map_replica().run_blocking(append).await?
    }
}

/// The request to convert an upload. The response is its image, once the conversion has ended.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConvertUpload(ExportId);

impl Procedure for ConvertUpload {
    const ID: u16 = 64;

    type Output = Option<Image>;

    async fn serve(self, router: &Router) -> Result<Option<Image>, Error> {
        let Self(id) = self;
        let context = &router.context;
        if let Some(exported) = context.exports.get(id, context.clock.now()) {
            return Ok(Some(exported.image.clone()));
        }
        let uploaded = uploaded(router, id)?;
        let converter = context.converter.upgrade().ok_or(Error::Stopped)?;
        let earlier = mem::replace(&mut *lock(&uploaded), Uploaded::Converting);
        match earlier {
            Uploaded::Converting => {}
            Uploaded::Failed(error) => {
                *lock(&uploaded) = Uploaded::Failed(error.clone());
                return Err(error);
            }
            Uploaded::Receiving {
                staged,
                sizes,
                permit,
                ..
            } => {
                let host = context.id;
                let work = move || {
                    let backup = staged.into_reader();
                    let backup = backup.map_err(|error| cannot_keep(host, error))?;
                    let converted = converter.convert(backup, sizes.chunk_bytes);
                    let Converted {
                        spool,
                        version,
                        inheritance,
                    } = converted.map_err(|error| Error::refused(error.to_string()))?;
                    let image = spool.image(Span::Range(KeyRange::all()), version);
                    sizes.exported(image, spool, inheritance, permit)
                };
                // A large database takes longer than a call may.
                let context = context.clone();
                tokio::spawn(async move {
                    let outcome = context.map_replica().run_blocking(work).await;
                    match outcome.unwrap_or_else(|error| Err(error.into())) {
                        Ok(exported) => context.exports.insert(id, exported, context.clock.clone()),
                        Err(error) => *lock(&uploaded) = Uploaded::Failed(error),
                    }
                });
            }
        }
        sleep(&*context.clock, context.config.probe_timeout / 4).await;
        Ok(None)
    }
}

/// Returns the upload `id` of this host, and postpones its expiry.
fn uploaded(router: &Router, id: ExportId) -> Result<Arc<Mutex<Uploaded>>, Error> {
    let context = &*router.context;
    let uploaded = context.exports.get_upload(id, context.clock.now());
    uploaded.ok_or_else(|| export::gone(router))
}

fn cannot_keep(host: NodeId, cause: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("host {host} cannot keep the backup: {cause}"))
}
