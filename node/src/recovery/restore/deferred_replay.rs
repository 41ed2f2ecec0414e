//! The *deferred replay*: a recovery or a restore by a program that lacks the service's state
//! machine.
//!
//! That program cannot apply the survivor's entries. So it stores them, with the survivor's
//! snapshot, in place of the new cluster's first snapshot. At its first start, the node replays
//! them and replaces the file atomically. From then on the log is the same as after a recovery with
//! the state machine, and no other part of the node sees this format. `storage-file/FORMAT.md`
//! specifies it.
//!
//! That program cannot check the service of a backup either. So the file begins with the service's
//! signature. A backup without later entries follows it unchanged, and the node only copies it.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::{iter, thread};

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{
    ChangePosition, Entry, Generation, Index, LogTime, Membership, NodeId, SnapshotMark,
    SnapshotReader, SnapshotStorage, StartError, record,
};
use quorate_replica::internal::ClusterContinuation;
use quorate_serde_check::PayloadSchema;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::handle::shared::ServiceType;
use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::history::base::{BaseSnapshot, read_snapshot};
use crate::recovery::history::{Base, HistoryError};
use crate::recovery::restore::replay::{End, Replay};
use crate::start_checks::refuse;
use crate::starting_machine::StartingMachine;
use crate::worker::block_on::{ReadSnapshot, WriteSnapshot, block_on};
use crate::worker::fallback_runtime::FallbackRuntime;

/// Takes the place of a snapshot's format number, so that releases without deferred replays refuse
/// the file.
const MAGIC: &[u8; 8] = b"QRMREPL\n";
/// The magic of a replay that ends at a position. Releases that know only [`MAGIC`] would accept a
/// database that has passed the position.
const MAGIC_UNTIL: &[u8; 8] = b"QRMUNTL\n";
/// The magic of a file that begins with the signature of a service.
const MAGIC_SERVICE: &[u8; 8] = b"QRMSERV\n";

/// The description of the survivor, which precedes its snapshot and its entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Header {
    /// The survivor's hard state, which holds the ID of the old cluster.
    hard_state: Bytes,
    /// The membership before the first entry. The mark of a snapshot replaces it.
    membership: Membership,
    /// The mark of the survivor's snapshot, and its length in bytes.
    snapshot: Option<(SnapshotMark, u64)>,
    /// The first position that must not take effect, if the replay ends at a position.
    until: Option<ChangePosition>,
}

impl Header {
    pub(super) fn of(base: &Base, end: End) -> Self {
        let snapshot = base.snapshot.as_ref();
        Self {
            hard_state: base.hard_state.clone(),
            membership: base.membership.clone(),
            snapshot: snapshot.map(|snapshot| (snapshot.mark.clone(), snapshot.len)),
            until: match end {
                End::OfLog(_) => None,
                End::Before(position) => Some(position),
            },
        }
    }

    pub(super) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.until {
            None => out.write_all(MAGIC)?,
            Some(until) => {
                out.write_all(MAGIC_UNTIL)?;
                let mut field = Vec::new();
                field.put_u64_le(until.index.0);
                field.put_u32_le(until.offset);
                write_field(&field, out)?;
            }
        }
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
        let until = if read_magic(from)? == *MAGIC_UNTIL {
            let mut field = read_field(from)?;
            Some(ChangePosition {
                index: Index(field.try_get_u64_le()?),
                offset: field.try_get_u32_le()?,
            })
        } else {
            None
        };
        let hard_state = read_field(from)?;
        let membership = Membership::decode(&read_field(from)?).map_err(io::Error::other)?;
        let mut field = read_field(from)?;
        if field.is_empty() {
            return Ok(Self {
                hard_state,
                membership,
                snapshot: None,
                until,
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
            until,
        })
    }
}

/// Writes the signature of the service that took the backup.
pub(super) fn write_service(service: &ServiceSignature, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(MAGIC_SERVICE)?;
    write_field(service.name.as_bytes(), out)?;
    write_field(&service.commands.encode(), out)
}

/// Returns the signature at the start of `deferred`, if there is one, and the offset of the rest.
fn read_service(deferred: &Arc<dyn SnapshotReader>) -> io::Result<(Option<ServiceSignature>, u64)> {
    let mut from = read_snapshot(deferred.clone(), 0).take(deferred.len());
    if read_magic(&mut from)? != *MAGIC_SERVICE {
        return Ok((None, 0));
    }
    let service = ServiceSignature {
        name: String::from_utf8_lossy(&read_field(&mut from)?).into_owned(),
        commands: PayloadSchema::decode(&read_field(&mut from)?),
    };
    Ok((Some(service), deferred.len() - from.limit()))
}

