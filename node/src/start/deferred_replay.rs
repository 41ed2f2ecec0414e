//! The *deferred replay*: a recovery from a lost quorum by a program that lacks the service's state
//! machine.
//!
//! That program cannot apply the survivor's entries. So it stores them, with the survivor's
//! snapshot, in place of the new cluster's first snapshot. At its first start, the node replays
//! them and replaces the file atomically. From then on the log is the same as after a recovery with
//! the state machine, and no other part of the node sees this format. `docs/log-format.md`
//! specifies it.
//!
//! The *survivor* is a remaining member of a cluster that has permanently lost its quorum. A
//! snapshot's *mark* names its last entry, and the membership as of that entry.

use std::io::{self, Read, Write};
use std::thread;

use bytes::{Buf, BufMut, Bytes};
use consensus_api::{
    Entry, Failure, Generation, Index, LogSummary, Membership, NodeId, SnapshotMark,
    SnapshotReader, SnapshotStorage, StartError, record,
};
use replica::internal::StoredOrigin;
use tokio::runtime::Handle;

use crate::start::change_engine::refuse;
use crate::start::machine::StartingMachine;
use crate::start::replay::Replay;
use crate::worker::block_on::ReadSnapshot;
use crate::worker::fallback_runtime::FallbackRuntime;

/// Takes the place of a snapshot's format number, so that releases without deferred replays refuse
/// the file.
const MAGIC: &[u8; 8] = b"QRMREPL\n";

/// The description of the survivor, which precedes its snapshot and its entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Header {
    /// The survivor's hard state, which holds the ID of the old cluster.
    pub(super) hard_state: Bytes,
    /// The membership before the first entry. The mark of a snapshot replaces it.
    pub(super) membership: Membership,
    /// The mark of the survivor's snapshot, and its length in bytes.
    pub(super) snapshot: Option<(SnapshotMark, u64)>,
}

impl Header {
    pub(super) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(MAGIC)?;
        write_field(&self.hard_state, out)?;
        write_field(&self.membership.encode(), out)?;
        let mut snapshot = Vec::new();
        if let Some((mark, len)) = &self.snapshot {
            snapshot.put_u64_le(*len);
            snapshot.put_u64_le(mark.index.0);
            mark.generation.encode(&mut snapshot);
            snapshot.put_slice(&mark.membership.encode());
        }
        write_field(&snapshot, out)
    }

    fn read_from(from: &mut dyn Read) -> io::Result<Self> {
        from.read_exact(&mut [0; MAGIC.len()])?;
        let hard_state = read_field(from)?;
        let membership = Membership::decode(&read_field(from)?).map_err(io::Error::other)?;
        let mut field = read_field(from)?;
        if field.is_empty() {
            return Ok(Self {
                hard_state,
                membership,
                snapshot: None,
            });
        }
        let len = field.try_get_u64_le()?;
        let index = Index(field.try_get_u64_le()?);
        let generation = Generation::decode(&mut field)?;
        let mark = SnapshotMark {
            index,
            generation,
            membership: Membership::decode(&field).map_err(io::Error::other)?,
        };
        Ok(Self {
            hard_state,
            membership,
            snapshot: Some((mark, len)),
        })
    }
}

pub(super) fn write_entries(entries: &[Entry], out: &mut dyn Write) -> io::Result<()> {
    let mut records = Vec::new();
    for entry in entries {
        record::encode(entry, &mut records);
    }
    write_field(&records, out)
}

fn read_entries(from: &mut dyn Read) -> io::Result<Vec<Entry>> {
    let mut records = read_field(from)?;
    let mut entries = Vec::new();
    while !records.is_empty() {
        entries.push(record::decode(&mut records).map_err(io::Error::other)?);
    }
    Ok(entries)
}

/// Writes `bytes` after their length, which is a little-endian `u64`.
fn write_field(bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&(bytes.len() as u64).to_le_bytes())?;
    out.write_all(bytes)
}

