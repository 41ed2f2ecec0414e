//! [`Step`]: the commands by which a group gets its keys, or hands some over. Each may come twice, late, and from several hosts at once.

use bytes::{Buf, Bytes};
use consensus_api::{Failure, GroupId, Snapshot};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::span::Span;

/// New variants go at the end: the log holds their numbers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Changes nothing. Once it is committed, so is all before it.
    Mark,
    /// One of the first partitions begins to serve, empty.
    Open(Span),
    /// The keys from `at` on are no longer served here. Their state is kept for the group `to`.
    Seal { at: Key, to: GroupId },
    /// A piece of a sealed half, for its new group. With the last one that begins to serve.
    Take { parcel: Parcel, offset: u64, bytes: Bytes },
    /// This group has taken the half over, so it is dropped here.
    Release(GroupId),
    /// Changes nothing, and is refused until the members have agreed on this version of the user's state machine.
    Require(u32),
}

impl Step {
    pub(super) const fn version_needed(&self) -> u32 {
        match self {
            Self::Take { parcel, .. } => parcel.version,
            Self::Require(version) => *version,
            _ => 0,
        }
    }
}

/// Names the bytes of a sealed half. Two replicas may write the same state as different bytes, and their pieces must not mix.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Parcel {
    span: Span,
    /// The version of the user's state machine in whose format they are.
    version: u32,
    len: u64,
    checksum: u32,
}

impl Parcel {
    pub(crate) fn of(span: Span, version: u32, bytes: &[u8]) -> Self {
        Self { span, version, len: bytes.len() as u64, checksum: crc32c::crc32c(bytes) }
    }
}

/// The answer to a [`Step`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// Nothing is left to do. After `Seal`: the half was released, too.
    Done,
    /// The half waits to be taken over.
    Sealed,
    /// The next piece begins at this offset.
    Wants(u64),
    Refused(String),
}

/// The first pieces of a parcel.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Incoming {
    parcel: Parcel,
    pieces: Vec<Bytes>,
    len: u64,
}

impl<S: Partition> Shard<S> {
    pub(super) fn step(&mut self, step: Step) -> Result<Progress, Failure> {
        match step {
            Step::Mark | Step::Require(_) => {}
            Step::Open(span) => _ = self.span.get_or_insert(span),
            Step::Seal { at, to } => return Ok(self.seal(&at, to)),
            Step::Take { parcel, offset, bytes } => return self.take(parcel, offset, bytes),
            Step::Release(group) => _ = self.outgoing.take_if(|(to, _)| *to == group),
        }
        Ok(Progress::Done)
    }

    fn seal(&mut self, at: &Key, to: GroupId) -> Progress {
        let Some(span) = &self.span else { return Progress::Refused("the group has not opened".to_owned()) };
        match (span.cut(at), &self.outgoing) {
            (_, Some((group, _))) if *group == to => Progress::Sealed,
            // A range only shrinks, so this split is over.
            (None, _) => Progress::Done,
            (Some(_), Some((group, _))) => Progress::Refused(format!("a half waits for group {group}")),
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

    /// The snapshot of the half that waits for this group, and the version of its format.
    pub(crate) fn sealed_for(&self, group: GroupId) -> Result<Option<(u32, Bytes)>, Failure> {
        let Some((_, half)) = self.outgoing.as_ref().filter(|(to, _)| *to == group) else { return Ok(None) };
        let mut bytes = Vec::new();
        half.snapshot_at(self.version).write_to(&mut bytes)?;
        Ok(Some((self.version, bytes.into())))
    }

    fn take(&mut self, parcel: Parcel, offset: u64, bytes: Bytes) -> Result<Progress, Failure> {
        if self.span.is_some() {
            return Ok(Progress::Done);
        }
        let incoming = match &mut self.incoming {
            Some(incoming) if incoming.parcel == parcel => incoming,
            _ if offset > 0 => return Ok(Progress::Wants(0)),
            other => other.insert(Incoming { parcel, pieces: Vec::new(), len: 0 }),
        };
        if offset == incoming.len {
            incoming.len += bytes.len() as u64;
            incoming.pieces.push(bytes);
        }
        let held = incoming.len;
        let whole = self.incoming.take_if(|incoming| held >= incoming.parcel.len);
        whole.map_or(Ok(Progress::Wants(held)), |whole| self.open_with(whole))
    }

    /// A restore that fails may succeed on another replica, so it stops this one: an answer would let the two differ.
    fn open_with(&mut self, Incoming { parcel, pieces, .. }: Incoming) -> Result<Progress, Failure> {
        let bytes = pieces.concat();
        drop(pieces);
        if Parcel::of(parcel.span.clone(), parcel.version, &bytes) != parcel {
            return Ok(Progress::Refused("the pieces of the half do not fit its checksum".to_owned()));
        }
        let mut state = (self.factory)();
        let unusable =
            |failure| Failure(format!("the keys {} of a split cannot be restored: {failure}", parcel.span));
        state.restore_at(parcel.version, &mut bytes.reader()).map_err(unusable)?;
        state.version_agreed(self.version);
        (self.state, self.span) = (state, Some(parcel.span));
        Ok(Progress::Done)
    }
}
