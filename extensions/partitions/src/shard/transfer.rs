//! [`ShardStep`]: the commands by which a group receives its keys, or transfers some to another
//! group. Each command may arrive twice, late, and from several hosts concurrently.

use bytes::Bytes;
use quorate_consensus_api::{GroupId, Index};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::map::Map;
use crate::shard::events::Numbers;
use crate::shard::import::{ImportStage, ImportStep};
use crate::shard::inheritance::Inherited;
use crate::span::Span;

/// Bytes reserved in a command for the metadata of a chunk: two keys and some integers.
const CHUNK_OVERHEAD_BYTES: usize = 2 * Map::CUT_BYTES_MAX + 256;

/// Returns the maximum size in bytes of a chunk in a command of `command_bytes_max` bytes.
pub(crate) fn chunk_capacity(command_bytes_max: usize) -> usize {
    command_bytes_max
        .saturating_sub(CHUNK_OVERHEAD_BYTES)
        .max(1)
}

/// An internal command of a shard. Add new variants at the end: logs store the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Step")]
pub(crate) enum ShardStep {
    /// A no-op barrier. Once it is committed, so are all earlier entries.
    Mark,
    /// Makes an initial partition serve its span, with an empty state.
    Open(Span),
    /// Stops serving the keys at or above `at`, and keeps their state for the group `to`.
    Seal { at: Key, to: GroupId },
    /// Delivers a chunk of a sealed half in memory to its new group. The group starts to serve with
    /// the last chunk.
    Take {
        #[serde(rename = "parcel")]
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    },
    /// Drops the sealed half, because the named group has received it.
    Release(GroupId),
    /// A no-op that is rejected until the members have agreed on this version of the user's state
    /// machine.
    Require(u32),
    /// Delivers a chunk of the old group's responses to the new group. The sender completes this
    /// transfer before it sends any keys.
    TakeResponses {
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    },
    /// Delivers a chunk of the page with the keys from `start` up to `next` to a new group on disk.
    /// A page without keys has no bytes. The group starts to serve with the page that has no
    /// `next`.
    TakePage {
        start: Key,
        next: Option<Key>,
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    },
    /// A step of the import `id` into the partition with the keys `span`.
    Import {
        id: u64,
        span: Span,
        step: ImportStep,
    },
    /// Keeps the new group on disk with this ID from ever opening, unless it is open. This step and
    /// the next need version 2 of the map.
    Decline(GroupId),
    /// Serves all keys of `span` again, because the group `to` has declined the sealed half.
    Unseal { to: GroupId, span: Span },
    /// Raises the index of the `ApplyContext` to the log time in microseconds, and at least to the
    /// given index, unless the shard serves. No group applies an entry in each microsecond, so the
    /// keys that the shard receives never see an index again, even one of a lost write. Needs
    /// version 3 of the map.
    SkipIndexes(Index),
    /// Delivers a part of the old group's records to the new group. The sender completes this
    /// transfer before it sends any keys. This step and the next need version 3 of the map.
    Inherit(Inherited),
    /// Tells a group the numbers of the events that it has received. The new group of a split then
    /// starts to serve.
    BoundOrigins(Numbers),
    /// Lets a later `Seal` check and record what it does to the outbox. Needs version 3 of the map.
    TrackEvents,
}

impl ShardStep {
    pub(super) const fn version_needed(&self) -> u32 {
        match self {
            Self::Take { manifest, .. } | Self::TakePage { manifest, .. } => manifest.version,
            Self::Require(version) => *version,
            Self::Import { step, .. } => step.version_needed(),
            _ => 0,
        }
    }
}

/// The identity of a byte string that is sent in chunks. Replicas may encode the same state
/// differently, and their chunks must not be mixed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Parcel")]
pub(crate) struct Manifest {
    /// The keys of the new group.
    pub(super) span: Span,
    /// The version of the user's state machine that determines the format of the bytes.
    pub(super) version: u32,
    len: u64,
    checksum: u32,
}

impl Manifest {
    pub(crate) fn of(span: Span, version: u32, chunks: &[Bytes]) -> Self {
        let len = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        let checksum = chunks
            .iter()
            .fold(0, |checksum, chunk| crc32c::crc32c_append(checksum, chunk));
        Self {
            span,
            version,
            len,
            checksum,
        }
    }
}

/// The response to a [`ShardStep`]. Add new variants at the end: hosts exchange the variant
/// indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// The step is complete. In response to `Seal`: the half was also released. In response to a
    /// chunk: the group has opened.
    Done,
    /// The half is sealed, and awaits its transfer.
    Sealed,
    /// The next chunk must start at this offset.
    Wants(u64),
    /// The step is rejected, for this reason.
    Refused(String),
    /// The next chunk must start at this offset of the page that begins with this key.
    WantsPage(Key, u64),
    /// The shard has applied no command since the entry with this index.
    Watching(Index),
    /// The stage that the import has reached.
    Import(ImportStage),
    /// The split is abandoned: its new group never opens.
    Abandoned,
    /// The new group has all its keys, and needs [`ShardStep::BoundOrigins`] to open.
    Received,
    /// The response to an acknowledgement of events, with the index of its `ApplyContext`.
    Acknowledged(Index),
}

/// The chunks of a byte string that a new group has received so far.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Incoming {
    #[serde(rename = "parcel")]
    pub(super) manifest: Manifest,
    #[serde(rename = "pieces")]
    pub(super) chunks: Vec<Bytes>,
    pub(super) len: u64,
}

/// The result of adding a chunk to an [`Incoming`].
pub(super) enum Received {
    /// The next chunk must start at this offset.
    Part(u64),
    /// The byte string is complete, and matches its manifest.
    Whole(Incoming),
    /// The byte string does not match its manifest, and was dropped.
    Damaged,
}

impl Incoming {
    /// Adds a chunk to `slot`, if it is the next chunk. The first chunk of another byte string
    /// replaces the content of `slot`.
    pub(super) fn receive(
        slot: &mut Option<Self>,
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    ) -> Received {
        let incoming = match slot {
            Some(incoming) if incoming.manifest == manifest => incoming,
            _ if offset > 0 => return Received::Part(0),
            _ => slot.insert(Self {
                manifest,
                chunks: Vec::new(),
                len: 0,
            }),
        };
        if offset == incoming.len {
            incoming.len += bytes.len() as u64;
            incoming.chunks.push(bytes);
        }
        let len = incoming.len;
        match slot.take_if(|incoming| len >= incoming.manifest.len) {
            None => Received::Part(len),
            Some(whole) if whole.is_intact() => Received::Whole(whole),
            Some(_) => Received::Damaged,
        }
    }

    fn is_intact(&self) -> bool {
        Manifest::of(
            self.manifest.span.clone(),
            self.manifest.version,
            &self.chunks,
        ) == self.manifest
    }
}