fn read_field(from: &mut dyn Read) -> io::Result<Bytes> {
    let mut len = [0; 8];
    let mut bytes = Vec::new();
    from.read_exact(&mut len)?;
    let len = u64::from_le_bytes(len);
    let is_complete = from.take(len).read_to_end(&mut bytes)? as u64 == len;
    if is_complete {
        Ok(bytes.into())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Returns the mark of a deferred replay up to `last`. It has no members, so it differs from the
/// mark of the snapshot that replaces it.
pub(super) fn mark_of(last: Index) -> SnapshotMark {
    SnapshotMark {
        index: last,
        ..SnapshotMark::default()
    }
}

/// Returns whether `snapshot` is a deferred replay. Blocks.
pub(super) fn is_deferred(snapshot: &dyn SnapshotReader, fallback: &FallbackRuntime) -> bool {
    let mut magic = [0; MAGIC.len()];
    *snapshot.mark() == mark_of(snapshot.mark().index)
        && ReadSnapshot::new(snapshot, fallback)
            .read_exact(&mut magic)
            .is_ok()
        && magic == *MAGIC
}

/// A state machine with the survivor's state, and the snapshot of that state.
type Completed = (Box<dyn StartingMachine>, Box<dyn SnapshotReader>);

/// Replays `deferred` into `machine`, and replaces it with a snapshot that has the members of
/// `mark`. Blocks.
pub(super) fn complete(
    machine: Box<dyn StartingMachine>,
    deferred: Box<dyn SnapshotReader>,
    snapshots: &dyn SnapshotStorage,
    mark: &SnapshotMark,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<Completed, StartError> {
    tracing::info!(
        last = mark.index.0,
        "completing the recovery: applying the entries of the survivor"
    );
    // A state machine may block in `apply`, which is not allowed on a thread of the runtime.
    let on_thread = || {
        let runtime = Handle::current();
        let work = move || {
            let _guard = runtime.enter();
            replay(machine, deferred, snapshots, mark, node)
        };
        thread::scope(|scope| {
            thread::Builder::new()
                .spawn_scoped(scope, work)
                .map(|work| work.join().ok())
        })
    };
    let failed = |cause: &str| refuse(node, format!("the recovery cannot be completed: {cause}"));
    let joined = fallback
        .within(on_thread)
        .map_err(|failure| failed(&failure.0))?;
    let replayed = joined
        .map_err(|error| failed(&error.to_string()))?
        .ok_or_else(|| failed("it panicked"))?;
    let (machine, saved) = replayed.map_err(|error| match error {
        StartError::Log { problem, .. } => failed(&problem),
        error => error,
    })?;
    let newest = fallback
        .wait(|| snapshots.latest())
        .map_err(|failure| failed(&failure.0))??;
    match newest {
        Some(newest) if *newest.mark() == saved => Ok((machine, newest)),
        _ => Err(failed("the storage did not replace the snapshot")),
    }
}

/// Restores the survivor's snapshot into `machine`, applies its entries, and saves the state as the
/// first snapshot.
fn replay(
    machine: Box<dyn StartingMachine>,
    deferred: Box<dyn SnapshotReader>,
    snapshots: &dyn SnapshotStorage,
    first: &SnapshotMark,
    node: NodeId,
) -> Result<(Box<dyn StartingMachine>, SnapshotMark), StartError> {
    let unreadable = |error: io::Error| refuse(node, format!("its snapshot: {error}"));
    let fallback = FallbackRuntime::not_needed();
    let mut from = ReadSnapshot::new(&*deferred, &fallback);
    let Header {
        hard_state,
        membership,
        snapshot,
    } = Header::read_from(&mut from).map_err(unreadable)?;
    let mut summary = LogSummary::default();
    summary.hard_state = Some(hard_state);
    let origin = StoredOrigin::recover(&mut summary, node)?.shared;
    let mut opened = machine
        .open(membership)
        .map_err(|Failure(problem)| refuse(node, problem))?;
    let mut replay = Replay::new(opened.applier(), node, deferred.mark().index, &origin)?;
    if let Some((mark, len)) = snapshot {
        let mut snapshot = (&mut from).take(len);
        replay
            .applier
            .restore(mark, &mut snapshot)
            .map_err(|Failure(problem)| refuse(node, problem))?;
        // The state machine may stop reading before the end of the snapshot.
        io::copy(&mut snapshot, &mut io::sink()).map_err(unreadable)?;
    }
    replay.apply(|next| {
        loop {
            // A database already holds some of the entries.
            let mut entries = read_entries(&mut from).map_err(unreadable)?;
            entries.retain(|entry| entry.index >= next);
            if !entries.is_empty() {
                return Ok(entries);
            }
        }
    })?;
    drop(deferred);
    let saved = replay.save(snapshots, first)?;
    Ok((opened.close(), saved))
}

#[cfg(test)]
mod tests {
    use consensus_api::Prng;

    use super::*;

    fn read(mut from: &[u8]) -> io::Result<(Header, Vec<Entry>)> {
        Ok((Header::read_from(&mut from)?, read_entries(&mut from)?))
    }

    #[test]
    fn encoding_round_trips_and_rejects_truncation_without_panic() {
        for seed in 0..200 {
            let mut random = Prng(seed);
            let membership = Membership::of_voters((1..=1 + random.below(5)).map(NodeId)).unwrap();
            let generation = Generation::new(random.below(9), NodeId(1));
            let mark = SnapshotMark {
                index: Index(random.below(99)),
                generation,
                membership: membership.clone(),
            };
            let hard_state = vec![7; random.below(9) as usize].into();
            let header = Header {
                hard_state,
                membership,
                snapshot: (seed % 2 == 0).then_some((mark, seed)),
            };
            let entries: Vec<_> = (1..=random.below(4))
                .map(|at| Entry::noop(generation, Index(at)))
                .collect();
            let mut bytes = Vec::new();
            header.write_to(&mut bytes).unwrap();
            write_entries(&entries, &mut bytes).unwrap();
            assert_eq!(read(&bytes).unwrap(), (header, entries), "seed {seed}");
            let at = random.below(bytes.len() as u64) as usize;
            assert!(read(&bytes[..at]).is_err(), "seed {seed}");
            bytes[at] ^= 1 << random.below(8);
            drop(read(&bytes));
        }
    }
}
