//! The steps of a split after its new group is bootstrapped: seal, transfer, release, report.
//!
//! The old group drops the state of the keys from the split key on only once the new group has it.
//! So this *upper half* is in a group's log at all times.
//!
//! A split in memory is *abandoned* at the seal, if `split_off` changes the pending events.
//!
//! A split on disk is abandoned if a page cannot be encoded or lacks events, if a host has no disk space for the
//! upper half, or if the sender is upgraded before the other hosts: the new group declines the
//! upper half, the old group unseals it, and the map drops the new group. Routers also try the new
//! group, so the old group must not unseal while the new group may still open.
//!
//! A database must apply each page at exactly the version of that page. So pages are sent in the
//! highest version that the sender's host allows: the new group refuses them until it has agreed on
//! that version, and cannot agree on a later version while the sender is a member.

use std::pin::pin;

use bytes::Bytes;
use futures::future::{Either, select};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_consensus_api::{Failure, GroupId, Index};
use quorate_node::ReadLevel;
use quorate_node::internal::NodeInternals;

use crate::chunks::divide;
use crate::erased::ShardHandle;
use crate::error::Error;
use crate::key::{Key, KeyRange};
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map::{MapEntry, Split};
use crate::mutation::mutated;
use crate::origins;
use crate::reconciler::take_step;
use crate::room::{self, CheckRoom};
use crate::router::Router;
use crate::shard::backend::{EncodedPage, Migration, PageError};
use crate::shard::contents::{AnyShard, Contents, OUTBOX_NOT_CLONED, Source};
use crate::shard::import::ImportStep;
use crate::shard::transfer::{Manifest, Progress, ShardStep, chunk_capacity};
use crate::span::Span;
use crate::upgrade;

/// The read level of a transfer. The local replica has applied the seal, and sealed keys never
/// change.
const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// Runs the remaining steps of the split of `group`.
pub(super) async fn run(router: &Router, group: GroupId) -> Result<(), Error> {
    let context = &*router.context;
    let map = router.context.latest.get();
    let Some(partition) = map.partition_in(group) else {
        return Ok(());
    };
    // A bootstrapping group may still be abandoned, which would lose the half.
    let split = partition
        .split
        .clone()
        .filter(|split| map.stage(split.group) == Some(Stage::Opening));
    let Some(Split {
        at,
        group: new_group,
    }) = split
    else {
        return Ok(());
    };
    let Some((_, upper)) = partition.span.cut(&at) else {
        return Ok(());
    };
    let replica = context
        .replica(group)
        .ok_or_else(|| Error::unavailable("the replica is gone"))?;
    let is_on_disk = context.disk.is_some();
    let (version, span) = replica
        .read(move |shard| (sent_version(shard, is_on_disk), shard.span().cloned()))
        .await?;
    let version = upgrade::of_new_data(context, version);
    // The old group serves the upper half until the new group has all its voters. A sealed half is
    // unavailable, and must not wait.
    let is_sealed = span.is_some_and(|span| span.cut(&at).is_none());
    if let Some(placement) = map.placement(new_group)
        && !is_sealed
        && !placement.is_settled()
    {
        return Err(Error::unavailable(format!(
            "group {new_group} lacks a voter: it is {placement}"
        )));
    }
    // Check the version before sealing, so that the upper half stays available while the new group
    // cannot decode it.
    if version > 0 && !is_sealed {
        router
            .send_step(new_group, &ShardStep::Require(version))
            .await?;
    }
    // All replicas of the new group get this replica's copy, so no later comparison finds its damage.
    if !is_sealed && !replica.confirm_state().await? {
        return Err(Error::unavailable(format!(
            "the state of group {group} on this host differs from that of another replica"
        )));
    }
    // Only a sealed half can be abandoned, so a refusal takes effect after the seal. A transfer
    // that has begun has part of its space already.
    let room = if is_sealed {
        Ok(())
    } else {
        CheckRoom::CopyOf(group)
            .on_hosts_of(router, new_group)
            .await
    };
    if !is_sealed && context.partition_type.has_outbox() && context.latest.can_inherit() {
        take_step(context, group, ShardStep::TrackEvents).await?;
    }
    let has_opened = match take_step(context, group, ShardStep::Seal { at, to: new_group }).await? {
        Progress::Sealed => {
            let transfer = Transfer {
                router,
                replica: &replica,
                source: Source::SealedFor(new_group),
                span: &upper,
                new_group,
            };
            match transfer.run_within(room).await {
                Ok(()) => {
                    take_step(context, group, ShardStep::Release(new_group)).await?;
                    true
                }
                Err(TransferError::Impossible(cause)) if context.latest.has_lineages() => {
                    abandon(router, partition, new_group, &cause).await?;
                    false
                }
                Err(error) => return Err(error.into()),
            }
        }
        Progress::Abandoned if !is_on_disk => {
            tracing::warn!("the split of group {group} is abandoned: {OUTBOX_NOT_CLONED}");
            false
        }
        // An earlier attempt has ended the split, and only its report to the map is missing.
        progress => progress != Progress::Abandoned,
    };
    context
        .change(if has_opened {
            Change::Opened(new_group)
        } else {
            Change::Abandoned(new_group)
        })
        .await
}