fn read_magic(from: &mut dyn Read) -> io::Result<[u8; 8]> {
    let mut magic = [0; MAGIC.len()];
    from.read_exact(&mut magic)?;
    Ok(magic)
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
pub(crate) fn is_deferred(snapshot: &dyn SnapshotReader, fallback: &FallbackRuntime) -> bool {
    *snapshot.mark() == mark_of(snapshot.mark().index)
        && read_magic(&mut ReadSnapshot::new(snapshot, fallback))
            .is_ok_and(|magic| [MAGIC, MAGIC_UNTIL, MAGIC_SERVICE].contains(&&magic))
}

/// A state machine with the survivor's state, and the snapshot of that state.
type Completed = (Box<dyn StartingMachine>, Box<dyn SnapshotReader>);

/// Replays `deferred` into `machine`, and replaces it with a snapshot that has the members of
/// `mark`. After a change of engine, the snapshot belongs to `continuation`. Blocks.
pub(crate) fn complete(
    (machine, service): (Box<dyn StartingMachine>, &ServiceType),
    deferred: Box<dyn SnapshotReader>,
    snapshots: &dyn SnapshotStorage,
    mark: &SnapshotMark,
    continuation: Option<ClusterContinuation>,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<Completed, StartError> {
    tracing::info!(
        last = mark.index.0,
        "completing the restore or the recovery"
    );
    // A state machine may block in `apply`, which is not allowed on a thread of the runtime.
    let on_thread = || {
        let runtime = Handle::current();
        let work = move || {
            let _guard = runtime.enter();
            let deferred = Arc::<dyn SnapshotReader>::from(deferred);
            let (writer, offset) = read_service(&deferred).map_err(unreadable)?;
            if let Some(writer) = writer {
                ServiceSignature::of_type(service).check_reads(&writer)?;
            }
            let magic = read_magic(&mut read_snapshot(deferred.clone(), offset));
            if [MAGIC, MAGIC_UNTIL].contains(&&magic.map_err(unreadable)?) {
                return replay(
                    machine,
                    (deferred, offset),
                    snapshots,
                    mark,
                    continuation,
                    node,
                );
            }
            write_snapshot(&mut read_snapshot(deferred, offset), snapshots, mark)?;
            Ok((machine, mark.clone()))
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
    let (machine, saved) = replayed.map_err(|error| match error.into_start_error(node) {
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
    (deferred, offset): (Arc<dyn SnapshotReader>, u64),
    snapshots: &dyn SnapshotStorage,
    first: &SnapshotMark,
    continuation: Option<ClusterContinuation>,
    node: NodeId,
) -> Result<(Box<dyn StartingMachine>, SnapshotMark), HistoryError> {
    let mut from = read_snapshot(deferred.clone(), offset).take(deferred.len() - offset);
    let header = Header::read_from(&mut from).map_err(unreadable)?;
    let snapshot_offset = deferred.len() - from.limit();
    let snapshot_len = header.snapshot.as_ref().map_or(0, |(_, len)| *len);
    let end = header
        .until
        .map_or(End::OfLog(deferred.mark().index), End::Before);
    let mut opened = machine.open(header.membership.clone())?;
    let base = Base {
        hard_state: header.hard_state,
        membership: header.membership,
        // A replay uses only the snapshot and the hard state.
        time: LogTime::ZERO,
        needs_database: false,
        backup: None,
        snapshot: header.snapshot.map(|(mark, len)| BaseSnapshot {
            mark,
            len,
            bytes: Box::new(from.take(len)),
        }),
    };
    let mut replay = Replay::new(opened.applier(), base, end, node)?;
    let applied = replay.applied();
    let mut from = read_snapshot(deferred, snapshot_offset.saturating_add(snapshot_len));
    replay.apply(iter::repeat_with(move || {
        let mut entries = read_entries(&mut from).map_err(unreadable)?;
        // A database already holds some of the entries.
        entries.retain(|entry| entry.index > applied);
        Ok(entries)
    }))?;
    if let Some(continuation) = &continuation {
        replay.continue_cluster(continuation);
    }
    let saved = replay.save(snapshots, first)?;
    Ok((opened.close(), saved))
}

/// Saves the bytes of a backup's state as the snapshot `mark`.
fn write_snapshot(
    from: &mut dyn Read,
    snapshots: &dyn SnapshotStorage,
    mark: &SnapshotMark,
) -> Result<(), HistoryError> {
    let (_owner, owned) = watch::channel(());
    let mut copy = WriteSnapshot::new(block_on(snapshots.begin(mark))?, owned);
    io::copy(from, &mut copy).map_err(unreadable)?;
    Ok(copy.finish()?)
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn unreadable(error: io::Error) -> HistoryError {
    HistoryError::Source(format!("its snapshot: {error}"))
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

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
                until: (seed % 3 == 0).then_some(ChangePosition::after_entry(Index(seed)).next()),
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
