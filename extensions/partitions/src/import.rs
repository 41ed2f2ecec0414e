//! Imports an image into an empty partition with the same keys, from any host: [`begin`], [`write`]
//! for all chunks, [`load`], [`inherit`] for each part of its records, and [`open`].
//! The importer first calls [`check_format`], and passes
//! each page of an older version through [`migrate`].
//!
//! The partition serves nothing from `begin` until `open` or [`abort`]. `id` identifies the backup.
//! Each call is idempotent, and is retried until `request_deadline`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::{GroupId, Index};
use quorate_node::internal::NodeInternals;
use quorate_retry::RetrySafety;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::export::chunk_bytes;
use crate::image::{Image, ImageFormat};
use crate::map::Map;
use crate::map::placement::Stage;
use crate::origins;
use crate::room::CheckRoom;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::shard::backend::Migration;
pub(crate) use crate::shard::import::ImportStage;
use crate::shard::import::ImportStep;
use crate::shard::inheritance::Inherited;
use crate::shard::transfer::{Progress, ShardStep};
use crate::span::Span;

/// Maximum size in bytes of the chunks in one request of an importer, unless it has a single chunk.
pub(crate) const BATCH_BYTES_MAX: usize = 3 << 20;
/// Maximum number of chunks in one request of an importer.
pub(crate) const BATCH_CHUNKS_MAX: usize = 32;

/// The response of a partition that serves the image of an import.
const OPENED: Progress = Progress::Import(ImportStage::Opened);

/// Checks that the hosts of the first partition can import images of `format`. Returns the version
/// of the state machine that they run. Changes no state.
pub(crate) async fn check_format(router: &Router, format: ImageFormat) -> Result<u32, Error> {
    check_storage(router, format)?;
    let attempt = |map: Arc<Map>| async move {
        check_hosts(router)?;
        let first = map.partitions().first();
        let first = first.ok_or_else(|| Error::unavailable("the map has no partitions yet"))?;
        let group = group_of(&map, &first.span)?;
        let (host, version) = router
            .call_any_replica(&map, group, ProgramVersion(group))
            .await?;
        if version < format.version {
            return Err(Error::refused(format!(
                "the backup needs version {} of the state machine, and host {host} is at version {version}; upgrade all hosts, and finalize the upgrade",
                format.version
            )));
        }
        let needed = if format.is_on_disk {
            version
        } else {
            format.version
        };
        router.send_step(group, &ShardStep::Require(needed)).await?;
        Ok(version)
    };
    router.retry(RetrySafety::Idempotent, attempt).await
}

/// Fails until all hosts can skip the indexes of the old cluster.
fn check_hosts(router: &Router) -> Result<(), Error> {
    if router.context.latest.can_skip_indexes() {
        return Ok(());
    }
    Err(Error::unavailable(
        "a restore needs quorate 0.1.4 or later on every host; upgrade and restart all hosts",
    ))
}

/// Fails unless the backup and this host both keep their partitions on disk, or both in memory.
fn check_storage(router: &Router, format: ImageFormat) -> Result<(), Error> {
    let storage = |is_on_disk| if is_on_disk { "on disk" } else { "in memory" };
    let is_on_disk = router.context.disk.is_some();
    if format.is_on_disk == is_on_disk {
        return Ok(());
    }
    Err(Error::refused(format!(
        "the backup holds partitions {}, and the cluster holds partitions {}; restore it onto a cluster of the same service",
        storage(format.is_on_disk),
        storage(is_on_disk)
    )))
}

/// Runs `migration` on any host of the partition `span`, and returns the resulting pages.
pub(crate) async fn migrate(
    router: &Router,
    span: &Span,
    migration: Migration,
) -> Result<Vec<Bytes>, Error> {
    call(router, span, |group| MigratePage {
        group,
        migration: migration.clone(),
    })
    .await
}

/// Fences the empty partition `span`. If the partition has already begun this import, only returns
/// its stage.
pub(crate) async fn begin(router: &Router, id: u64, span: &Span) -> Result<ImportStage, Error> {
    let index = match send(router, id, span, ImportStep::Watch).await? {
        Progress::Watching(index) => index,
        other => return stage_of(&other),
    };
    inspect(router, span, Check::IsEmpty(span.clone())).await?;
    stage_of(&send(router, id, span, ImportStep::Fence(index)).await?)
}