/// Returns the version that a new group needs to receive the keys of `shard`.
fn sent_version(shard: &dyn AnyShard, is_on_disk: bool) -> u32 {
    if is_on_disk {
        shard.program_version()
    } else {
        shard.version()
    }
}

/// Makes the old group serve all keys of `partition` again. Fails if `new_group` has opened.
async fn abandon(
    router: &Router,
    partition: &MapEntry,
    new_group: GroupId,
    cause: &Error,
) -> Result<(), Error> {
    if router
        .send_step(new_group, &ShardStep::Decline(new_group))
        .await?
        != Progress::Abandoned
    {
        return Err(Error::unavailable(format!(
            "group {new_group} has opened meanwhile"
        )));
    }
    let unseal = ShardStep::Unseal {
        to: new_group,
        span: partition.span.clone(),
    };
    take_step(&router.context, partition.group, unseal).await?;
    tracing::warn!(
        "the split of group {} is abandoned: {cause}",
        partition.group
    );
    Ok(())
}

/// Opens the bootstrapped group `to` with the keys `span` of a local replica whose state no longer
/// changes. Does nothing if `to` is open.
pub(crate) async fn copy_to(
    router: &Router,
    source: &ShardHandle,
    span: &Span,
    to: GroupId,
) -> Result<(), Error> {
    Ok(Transfer {
        router,
        replica: source,
        source: Source::Survivor,
        span,
        new_group: to,
    }
    .run()
    .await?)
}

/// The reason why the new group has not opened.
enum TransferError {
    /// A later attempt may succeed.
    Interrupted(Error),
    /// Every attempt fails, until the keys change, or the operator frees disk space or upgrades a
    /// host.
    Impossible(Error),
}

impl From<Error> for TransferError {
    fn from(error: Error) -> Self {
        Self::Interrupted(error)
    }
}

impl From<quorate_consensus_api::Error> for TransferError {
    fn from(error: quorate_consensus_api::Error) -> Self {
        Self::Interrupted(error.into())
    }
}

impl From<TransferError> for Error {
    fn from(
        (TransferError::Interrupted(error) | TransferError::Impossible(error)): TransferError,
    ) -> Self {
        error
    }
}

/// The transfer of the keys `span` from the local `replica` to `new_group`.
struct Transfer<'a> {
    router: &'a Router,
    replica: &'a ShardHandle,
    source: Source,
    span: &'a Span,
    new_group: GroupId,
}

/// A step with a chunk, and the response of a group that has accepted the chunk.
type Delivery = (ShardStep, Progress);

