//! The snapshot of a [`Shard`] in memory. The *sealed half* is the state that a split has set
//! aside, until its new group has received it.
//!
//! ```text
//!  0                                       a group that has received nothing
//!  1  part: span, outgoing, incoming       a group that has applied only the commands of release 0.1.1
//!  2  part: metadata;  part: responses     any other group
//!  then a part with the sealed half, if the metadata names its group
//!  then, up to the end, the snapshot of the user's state
//! ```
//!
//! A part is a `u64` length and that number of bytes.
//!
//! A *shard* is the state machine of a partition, which wraps the user's state machine. The
//! *responses* are the records by which a shard detects retried commands.

use std::io::{self, Read, Write};

use consensus_api::{Failure, SerdeSnapshot, Snapshot};

use crate::chunks::chunks_of;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::metadata::Metadata;
use crate::shard::responses::Responses;
use crate::shard::{Shard, Storage, read_only};

/// Format byte of an empty shard. A node treats an all-zero snapshot as no state, so a new group
/// need not write it.
const BLANK: u8 = 0;
/// Format byte of a shard that release 0.1.1 can read.
const RELEASED: u8 = 1;
/// Format byte of any other shard.
const WITH_RESPONSES: u8 = 2;
/// The first byte of the checkpoint that a node writes for a state on disk, in place of a snapshot.
const CHECKPOINT: u8 = b'q';
/// Size in bytes of the chunks in which a part is buffered.
const BUFFER_BYTES: usize = 256 << 10;

/// A snapshot of a shard. `T` is the snapshot of the user's state machine.
pub(crate) struct ShardSnapshot<T> {
    metadata: Metadata,
    responses: Responses,
    half: Option<T>,
    state: T,
}

impl<T> ShardSnapshot<T> {
    pub(super) fn of<S: Partition<Snapshot = T>>(shard: &Shard<S>, version: u32) -> Self {
        let mut metadata = shard.metadata.clone();
        let (mut half, mut responses) = match &shard.storage {
            Storage::Memory(memory) => (memory.half.as_ref(), memory.responses.clone()),
            Storage::Disk(_) => (None, Responses::default()),
        };
        if mutated("shard/snapshot-without-the-half") {
            half = None;
            metadata.outgoing = None;
        }
        if mutated("shard/snapshot-without-responses") {
            responses = Responses::default();
        }
        let half = half.map(|half| half.snapshot_at(version));
        Self {
            metadata,
            responses,
            half,
            state: shard.state.snapshot_at(version),
        }
    }
}

impl<T: Snapshot> Snapshot for ShardSnapshot<T> {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        match (self.metadata, self.responses.times().is_unused()) {
            (metadata, true) if metadata == Metadata::default() => out.write_all(&[BLANK])?,
            (
                Metadata {
                    span,
                    outgoing,
                    incoming,
                    incoming_responses: None,
                    next_key: None,
                    import: None,
                    ..
                },
                true,
            ) => {
                out.write_all(&[RELEASED])?;
                write_part(SerdeSnapshot((span, outgoing, incoming)), out)?;
            }
            (metadata, _) => {
                out.write_all(&[WITH_RESPONSES])?;
                write_part(SerdeSnapshot(metadata), out)?;
                write_chunks(&[self.responses.encode()], out)?;
            }
        }
        if let Some(half) = self.half {
            write_part(half, out)?;
        }
        self.state.write_to(out)
    }

    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()> {
        // The initial members of a new group compare these bytes, also with hosts of earlier
        // releases.
        if self.metadata == Metadata::default() {
            return self.write_to(out);
        }
        write_part(SerdeSnapshot(self.metadata), out)?;
        if let Some(half) = self.half {
            half.write_canonical(out)?;
        }
        self.state.write_canonical(out)
    }
}

fn write_part(part: impl Snapshot, out: &mut dyn Write) -> io::Result<()> {
    write_chunks(&chunks_of(part, BUFFER_BYTES)?, out)
}

fn write_chunks(chunks: &[impl AsRef<[u8]>], out: &mut dyn Write) -> io::Result<()> {
    let len: u64 = chunks.iter().map(|chunk| chunk.as_ref().len() as u64).sum();
    out.write_all(&len.to_le_bytes())?;
    chunks
        .iter()
        .try_for_each(|chunk| out.write_all(chunk.as_ref()))
}

/// Passes the next part to `read`, and skips the bytes of the part that `read` leaves.
fn read_part<T>(
    from: &mut dyn Read,
    read: impl FnOnce(&mut dyn Read) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut len = [0; 8];
    from.read_exact(&mut len)?;
    let mut part = from.take(u64::from_le_bytes(len));
    let value = read(&mut part)?;
    io::copy(&mut part, &mut io::sink())?;
    if part.limit() == 0 {
        Ok(value)
    } else {
        Err(Failure("the snapshot is cut short".to_owned()))
    }
}

fn read_header(from: &mut dyn Read) -> Result<(Metadata, Responses), Failure> {
    let mut format = [0];
    from.read_exact(&mut format)?;
    match format {
        [BLANK] => Ok(Default::default()),
        [RELEASED] => {
            let (span, outgoing, incoming) = read_part(from, SerdeSnapshot::read_from)?;
            Ok((
                Metadata {
                    span,
                    outgoing,
                    incoming,
                    ..Metadata::default()
                },
                Responses::default(),
            ))
        }
        [WITH_RESPONSES] => {
            let metadata = read_part(from, SerdeSnapshot::read_from)?;
            let mut responses = Vec::new();
            read_part(from, |part| Ok(part.read_to_end(&mut responses)?))?;
            Ok((metadata, Responses::decode(&responses)?))
        }
        [other] => Err(Failure(format!(
            "the snapshot of a partition has format {other}; use a newer program"
        ))),
    }
}

pub(super) fn restore<S: Partition>(
    shard: &mut Shard<S>,
    version: u32,
    from: &mut dyn Read,
) -> Result<(), Failure> {
    let Storage::Memory(memory) = &mut shard.storage else {
        return Err(read_only());
    };
    shard.usage.count_replacement();
    // Free the old parts first. The user's `restore` frees the user's state.
    shard.metadata = Metadata::default();
    memory.responses = Responses::default();
    memory.half = None;
    (shard.metadata, memory.responses) = read_header(from)?;
    if shard.metadata.outgoing.is_some() {
        let half = memory.half.insert((memory.empty)());
        read_part(from, |part| half.restore_at(version, part))?;
    }
    shard.state.restore_at(version, from)
}

/// Verifies a snapshot without restoring it.
pub(super) fn proofread<S: Partition>(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
    let mut format = [0];
    from.read_exact(&mut format)?;
    if format != [CHECKPOINT] {
        let (metadata, _) = read_header(&mut format.chain(&mut *from))?;
        if metadata.outgoing.is_some() {
            read_part(from, |part| S::proofread(version, part))?;
        }
    }
    S::proofread(version, from)
}