/// Lets the fenced partition `span` split until it receives its image. Both halves stay fenced.
pub(crate) async fn allow_splits(
    router: &Router,
    id: u64,
    span: &Span,
) -> Result<ImportStage, Error> {
    let attempt = |_| async { check_hosts(router) };
    router.retry(RetrySafety::ReadOnly, attempt).await?;
    stage_of(&send(router, id, span, ImportStep::AllowSplits).await?)
}

/// Delivers `chunks` of `image`, from the chunk `first` on. The partition must have received all
/// earlier chunks. Is refused if a host of the partition has no disk space for the chunks.
pub(crate) async fn write(
    router: &Router,
    id: u64,
    image: &Image,
    first: u64,
    chunks: &[Bytes],
) -> Result<(), Error> {
    check_storage(router, image.format())?;
    // A page that does not decode would stop all replicas.
    if image.is_on_disk {
        for chunk in chunks {
            let checked = router.context.partition_type.check_command(chunk.clone());
            checked.map_err(|error| unusable(&image.span, error))?;
        }
    }
    if let Ok(group) = group_of(&router.context.latest.get(), &image.span) {
        let room = CheckRoom::Bytes(chunks.iter().map(|chunk| chunk.len() as u64).sum());
        room.on_hosts_of(router, group).await?;
    }
    let end = first.saturating_add(chunks.len() as u64);
    let mut next = first;
    let mut window = BATCH_CHUNKS_MAX;
    while next < end {
        let missing = (first..end).zip(chunks).skip((next - first) as usize);
        let steps = missing.take(window).map(|(number, chunk)| {
            let step = ImportStep::Chunk {
                number,
                version: image.version,
                bytes: chunk.clone(),
            };
            send(router, id, &image.span, step)
        });
        let mut received = 0;
        for progress in join_all(steps).await {
            match stage_of(&progress?)? {
                ImportStage::Receiving { chunks } => received = received.max(chunks),
                ImportStage::Loaded | ImportStage::Opened => return Ok(()),
            }
        }
        if received <= next {
            return Err(Error::refused(format!(
                "the partition {} needs chunk {received} first",
                image.span
            )));
        }
        // The partition ignores a chunk that has overtaken an earlier chunk. Send only as many at
        // once as have arrived in order.
        window = (received - next).min(window as u64) as usize;
        next = received;
    }
    Ok(())
}

/// Checks that the partition has received `image` completely, and loads it. The partition stays
/// fenced.
pub(crate) async fn load(router: &Router, id: u64, image: &Image) -> Result<(), Error> {
    inspect(
        router,
        &image.span,
        Check::Restores {
            id,
            image: image.clone(),
        },
    )
    .await?;
    send(router, id, &image.span, ImportStep::Load(image.clone()))
        .await
        .map(drop)
}

/// Delivers a part of the records that belong to the loaded image.
pub(crate) async fn inherit(
    router: &Router,
    id: u64,
    span: &Span,
    part: Inherited,
) -> Result<(), Error> {
    send(router, id, span, ImportStep::Inherit(part))
        .await
        .map(drop)
}

/// Makes the partition serve the loaded image. Returns false if the partition serves without this
/// import: the import was aborted, or the partition is the upper half of a later split.
pub(crate) async fn open(router: &Router, id: u64, span: &Span) -> Result<bool, Error> {
    let skip = |map: Arc<Map>| async move {
        check_hosts(router)?;
        let group = group_of(&map, span)?;
        if let Some(received) = origins::received(router, &map, group).await? {
            origins::bound(router, group, received).await?;
        }
        router
            .send_step(group, &ShardStep::SkipIndexes(Index::ZERO))
            .await
    };
    router.retry(RetrySafety::Idempotent, skip).await?;
    Ok(send(router, id, span, ImportStep::Open).await? == OPENED)
}

/// Makes the partition empty, and lets it serve again. Does nothing if the partition has not begun
/// this import. Does nothing after [`open`] either, and returns true only in that case.
pub(crate) async fn abort(router: &Router, id: u64, span: &Span) -> Result<bool, Error> {
    Ok(send(router, id, span, ImportStep::Abort).await? == OPENED)
}

/// Proposes a step of the import `id` to the partition `span`, with retries.
async fn send(router: &Router, id: u64, span: &Span, step: ImportStep) -> Result<Progress, Error> {
    let step = &ShardStep::Import {
        id,
        span: span.clone(),
        step,
    };
    let attempt =
        |map: Arc<Map>| async move { router.send_step(group_of(&map, span)?, step).await };
    router.retry(RetrySafety::Idempotent, attempt).await
}

