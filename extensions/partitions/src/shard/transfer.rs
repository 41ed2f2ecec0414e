//! [`Step`]: the commands by which a group receives its keys, or transfers some to another group. Each command may arrive twice, late,
//! and from several hosts concurrently.
//!
//! A *sealed half* is the state of the keys from a split key on, which the old group has stopped serving and keeps for the new group.

use bytes::{Buf, Bytes};
use consensus_api::{Failure, GroupId, Snapshot};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::span::Span;

/// An internal command of a shard. Add new variants at the end: logs store the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// A no-op barrier. Once it is committed, so are all earlier entries.
    Mark,
    /// Makes an initial partition serve its span, with an empty state.
    Open(Span),
    /// Stops serving the keys at or above `at`, and keeps their state for the group `to`.
    Seal { at: Key, to: GroupId },
    /// Delivers a chunk of a sealed half to its new group. The group starts to serve with the last chunk.
    Take {
        #[serde(rename = "parcel")]
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    },
    /// Drops the sealed half, because the named group has received it.
    Release(GroupId),
    /// A no-op that is rejected until the members have agreed on this version of the user's state machine.
    Require(u32),
}

impl Step {
    pub(super) const fn version_needed(&self) -> u32 {
        match self {
            Self::Take { manifest, .. } => manifest.version,
            Self::Require(version) => *version,
            _ => 0,
        }
    }
}

/// The identity of one encoding of a sealed half. Replicas may encode the same state differently, and their chunks must not be mixed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Parcel")]
pub(crate) struct Manifest {
    span: Span,
    /// The version of the user's state machine that determines the format of the bytes.
    version: u32,
    len: u64,
    checksum: u32,
}

impl Manifest {
    pub(crate) fn of(span: Span, version: u32, bytes: &[u8]) -> Self {
        Self { span, version, len: bytes.len() as u64, checksum: crc32c::crc32c(bytes) }
    }
}

/// The response to a [`Step`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// The step is complete. In response to `Seal`: the half was also released.
    Done,
    /// The half is sealed, and awaits its transfer.
    Sealed,
    /// The next chunk must start at this offset.
    Wants(u64),
    Refused(String),
}

/// The chunks of a sealed half that the new group has received so far.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Incoming {
    #[serde(rename = "parcel")]
    manifest: Manifest,
    #[serde(rename = "pieces")]
    chunks: Vec<Bytes>,
    len: u64,
}

impl<S: Partition> Shard<S> {
    pub(super) fn step(&mut self, step: Step) -> Result<Progress, Failure> {
        match step {
            Step::Mark | Step::Require(_) => {}
            Step::Open(span) => _ = self.span.get_or_insert(span),
            Step::Seal { at, to } => return Ok(self.seal(&at, to)),
            Step::Take { manifest, offset, bytes } => return self.receive_chunk(manifest, offset, bytes),
            Step::Release(group) => _ = self.outgoing.take_if(|(to, _)| *to == group),
        }
        Ok(Progress::Done)
    }

    fn seal(&mut self, at: &Key, to: GroupId) -> Progress {
        let Some(span) = &self.span else { return Progress::Refused("the group has not opened".to_owned()) };
        match (span.cut(at), &self.outgoing) {
            (_, Some((group, _))) if *group == to => Progress::Sealed,
            // A range only shrinks, so this split is already complete.
            (None, _) => Progress::Done,
            (Some(_), Some((group, _))) => {
                Progress::Refused(format!("an earlier split still waits for group {group}"))
            }
            (Some((lower, _)), None) => {
                self.outgoing = Some((to, self.state.split_off(at.as_ref())));
                if mutated("shard/sealed-keys-served") {
                    return Progress::Sealed;
                }
                self.span = Some(lower);
                Progress::Sealed
            }
        }
    }

    /// Returns the format version and the snapshot of the half that is sealed for `group`.
    pub(crate) fn sealed_for(&self, group: GroupId) -> Result<Option<(u32, Bytes)>, Failure> {
        let Some((_, half)) = self.outgoing.as_ref().filter(|(to, _)| *to == group) else { return Ok(None) };
        let mut bytes = Vec::new();
        half.snapshot_at(self.version).write_to(&mut bytes)?;
        Ok(Some((self.version, bytes.into())))
    }

    fn receive_chunk(&mut self, manifest: Manifest, offset: u64, bytes: Bytes) -> Result<Progress, Failure> {
        if self.span.is_some() {
            return Ok(Progress::Done);
        }
        let incoming = match &mut self.incoming {
            Some(incoming) if incoming.manifest == manifest => incoming,
            _ if offset > 0 => return Ok(Progress::Wants(0)),
            other => other.insert(Incoming { manifest, chunks: Vec::new(), len: 0 }),
        };
        if offset == incoming.len {
            incoming.len += bytes.len() as u64;
            incoming.chunks.push(bytes);
        }
        let received_bytes = incoming.len;
        let complete = self.incoming.take_if(|incoming| received_bytes >= incoming.manifest.len);
        complete.map_or(Ok(Progress::Wants(received_bytes)), |complete| self.open_with(complete))
    }

    /// Restores the state from a complete half. A failed restore stops this replica: it may succeed on another replica, so an error
    /// response would let the replicas diverge.
    fn open_with(&mut self, Incoming { manifest, chunks, .. }: Incoming) -> Result<Progress, Failure> {
        let bytes = chunks.concat();
        drop(chunks);
        if Manifest::of(manifest.span.clone(), manifest.version, &bytes) != manifest {
            return Ok(Progress::Refused(
                "the chunks of the split's upper half do not match its checksum".to_owned(),
            ));
        }
        let mut state = (self.factory)();
        let restore_error =
            |failure| Failure(format!("the keys {} of a split cannot be restored: {failure}", manifest.span));
        state.restore_at(manifest.version, &mut bytes.reader()).map_err(restore_error)?;
        state.version_agreed(self.version);
        (self.state, self.span) = (state, Some(manifest.span));
        Ok(Progress::Done)
    }
}
