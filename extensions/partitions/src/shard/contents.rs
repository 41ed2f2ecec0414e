//! Reads of a shard's whole state or sealed half, for splits, exports and imports.
//!
//! A read of a state in memory delays the commands, so it only takes a snapshot, and returns the
//! slow part as a [`Deferred`].

use bytes::Bytes;
use quorate_consensus_api::{ClusterId, Failure, GroupId, LogTime, Snapshot, Time};
use quorate_node::internal::Keys;

use crate::chunks::{ChunkReader, chunks_of};
use crate::image::{Image, Spool};
use crate::impediment::Impediment;
use crate::key::{Key, KeyRange};
use crate::partition::Partition;
use crate::shard::backend::{EncodedPage, Migration, PageError};
use crate::shard::events::{Copied, Numbers, numbers_of};
use crate::shard::import::Import;
use crate::shard::inheritance::Inheritance;
use crate::shard::metadata::Metadata;
use crate::shard::responses::Responses;
use crate::shard::size::{self, Size};
use crate::shard::{Shard, Storage};
use crate::span::Span;

/// The reason why a state in memory with pending events cannot be divided.
pub(crate) const OUTBOX_NOT_CLONED: &str = "`split_off` has changed the pending events; let it keep the `OutboxQueue`, and give the upper half a clone";

/// Blocking work that no longer needs the shard.
pub(crate) struct Deferred<T>(Box<dyn FnOnce() -> Result<T, Failure> + Send>);

impl<T> Deferred<T> {
    pub(super) fn of(work: impl FnOnce() -> Result<T, Failure> + Send + 'static) -> Self {
        Self(Box::new(work))
    }

    pub(crate) fn run(self) -> Result<T, Failure> {
        self.0()
    }
}

/// The part of a shard that is copied to a new group.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    /// The half that is sealed for this group.
    SealedFor(GroupId),
    /// Some served or sealed keys of a replica whose group has lost its quorum, so that its state
    /// no longer changes.
    Survivor,
}

/// The state that is sent to a new group.
pub(crate) struct Contents {
    /// The version of the user's state machine that the group has agreed on.
    pub(crate) version: u32,
    /// The encoded responses, unless the shard has never had an exactly-once command.
    pub(crate) responses: Option<Bytes>,
    /// The snapshot of a state in memory, in chunks. A state on disk is read with
    /// [`AnyShard::page`].
    pub(crate) snapshot: Option<Deferred<Vec<Bytes>>>,
}

/// What a host knows about a shard's group, and the shard does not.
#[derive(Clone, Copy)]
pub(crate) struct GroupIdentity {
    pub(crate) id: Option<ClusterId>,
    /// Whether the host's map says that all hosts know the steps that pass records to a new group.
    pub(crate) can_inherit: bool,
}

/// The state of a shard at one position of its log, for a backup.
pub(crate) struct Exportable {
    /// The work that writes the image.
    pub(crate) image: Deferred<(Image, Spool)>,
    pub(crate) inheritance: Inheritance,
}

impl Metadata {
    /// Returns the new group of the sealed half, and a range that contains the half.
    fn sealed_to(&self) -> Option<(GroupId, Span)> {
        let group = self.outgoing?;
        let split_key = self.span.as_ref()?.bounds().end?;
        Some((group, Span::Range(KeyRange::starting_at(split_key))))
    }

    /// Returns true if the keys `span` of `source` are in the sealed half, and false if they are
    /// served. Fails if the shard lacks them.
    fn is_sealed(&self, source: Source, span: &Span) -> Result<bool, Failure> {
        match source {
            Source::SealedFor(group) if self.outgoing == Some(group) => Ok(true),
            Source::SealedFor(_) => Err(Failure(
                "another host has released the upper half".to_owned(),
            )),
            Source::Survivor if self.served().is_some_and(|served| served.covers(span)) => {
                Ok(false)
            }
            Source::Survivor
                if self
                    .sealed_to()
                    .is_some_and(|(_, sealed)| sealed.covers(span)) =>
            {
                Ok(true)
            }
            Source::Survivor => Err(Failure("the replica does not have these keys".to_owned())),
        }
    }
}

/// The reads of a [`Shard`] that do not name the user's types.
pub(crate) trait AnyShard {
    /// Returns the keys of the shard, or `None` until it opens.
    fn span(&self) -> Option<&Span>;