impl Transfer<'_> {
    /// Runs the transfer if the hosts have `room` for it, and until a host has only its reserve
    /// left. A split that cannot be abandoned always runs, because its keys are unavailable.
    async fn run_within(&self, room: Result<(), Error>) -> Result<(), TransferError> {
        let context = &*self.router.context;
        if context.disk.is_none() || !context.latest.has_lineages() {
            return self.run().await;
        }
        room.map_err(TransferError::Impossible)?;
        let exhausted = room::until_exhausted(self.router, self.new_group);
        match select(pin!(self.run()), pin!(exhausted)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right((cause, _)) => Err(TransferError::Impossible(cause)),
        }
    }

    /// Sends the responses and the inheritance, and then the keys. Returns `Ok` only once the new
    /// group has opened.
    async fn run(&self) -> Result<(), TransferError> {
        let source = self.source;
        let span = self.span.clone();
        let chunk_bytes = self.chunk_bytes();
        let identity = self.replica.identity(&self.router.context);
        let (contents, inheritance, skipped, import) = self
            .replica
            .read_at(LOCAL, move |shard| {
                let contents = shard.contents(source, &span, chunk_bytes);
                (
                    contents,
                    shard.inheritance(source, identity),
                    shard.skipped_indexes(),
                    shard.splitting_import(),
                )
            })
            .await?;
        let Contents {
            mut version,
            responses,
            snapshot,
        } = contents.map_err(|failure| self.unreadable(&failure))?;
        let inheritance = inheritance.map_err(|failure| self.unreadable(&failure))?;
        if snapshot.is_none() {
            let program = self.replica.upgrade().own.machine;
            let source = self.replica.group();
            version = upgrade::pin(&self.router.context, source, self.new_group, program).await?;
        }
        // This host's map log may lack the agreement that the old group has already used.
        if skipped > 0 || !inheritance.is_empty() || self.router.context.latest.can_skip_indexes() {
            let issued = Index(self.replica.status().last.0.saturating_add(skipped));
            self.router
                .send_step(self.new_group, &ShardStep::SkipIndexes(issued))
                .await?;
        }
        if let Some(id) = import {
            let fence = ShardStep::Import {
                id,
                span: self.span.clone(),
                step: ImportStep::AllowSplits,
            };
            self.router.send_step(self.new_group, &fence).await?;
        }
        if let Some(responses) = responses {
            let chunks = divide(&responses, chunk_bytes);
            let manifest = Manifest::of(self.span.clone(), 0, &chunks);
            let deliveries = with_offsets(chunks).map(|Chunk { offset, bytes, end }| {
                Ok((
                    ShardStep::TakeResponses {
                        manifest: manifest.clone(),
                        offset,
                        bytes,
                    },
                    Progress::Wants(end),
                ))
            });
            self.deliver(stream::iter(deliveries).boxed()).await?;
        }
        let parts = inheritance.into_parts(
            chunk_bytes,
            chunk_capacity(self.replica.command_bytes_max()),
        );
        let deliveries = parts.map(|part| Ok((ShardStep::Inherit(part), Progress::Wants(0))));
        self.deliver(stream::iter(deliveries).boxed()).await?;
        let mut progress = match snapshot {
            Some(snapshot) => {
                let chunks = self
                    .replica
                    .run_blocking(|| snapshot.run())
                    .await?
                    .map_err(|failure| self.unreadable(&failure))?;
                self.send_snapshot(version, chunks).await?
            }
            None => self.send_pages(version).await?,
        };
        if progress == Some(Progress::Received) {
            progress = self.bound_origins().await?;
        }
        if progress == Some(Progress::Done) {
            return Ok(());
        }
        Err(Error::unavailable(format!("group {} has not opened", self.new_group)).into())
    }

    /// Opens the new group, which has all keys, unless their pages have lacked events.
    async fn bound_origins(&self) -> Result<Option<Progress>, TransferError> {
        let Self {
            router,
            replica,
            new_group,
            ..
        } = *self;
        let map = router.context.latest.get();
        let Some(received) = origins::received(router, &map, new_group).await? else {
            return Ok(None);
        };
        // A recovery cannot be abandoned, and a state in memory was checked at the seal.
        let mut is_checked =
            matches!(self.source, Source::SealedFor(_)) && router.context.disk.is_some();
        is_checked &= !mutated("reconciler/pages-trusted");
        if is_checked
            && let Some(loss) = origins::find_loss(router, replica, self.span, &received).await?
        {
            return Err(TransferError::Impossible(loss));
        }
        Ok(Some(origins::bound(router, new_group, received).await?))
    }

    /// Sends a state in memory. Returns the response of a new group that has all keys.
    async fn send_snapshot(
        &self,
        version: u32,
        chunks: Vec<Bytes>,
    ) -> Result<Option<Progress>, TransferError> {
        let manifest = Manifest::of(self.span.clone(), version, &chunks);
        let step = |offset, bytes| ShardStep::Take {
            manifest: manifest.clone(),
            offset,
            bytes,
        };
        // The response to an empty chunk gives the offset that an earlier attempt has reached.
        let probe = step(0, Bytes::new());
        let reached = match self.router.send_step(self.new_group, &probe).await? {
            Progress::Wants(reached) => reached,
            other => return Ok(Some(other)),
        };
        if mutated("reconciler/released-too-early") {
            return Ok(Some(Progress::Done));
        }
        let deliveries = with_offsets(chunks)
            .filter(|chunk| chunk.end > reached)
            .map(|Chunk { offset, bytes, end }| {
                // The earlier attempt may have had another chunk size.
                let skipped = reached.saturating_sub(offset);
                Ok((
                    step(offset + skipped, bytes.slice(skipped as usize..)),
                    Progress::Wants(end),
                ))
            });
        self.deliver(stream::iter(deliveries).boxed()).await
    }

    /// Sends a state on disk in `version`. Returns the response of a new group that has all keys.
    async fn send_pages(&self, version: u32) -> Result<Option<Progress>, TransferError> {
        let KeyRange { start, end } = self.span.bounds();
        // The response to a page without keys gives the key that an earlier attempt has reached.
        let manifest = Manifest::of(self.span.clone(), version, &[]);
        let next = Some(start.clone());
        let probe = ShardStep::TakePage {
            start,
            next,
            manifest,
            offset: 0,
            bytes: Bytes::new(),
        };
        let probed = self.router.send_step(self.new_group, &probe).await;
        let probed = probed.map_err(|error| match error {
            Error::Refused { .. } => TransferError::Impossible(error),
            error => TransferError::Interrupted(error),
        });
        let reached = match probed? {
            Progress::WantsPage(reached, _) => reached,
            Progress::Abandoned => {
                let cause = format!(
                    "group {} has declined the keys {}",
                    self.new_group, self.span
                );
                return Err(TransferError::Impossible(Error::unavailable(cause)));
            }
            other => return Ok(Some(other)),
        };
        let pages = stream::try_unfold(Some(reached), |start| {
            let range = start.map(|start| KeyRange {
                start,
                end: end.clone(),
            });
            async move {
                let Some(range) = range else {
                    return Ok::<_, TransferError>(None);
                };
                let (deliveries, next) = self.read_page(range, version).await?;
                Ok(Some((stream::iter(deliveries.into_iter().map(Ok)), next)))
            }
        });
        self.deliver(pages.try_flatten().boxed()).await
    }

    /// Returns the deliveries of the first page of `range` in `version`, and the first key of the
    /// next page.
    async fn read_page(
        &self,
        range: KeyRange,
        version: u32,
    ) -> Result<(Vec<Delivery>, Option<Key>), TransferError> {
        let source = self.source;
        let chunk_bytes = self.chunk_bytes();
        let KeyRange { mut start, end } = range.clone();
        let read = move |shard: &dyn AnyShard| shard.page(source, range, chunk_bytes);
        let page = self.replica.read_at(LOCAL, read).await?;
        let page = page.map_err(|error| match error {
            PageError::Unreadable(failure) => TransferError::Interrupted(self.unreadable(&failure)),
            PageError::Unencodable(failure) => TransferError::Impossible(self.unreadable(&failure)),
        })?;
        let rest = page.as_ref().and_then(|page| page.next.clone());
        let pages = match page {
            Some(page) if page.version < version => {
                let range = KeyRange {
                    start: start.clone(),
                    end: rest.clone().or(end),
                };
                self.migrate(page, range, version).await?
            }
            page => Vec::from_iter(page),
        };
        if let Some(page) = pages.iter().find(|page| page.version > version) {
            // A finalization needs all hosts, which a recovery does not have.
            let remedy = match source {
                Source::SealedFor(_) => "finalize the upgrade first",
                Source::Survivor => "roll the surviving hosts back first",
            };
            return Err(TransferError::Impossible(Error::refused(format!(
                "the keys {} need version {} of the state machine, which is not finalized; {remedy}",
                self.span, page.version
            ))));
        }
        self.check_not_newer_than(version).await?;
        // An empty page skips a range without keys. As the last page, it opens the new group.
        if pages.is_empty() {
            return Ok((
                self.deliveries_of(&start, rest.as_ref(), &Bytes::new(), version),
                rest,
            ));
        }
        let mut deliveries = Vec::new();
        for page in pages {
            let next = page.next.or_else(|| rest.clone());
            let version = page.version.max(version);
            deliveries.extend(self.deliveries_of(&start, next.as_ref(), &page.command, version));
            start = next.unwrap_or_default();
        }
        Ok((deliveries, rest))
    }

    /// Returns the pages in `version` that replace an older `page` with the keys of `range`.
    async fn migrate(
        &self,
        page: EncodedPage,
        range: KeyRange,
        version: u32,
    ) -> Result<Vec<EncodedPage>, TransferError> {
        let migration = Migration {
            page: page.command,
            range,
            from: page.version,
            to: version,
            time_ms: self.router.context.clock.wall().0,
        };
        let chunk_bytes = self.chunk_bytes();
        let prepare = move |shard: &dyn AnyShard| shard.migrate(migration, chunk_bytes);
        let work = self.replica.read_at(LOCAL, prepare).await?;
        let pages = self.replica.run_blocking(|| work.run()).await?;
        pages.map_err(|failure| TransferError::Impossible(self.unreadable(&failure)))
    }

    /// Fails if the new group has agreed on a later version than `version`, or may do so during a
    /// split. That is possible only if this host is no member of that group.
    async fn check_not_newer_than(&self, version: u32) -> Result<(), TransferError> {
        let context = &*self.router.context;
        let map = context.latest.get();
        let placement = map.placement(self.new_group);
        // Only a member can keep the new group at `version` if the upgrade is finalized meanwhile.
        if matches!(self.source, Source::SealedFor(_))
            && version < self.replica.upgrade().own.machine
            && !placement.is_some_and(|placement| placement.is_settled_on(context.id))
        {
            return Err(TransferError::Impossible(Error::refused(format!(
                "host {} has left group {} during an upgrade; split again",
                context.id, self.new_group
            ))));
        }
        if placement.is_some_and(|placement| placement.has_replica_on(context.id)) {
            return Ok(());
        }
        let later = ShardStep::Require(version.saturating_add(1));
        match self.router.send_step(self.new_group, &later).await {
            Err(Error::Refused { .. }) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => Err(TransferError::Impossible(Error::refused(format!(
                "group {} has a later version of the state machine than host {} runs; upgrade that host",
                self.new_group, context.id
            )))),
        }
    }

    /// Returns the deliveries of the page with the keys from `start` up to `next`. A page has
    /// several chunks only if the state of a key does not fit into a command.
    fn deliveries_of(
        &self,
        start: &Key,
        next: Option<&Key>,
        command: &Bytes,
        version: u32,
    ) -> Vec<Delivery> {
        let key_bytes = start.0.len() + next.map_or(0, |next| next.0.len());
        let chunks = divide(
            command,
            chunk_capacity(self.replica.command_bytes_max()).saturating_sub(key_bytes),
        );
        let manifest = Manifest::of(self.span.clone(), version, &chunks);
        let deliveries = with_offsets(chunks).map(|Chunk { offset, bytes, end }| {
            let manifest = manifest.clone();
            let accepted = Progress::WantsPage(start.clone(), end);
            (
                ShardStep::TakePage {
                    start: start.clone(),
                    next: next.cloned(),
                    manifest,
                    offset,
                    bytes,
                },
                accepted,
            )
        });
        deliveries.collect()
    }

    /// Sends the steps in order, with up to `inflight_pieces_max` steps in flight. Returns the
    /// response of a new group that has all keys. Fails if a chunk was lost or reordered; the next
    /// attempt continues at that chunk.
    async fn deliver(
        &self,
        deliveries: BoxStream<'_, Result<Delivery, TransferError>>,
    ) -> Result<Option<Progress>, TransferError> {
        let context = &*self.router.context;
        let send = |(step, accepted): Delivery| async move {
            Ok::<_, TransferError>((
                self.router.send_step(self.new_group, &step).await?,
                accepted,
            ))
        };
        let mut responses = deliveries
            .map_ok(send)
            .try_buffered(context.config.inflight_pieces_max)
            .boxed();
        while let Some(response) = responses.try_next().await? {
            match response {
                (last @ (Progress::Done | Progress::Received), _) => return Ok(Some(last)),
                _ if matches!(self.source, Source::SealedFor(_))
                    && !context.leads(self.replica.group()) =>
                {
                    return Err(Error::unavailable("another host leads the group now").into());
                }
                (Progress::Wants(offset), Progress::Wants(end)) if offset >= end => {}
                (Progress::WantsPage(key, offset), Progress::WantsPage(start, end))
                    if (&key, offset) >= (&start, end) => {}
                _ => {
                    return Err(Error::unavailable(format!(
                        "group {} has missed a chunk",
                        self.new_group
                    ))
                    .into());
                }
            }
        }
        Ok(None)
    }

    fn unreadable(&self, failure: &Failure) -> Error {
        Error::unavailable(format!(
            "the keys {} cannot be read for group {}: {failure}",
            self.span, self.new_group
        ))
    }

    fn chunk_bytes(&self) -> usize {
        self.router
            .context
            .config
            .piece_bytes_max
            .min(chunk_capacity(self.replica.command_bytes_max()))
    }
}

/// A part of a byte string, with its position in that string.
struct Chunk {
    offset: u64,
    bytes: Bytes,
    /// The offset of the next chunk.
    end: u64,
}

/// Returns each chunk with the offsets of its start and its end. The iterator drops each chunk that
/// it has returned.
fn with_offsets(chunks: Vec<Bytes>) -> impl Iterator<Item = Chunk> + Send {
    chunks.into_iter().scan(0, |end, bytes| {
        let offset = *end;
        *end += bytes.len() as u64;
        Some(Chunk {
            offset,
            bytes,
            end: *end,
        })
    })
}