/// Runs `check` on any replica of the partition `span`, with retries.
async fn inspect(router: &Router, span: &Span, check: Check) -> Result<(), Error> {
    call(router, span, |group| Inspect {
        group,
        check: check.clone(),
    })
    .await
}

/// Executes a read-only request on any replica of the partition `span`, with retries.
async fn call<P: Procedure + Clone>(
    router: &Router,
    span: &Span,
    request: impl Fn(GroupId) -> P,
) -> Result<P::Output, Error> {
    let request = &request;
    let attempt = |map: Arc<Map>| async move {
        let group = group_of(&map, span)?;
        router.call_any_replica(&map, group, request(group)).await
    };
    let (_, output) = router.retry(RetrySafety::ReadOnly, attempt).await?;
    Ok(output)
}

/// Returns the serving group whose keys begin like `span`.
fn group_of(map: &Map, span: &Span) -> Result<GroupId, Error> {
    let partition = map
        .partition_at(span)
        .filter(|partition| partition.span.bounds().start == span.bounds().start);
    let group = partition
        .map(|partition| partition.group)
        .filter(|group| map.stage(*group) == Some(Stage::Serving));
    group.ok_or_else(|| Error::unavailable(format!("the map has no serving partition {span}")))
}

fn stage_of(progress: &Progress) -> Result<ImportStage, Error> {
    match progress {
        Progress::Import(stage) => Ok(*stage),
        other => Err(Error::refused(format!(
            "a step of the import has the unexpected result {other:?}"
        ))),
    }
}

fn unusable(span: &Span, cause: impl std::fmt::Display) -> Error {
    Error::refused(format!(
        "this service cannot import the image of {span}: {cause}"
    ))
}

/// The request to check the local replica of `group` after a linearizable read. A failed check is
/// [`Error::Refused`].
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Inspect {
    group: GroupId,
    check: Check,
}

/// The property that an `Inspect` verifies.
#[derive(Clone, Serialize, Deserialize)]
enum Check {
    /// The state of these keys is that of a new partition.
    IsEmpty(Span),
    /// The chunks that the import `id` has delivered can be restored as `image`.
    Restores { id: u64, image: Image },
}

impl Procedure for Inspect {
    const ID: u16 = 23;

    type Output = ();

    async fn serve(self, router: &Router) -> Result<(), Error> {
        let replica = router.replica_with_leader(self.group)?;
        match self.check {
            Check::IsEmpty(span) => {
                let not_empty = format!(
                    "the partition {span} is not empty; restore into a new cluster, and keep its clients stopped"
                );
                let is_empty = replica.read(move |shard| shard.is_empty(&span)).await?;
                let is_empty = replica
                    .run_blocking(|| is_empty.run())
                    .await?
                    .map_err(|failure| Error::unavailable(failure.0))?;
                if is_empty {
                    Ok(())
                } else {
                    Err(Error::refused(not_empty))
                }
            }
            Check::Restores { id, image } => {
                let span = image.span.clone();
                let check = replica
                    .read(move |shard| shard.check_import(id, &image))
                    .await?;
                replica
                    .run_blocking(|| check.run())
                    .await?
                    .map_err(|failure| unusable(&span, failure))
            }
        }
    }
}

/// The request for the version of the state machine in which a host of this group writes new data.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProgramVersion(GroupId);

impl Procedure for ProgramVersion {
    const ID: u16 = 25;

    type Output = u32;

    async fn serve(self, router: &Router) -> Result<u32, Error> {
        let replica = router.replica_with_leader(self.0)?;
        let program = replica.read(|shard| shard.program_version()).await?;
        Ok(crate::upgrade::of_new_data(&router.context, program))
    }
}

/// The request to run a migration on a host of `group`. The response has the resulting pages.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MigratePage {
    group: GroupId,
    migration: Migration,
}

impl Procedure for MigratePage {
    const ID: u16 = 26;

    type Output = Vec<Bytes>;

    async fn serve(self, router: &Router) -> Result<Vec<Bytes>, Error> {
        let Self { group, migration } = self;
        let replica = router.replica_with_leader(group)?;
        let span = Span::Range(migration.range.clone());
        let bytes_max = chunk_bytes(router, &replica);
        let work = replica
            .read(move |shard| shard.migrate(migration, bytes_max))
            .await?;
        let pages = replica.run_blocking(|| work.run()).await?;
        let pages = pages.map_err(|failure| unusable(&span, failure))?;
        Ok(pages.into_iter().map(|page| page.command).collect())
    }
}