    /// Returns the version of the user's state machine that the members have agreed on.
    fn version(&self) -> u32;

    /// Returns the version of the user's state machine that this host runs.
    fn program_version(&self) -> u32;

    /// Returns the number that the shard adds to the index of each `ApplyContext`.
    fn skipped_indexes(&self) -> u64;

    /// Returns the ID of the import that has fenced the shard, if that import lets the shard split.
    fn splitting_import(&self) -> Option<u64>;

    /// Returns [`Partition::stuck_locks`].
    fn stuck_locks(&self, now: LogTime) -> u64;

    /// Returns the reasons why the shard refuses requests at `now`.
    fn impediments(&self, now: LogTime) -> Vec<Impediment>;

    /// Returns the size of the state, or the work that measures it.
    fn size(&self, now: Time) -> Size;

    /// Returns a key near the middle of the served range, if the range can be split.
    fn split_key(&self) -> Result<Option<Key>, Failure>;

    /// Returns the new group of the sealed half, and the keys from the split key on. The half may
    /// end earlier.
    fn sealed_to(&self) -> Option<(GroupId, Span)>;

    /// Returns the state of the keys `span` in `source`.
    fn contents(
        &self,
        source: Source,
        span: &Span,
        chunk_bytes: usize,
    ) -> Result<Contents, Failure>;

    /// Returns the records for a new group that gets the keys of `source`.
    fn inheritance(&self, source: Source, of: GroupIdentity) -> Result<Inheritance, Failure>;

    /// Returns the numbers of all events in the state.
    fn pending_events(&self) -> Result<Numbers, Failure>;

    /// Returns the numbers of the received events, if the shard needs them before it serves.
    fn received_events(&self) -> Result<Option<Numbers>, Failure>;

