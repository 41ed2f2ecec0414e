//! The snapshot of a [`Shard`] in memory, which [`shard::format`](crate::shard::format) specifies.

use std::io::{self, Read, Write};

use quorate_consensus_api::internal::Canonical;
use quorate_consensus_api::{Failure, SerdeSnapshot, Snapshot};
use quorate_node::internal::{KeyQueues, Keys};

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::format::{read_header, read_part, write_header, write_part};
use crate::shard::metadata::Metadata;
use crate::shard::responses::Responses;
use crate::shard::{Shard, Storage, read_only};

/// The first byte of the checkpoint that a node writes for a state on disk, in place of a snapshot.
const CHECKPOINT: u8 = b'q';

/// A snapshot of a shard. `T` is the snapshot of the user's state machine.
pub(crate) struct ShardSnapshot<T> {
    metadata: Metadata,
    responses: Responses,
    keys: KeyQueues,
    half: Option<T>,
    state: T,
}

impl<T> ShardSnapshot<T> {
    pub(super) fn of<S: Partition<Snapshot = T>>(shard: &Shard<S>, version: u32) -> Self {
        let mut metadata = shard.metadata.clone();
        let (mut half, mut responses, keys) = match &shard.storage {
            Storage::Memory(memory) => (
                memory.half.as_ref(),
                memory.responses.clone(),
                memory.keys.snapshot(),
            ),
            Storage::Disk(_) => (None, Responses::default(), KeyQueues::default()),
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
            keys,
            half,
            state: shard.state.snapshot_at(version),
        }
    }
}

impl<T: Snapshot> Snapshot for ShardSnapshot<T> {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        write_header(self.metadata, &self.responses, &self.keys, out)?;
        if let Some(half) = self.half {
            write_part(half, out)?;
        }
        self.state.write_to(out)
    }

    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()> {
        // The initial members of a new group compare these bytes, so they must not change.
        if self.metadata == Metadata::default() {
            return self.write_to(out);
        }
        write_part(SerdeSnapshot(self.metadata), out)?;
        if let Some(half) = self.half {
            half.write_canonical(out)?;
        }
        self.state.write_canonical(out)
    }

    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical> {
        write_part(SerdeSnapshot(self.metadata), out)?;
        if let Some(half) = self.half {
            half.write_compared(out)?;
        }
        self.state.write_compared(out)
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
    *memory.keys = Keys::default();
    (shard.metadata, memory.responses, *memory.keys) = read_header(from)?;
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
        let (metadata, ..) = read_header(&mut format.chain(&mut *from))?;
        if metadata.outgoing.is_some() {
            read_part(from, |part| S::proofread(version, part))?;
        }
    }
    S::proofread(version, from)
}
