//! The steps of a split after its new group is bootstrapped: seal, transfer, release, report.
//!
//! The *upper half* is the state of the keys from the split key on. To *seal* it, the old group stops serving those keys and sets their state
//! aside. To *release* it, the old group drops that state once the new group has it. The upper half is in a group's log at all times.

use bytes::Bytes;
use consensus_api::{GroupId, Payload};

use crate::error::Error;
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map::{Map, Split};
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::reconciler::{progress_of, take_step};
use crate::router::Router;
use crate::shard::request::{ShardCommand, step_bytes};
use crate::shard::transfer::{Manifest, Progress, Step};
use crate::span::Span;

/// Bytes reserved in a command for the metadata of a chunk: 2 keys and some integers.
const CHUNK_OVERHEAD_BYTES: usize = 2 * Map::CUT_BYTES_MAX + 256;

/// Runs the remaining steps of the split of `group`.
pub(super) async fn run<S: Partition>(router: &Router<S>, group: GroupId) -> Result<(), Error> {
    let (context, map) = (&*router.context, router.context.latest.get());
    let Some(partition) = map.partition_in(group) else { return Ok(()) };
    // A bootstrapping group may still be abandoned, which would lose the half.
    let split = partition.split.clone().filter(|split| map.stage(split.group) == Some(Stage::Opening));
    let Some(Split { at, group: new_group }) = split else { return Ok(()) };
    let Some((_, upper)) = partition.span.cut(&at) else { return Ok(()) };
    let replica = context.replica(group).ok_or_else(|| Error::unavailable("the replica is gone"))?;
    let (version, span) = replica.read(|shard| (shard.version(), shard.span().cloned())).await?;
    // The old group serves the upper half until the new group has all its voters. A sealed half is unavailable, and must not wait.
    let is_sealed = span.is_some_and(|span| span.cut(&at).is_none());
    if let Some(placement) =
        map.placement(new_group).filter(|placement| !is_sealed && !placement.is_settled())
    {
        return Err(Error::unavailable(format!("group {new_group} lacks a voter: it is {placement}")));
    }
    // Check the version before sealing, so that the upper half stays available while the new group cannot decode it.
    if version > 0 {
        send_step(router, new_group, &Step::Require(version)).await?;
    }
    if take_step(context, group, Step::Seal { at, to: new_group }).await? == Progress::Sealed {
        transfer_half(router, group, new_group, upper).await?;
        take_step(context, group, Step::Release(new_group)).await?;
    }
    context.change(Change::Opened(new_group)).await
}

/// Sends the sealed half to the new group in chunks. Returns `Ok` only once the new group has opened.
async fn transfer_half<S: Partition>(
    router: &Router<S>,
    group: GroupId,
    new_group: GroupId,
    upper: Span,
) -> Result<(), Error> {
    let context = &*router.context;
    let replica = context.replica(group).ok_or_else(|| Error::unavailable("the replica is gone"))?;
    let sealed = replica.read(move |shard| shard.sealed_for(new_group)).await?;
    let sealed = sealed.map_err(|failure| {
        Error::refused(format!("the upper half of the split cannot be encoded: {failure}"))
    })?;
    let (version, bytes) =
        sealed.ok_or_else(|| Error::unavailable("another host has released the upper half of the split"))?;
    let manifest = Manifest::of(upper, version, &bytes);
    let capacity = replica.command_bytes_max().saturating_sub(CHUNK_OVERHEAD_BYTES);
    let chunk_bytes = context.config.piece_bytes_max.min(capacity).max(1);
    // The first chunk is empty: its response gives the offset that an earlier attempt has reached.
    let (mut offset, mut chunk) = (0, Bytes::new());
    while context.leads(group) {
        let step = Step::Take { manifest: manifest.clone(), offset, bytes: chunk };
        let Progress::Wants(next) = send_step(router, new_group, &step).await? else { return Ok(()) };
        if mutated("reconciler/released-too-early") {
            return Ok(());
        }
        let start = usize::try_from(next).unwrap_or(usize::MAX).min(bytes.len());
        (offset, chunk) = (next, bytes.slice(start..bytes.len().min(start + chunk_bytes)));
    }
    Err(Error::unavailable("another host leads the group now"))
}

/// Proposes a step to `group` through a local or remote replica.
async fn send_step<S: Partition>(router: &Router<S>, group: GroupId, step: &Step) -> Result<Progress, Error> {
    let (context, bytes) = (&*router.context, step_bytes(step).map_err(Error::unreadable)?);
    let shard_command = ShardCommand::<S::Command>::decode(bytes.clone()).map_err(Error::unreadable)?;
    let (map, deadline) = (context.latest.get(), context.after(context.config.request_deadline));
    progress_of(router.send_to_group(&map, group, shard_command, &bytes, deadline).await?)
}