    /// Returns the first page of `range` in `source`, or `None` if `range` has no key. The state
    /// must be on disk.
    fn page(
        &self,
        source: Source,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<Option<EncodedPage>, PageError>;

    /// Returns the work that converts a page to a later version. The state must be on disk.
    fn migrate(&self, migration: Migration, bytes_max: usize) -> Deferred<Vec<EncodedPage>>;

    /// Takes a consistent view of the served keys, and returns the work that writes their image.
    /// Returns `None` if the shard serves no keys.
    fn image(&self, chunk_bytes: usize, of: GroupIdentity) -> Result<Option<Exportable>, Failure>;

    /// Returns the work that checks whether the state of `span` is that of a new partition.
    fn is_empty(&self, span: &Span) -> Deferred<bool>;

    /// Returns the work that checks whether the received chunks of the import `id` can be restored
    /// as `image`. `Load` would stop all replicas otherwise, or accept pages of an older version.
    fn check_import(&self, id: u64, image: &Image) -> Deferred<()>;
}

impl<S: Partition> AnyShard for Shard<S> {
    fn span(&self) -> Option<&Span> {
        self.metadata.span.as_ref()
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn program_version(&self) -> u32 {
        self.state.machine_version()
    }

    fn skipped_indexes(&self) -> u64 {
        self.metadata.skipped_indexes
    }

    fn splitting_import(&self) -> Option<u64> {
        self.metadata.splitting_import()
    }

    fn stuck_locks(&self, now: LogTime) -> u64 {
        self.state.stuck_locks(now)
    }

    fn impediments(&self, now: LogTime) -> Vec<Impediment> {
        let restoring = self.metadata.is_fenced().then_some(Impediment::Restoring);
        restoring
            .into_iter()
            .chain(self.state.impediments(now))
            .collect()
    }

    fn size(&self, now: Time) -> Size {
        size::measure(self, now)
    }

    fn split_key(&self) -> Result<Option<Key>, Failure> {
        size::find_split_key(self)
    }

    fn sealed_to(&self) -> Option<(GroupId, Span)> {
        self.metadata.sealed_to()
    }

    fn contents(
        &self,
        source: Source,
        span: &Span,
        chunk_bytes: usize,
    ) -> Result<Contents, Failure> {
        let version = self.version;
        let encoded = |responses: &Responses| {
            (!responses.times().is_unused()).then(|| responses.encode().into())
        };
        let memory = match &self.storage {
            Storage::Memory(memory) => memory,
            Storage::Disk(view) => {
                return view.between_commits(|own, _| {
                    // Only the error matters: a database keeps sealed keys in place.
                    own.metadata.is_sealed(source, span)?;
                    Ok(Contents {
                        version: own.version,
                        responses: encoded(&own.responses),
                        snapshot: None,
                    })
                });
            }
        };
        let is_sealed = self.metadata.is_sealed(source, span)?;
        let state = match &memory.half {
            Some(half) if is_sealed => half,
            _ => &self.state,
        };
        let snapshot = state.snapshot_at(version);
        // A survivor may have more keys than `span`, which the new group must not receive.
        let trimming =
            matches!(source, Source::Survivor).then(|| (memory.empty.clone(), span.bounds()));
        let encode = move || {
            let chunks = chunks_of(snapshot, chunk_bytes)?;
            let Some((empty, range)) = trimming.filter(|(_, range)| *range != KeyRange::all())
            else {
                return Ok(chunks);
            };
            Ok(chunks_of(
                trimmed(empty(), version, chunks, &range)?.snapshot_at(version),
                chunk_bytes,
            )?)
        };
        Ok(Contents {
            version,
            responses: encoded(&memory.responses),
            snapshot: Some(Deferred::of(encode)),
        })
    }

    fn inheritance(&self, source: Source, of: GroupIdentity) -> Result<Inheritance, Failure> {
        let memory = match &self.storage {
            Storage::Memory(memory) => memory,
            Storage::Disk(view) => {
                return view.between_commits(|own, _| {
                    Ok(inheritance_of::<S>(&own.metadata, &own.keys, of))
                });
            }
        };
        let mut inheritance = inheritance_of::<S>(&self.metadata, &memory.keys, of);
        // A survivor may have missed a split, which has copied its events to other groups.
        if let (Source::Survivor, Some(Span::Range(keys)), Some(_)) =
            (source, &self.metadata.span, &inheritance.origins)
            && let Some(pending) = numbers_of(&self.state)?
        {
            let (last, keys) = (*pending.end(), keys.clone());
            inheritance.copied.push(Copied { last, keys });
        }
        Ok(inheritance)
    }

    fn pending_events(&self) -> Result<Numbers, Failure> {
        numbers_of(&self.state)
    }

    fn received_events(&self) -> Result<Option<Numbers>, Failure> {
        self.unbounded_numbers()
    }

    fn page(
        &self,
        source: Source,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<Option<EncodedPage>, PageError> {
        let Storage::Disk(view) = &self.storage else {
            return Err(in_memory().into());
        };
        if let Source::SealedFor(_) = source {
            self.metadata
                .is_sealed(source, &Span::Range(range.clone()))?;
        }
        let page = view.disk().page(&self.state, &range, bytes_max)?;
        if view.is_current() {
            Ok(page.map(|page| EncodedPage {
                version: page.version.max(self.version),
                ..page
            }))
        } else {
            Err(Failure("the keys have changed".to_owned()).into())
        }
    }

    fn migrate(&self, migration: Migration, bytes_max: usize) -> Deferred<Vec<EncodedPage>> {
        let Storage::Disk(view) = &self.storage else {
            return Deferred::of(|| Err(in_memory()));
        };
        let disk = view.shared_disk();
        Deferred::of(move || {
            let Migration { from, to, .. } = migration;
            disk.migrate(migration, bytes_max).map_err(|failure| {
                Failure(format!(
                    "a page cannot be migrated from version {from} to version {to}: {failure}"
                ))
            })
        })
    }

    fn image(&self, chunk_bytes: usize, of: GroupIdentity) -> Result<Option<Exportable>, Failure> {
        let view = match &self.storage {
            Storage::Disk(view) => view,
            Storage::Memory(memory) => {
                let Some(span) = self.metadata.served().cloned() else {
                    return Ok(None);
                };
                let version = self.version;
                let snapshot = self.state.snapshot_at(self.version);
                let image = Deferred::of(move || {
                    let spool = Spool::in_memory(chunks_of(snapshot, chunk_bytes)?);
                    Ok((spool.image(span, version), spool))
                });
                let inheritance =
                    inheritance_for_image(&self.state, &self.metadata, &memory.keys, of)?;
                return Ok(Some(Exportable { image, inheritance }));
            }
        };
        view.between_commits(|shard, user| {
            let Some(span) = shard.metadata.served().cloned() else {
                return Ok(None);
            };
            let version = shard.version;
            let export = user.export()?;
            let disk = view.shared_disk();
            let state = user.directory().to_owned();
            let image = Deferred::of(move || {
                let (spool, needed) =
                    disk.spool(&state, export, version, span.bounds(), chunk_bytes)?;
                Ok((spool.image(span, needed), spool))
            });
            let inheritance =
                inheritance_for_image(&user.view(), &shard.metadata, &shard.keys, of)?;
            Ok(Some(Exportable { image, inheritance }))
        })
    }

    fn is_empty(&self, span: &Span) -> Deferred<bool> {
        match &self.storage {
            Storage::Disk(view) => {
                let page = view.disk().page(&self.state, &span.bounds(), 1);
                Deferred::of(move || Ok(page?.is_none()))
            }
            Storage::Memory(memory) => {
                let mut empty = (memory.empty)();
                empty.version_agreed(self.version);
                let empty = empty.snapshot_at(self.version);
                let state = self.state.snapshot_at(self.version);
                Deferred::of(move || is_same_state(empty, state))
            }
        }
    }

    fn check_import(&self, id: u64, image: &Image) -> Deferred<()> {
        let after_splits = self.splitting_import().map(Import::receiving);
        let Some(Import::Receiving {
            id: receiving,
            tally,
            chunks,
        }) = after_splits.as_ref().or(self.metadata.import.as_ref())
        else {
            return Deferred::of(|| Ok(()));
        };
        let Storage::Memory(memory) = &self.storage else {
            // The version never falls, so no page was applied at a later version than the present.
            let checked = if tally.chunks == 0 || self.version <= image.version {
                Ok(())
            } else {
                Err(Failure(format!(
                    "its pages were not migrated from version {} to version {}; abort the restore, upgrade the client and all hosts, and restore again",
                    image.version, self.version
                )))
            };
            return Deferred::of(|| checked);
        };
        let is_complete = *receiving == id && *tally == image.tally();
        let mut state = (memory.empty)();
        let version = image.version;
        let chunks = chunks.clone();
        Deferred::of(move || {
            if !is_complete {
                return Err(Failure("chunks are missing or damaged".to_owned()));
            }
            state.restore_at(version, &mut ChunkReader::new(chunks))
        })
    }
}

fn inheritance_of<S: Partition>(
    metadata: &Metadata,
    keys: &Keys,
    of: GroupIdentity,
) -> Inheritance {
    let events = &metadata.events;
    let has_origins = S::OUTBOX.is_some() && (of.can_inherit || events.is_used());
    Inheritance {
        origins: has_origins.then(|| events.origins_with(of.id)),
        copied: events.copied().to_vec(),
        keys: keys.snapshot(),
    }
}

/// Returns the records for the image of `state`. An empty outbox needs none.
fn inheritance_for_image<S: Partition>(
    state: &S,
    metadata: &Metadata,
    keys: &Keys,
    of: GroupIdentity,
) -> Result<Inheritance, Failure> {
    let mut inheritance = inheritance_of::<S>(metadata, keys, of);
    if inheritance.origins.is_some() && numbers_of(state)?.is_none() {
        inheritance.origins = None;
        inheritance.copied.clear();
    }
    Ok(inheritance)
}

fn in_memory() -> Failure {
    Failure("the state is in memory".to_owned())
}

/// Restores a snapshot into the empty `state`, and drops the keys outside `range`.
fn trimmed<S: Partition>(
    mut state: S,
    version: u32,
    chunks: Vec<Bytes>,
    range: &KeyRange,
) -> Result<S, Failure> {
    state.restore_at(version, &mut ChunkReader::new(chunks))?;
    state.version_agreed(version);
    let pending = numbers_of(&state)?;
    if let Some(end) = &range.end {
        drop(state.split_off(end.as_ref()));
    }
    if !range.start.0.is_empty() {
        state = state.split_off(range.start.as_ref());
    }
    if numbers_of(&state)? != pending {
        return Err(Failure(OUTBOX_NOT_CLONED.to_owned()));
    }
    Ok(state)
}

/// Compares the canonical encodings, without buffering more than the encoding of `small`.
fn is_same_state<T: Snapshot>(small: T, other: T) -> Result<bool, Failure> {
    let mut expected = Vec::new();
    small.write_canonical(&mut expected)?;
    let mut actual = vec![0; expected.len()];
    let mut unwritten = &mut actual[..];
    let has_same_len = other.write_canonical(&mut unwritten).is_ok() && unwritten.is_empty();
    Ok(has_same_len && actual == expected)
}
