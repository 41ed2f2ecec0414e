//! Read-only inspection of a log without starting a node, as used by `quorate log`.
//!
//! No file is changed or opened for writing. If a node has ever run in the directory, no node can
//! start there during the inspection.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::internal::{ROLLBACK_PREFIX, has_conflict};
use quorate_consensus_api::{
    Entry, GroupId, LogSummary, NodeId, Op, StartError, StopRecord, StorageError, StoreId,
};
use quorate_mutation::mutated;

use crate::disk::read_only::ReadOnlyFolder;
use crate::disk::{Folder, Lock};
use crate::error::NO_GROUP;
use crate::error::ReadError;
use crate::format::copy_guard;
use crate::format::identity::{self, Owner};
use crate::format::operation::{DecodedOp, LogId, LogOp};
use crate::format::segment::{self, Segment};
use crate::format::stop_file::StopFile;
use crate::index::logs::Logs;
use crate::log::LOCK;
use crate::reader;
use crate::recovery::read_buffer::ReadBuffer;
use crate::recovery::scan::{Scan, ScanError};
use crate::recovery::{self, RecoveredLog};
use crate::snapshots::{self, SnapshotDirectory};
use crate::startup::validation;
use crate::stopped::quarantined;

/// A log that is open for read-only inspection.
pub struct Inspection {
    directory: Arc<dyn Folder>,
    _lock: Box<dyn Lock>,
}

/// An item passed to the callback of [`Inspection::walk`], in storage order.
#[derive(Debug)]
pub enum Part {
    /// The start of a segment.
    Segment(SegmentSummary),
    /// A batch of the most recent segment item.
    Batch(BatchSummary),
    /// The error that prevents reading the rest of the segment.
    Unreadable(StorageError),
}

/// Header fields and size of a segment.
#[derive(Clone, Copy, Debug)]
pub struct SegmentSummary {
    /// Segment number.
    pub number: u64,
    /// File length in bytes.
    pub file_bytes: u64,
    /// Number of the segment's first batch.
    pub first_batch: u64,
    /// Offset at which the previous segment ends.
    pub prev_end: u64,
    /// Oldest segment that was still needed when this segment was started.
    pub oldest_needed: u64,
}

/// Position and operations of a batch.
#[derive(Clone, Debug)]
pub struct BatchSummary {
    /// Batch number.
    pub number: u64,
    /// Offset in the segment.
    pub offset: u64,
    /// Length in bytes, including the header.
    pub bytes: u64,
    /// Operations in the batch.
    pub ops: Vec<Op>,
}

/// Result of verifying a whole log with [`Inspection::verify`].
#[derive(Debug)]
pub struct Verdict {
    /// Store ID of the directory.
    pub store: StoreId,
    /// The error that a node would report if the directory was copied or moved. The content is
    /// intact regardless.
    pub copied: Option<StorageError>,
    /// The error that a node would report if a log records a rollback of its disk or a conflict of
    /// committed entries. The content is intact regardless.
    pub marked: Option<StartError>,
    /// Log summary. In the directory of a host, the summary of group 0.
    pub outline: LogSummary,
    /// Warnings that the next start will report.
    pub warnings: Vec<String>,
    /// True if the log ends with a torn batch, which the next start will truncate. If the batch was
    /// acknowledged, the node gets its entries from the other members.
    pub is_torn: bool,
    /// True if an earlier start has cut a torn write, and the node has not caught up since. Its vote
    /// then counts only where that write cannot matter.
    pub has_lost_tail: bool,
    /// Number of segments read.
    pub segments: usize,
    /// Number of live entries in all groups.
    pub entries: u64,
    /// The logs whose node has stopped at a command.
    pub stops: Vec<Stop>,
    logs: Logs,
}

/// A log whose node has stopped at a command.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Stop {
    /// The log's group, in the directory of a host.
    pub group: Option<GroupId>,
    /// The position and the cause.
    pub record: StopRecord,
    /// The command line that begins a recovery to that position.
    pub command: String,
}

impl Verdict {
    /// Returns each group that has a log, with the log's store ID and summary. Group 0 comes first.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, StoreId, &LogSummary)> {
        self.logs
            .iter()
            .map(|(id, log)| (id.group, id.store(self.store), &log.summary))
    }
}

/// Returns the error for the first of `logs` that has a rollback or conflict mark, if any.
fn mark_error(logs: &Logs, node: NodeId) -> Option<StartError> {
    if mutated("file/rollback-mark-unreported") {
        return None;
    }
    let (id, state) = logs.iter().find_map(|(id, log)| {
        let state = log.summary.hard_state.as_ref()?;
        state.starts_with(ROLLBACK_PREFIX).then_some((id, state))
    })?;
    let problem = if has_conflict(state) {
        format!(
            "it has a conflict mark: a peer has committed other entries than node {node}, so the node does not start on it; \
             keep a copy of the directory, which may hold the only copy of acknowledged writes"
        )
    } else {
        format!(
            "it has a rollback mark: the disk of node {node} was rolled back, or is an outdated copy, so the node does not start on it; \
             put back the disk with the newest state, or treat the disk as lost"
        )
    };
    Some(StartError::Log { node, problem }.in_group(id.group))
}

/// Returns the number of live entries in a log.
pub(crate) fn entries_in(summary: &LogSummary) -> u64 {
    summary
        .runs()
        .iter()
        .map(|run| run.last.since(run.first.prev()))
        .sum()
}

impl Inspection {
    /// Opens the log in the directory `path` for inspection.
    ///
    /// # Errors
    /// [`StorageError::Locked`] while a node uses the directory; [`StorageError::Unsupported`] if
    /// the directory holds no log.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        let path = path.as_ref();
        let mut names = fs::read_dir(path)
            .map_err(StorageError::io("cannot open", path))?
            .flatten();
        if !names.any(|name| name.file_name().to_str().is_some_and(is_log_file)) {
            return Err(NO_LOG);
        }
        let directory = ReadOnlyFolder::new(path.to_owned());
        let maybe_lock = directory
            .lock(LOCK)
            .map_err(StorageError::io("cannot lock", path))?;
        let lock = maybe_lock.ok_or_else(|| StorageError::Locked {
            path: path.to_owned(),
        })?;
        Ok(Self {
            directory: Arc::new(directory),
            _lock: lock,
        })
    }

    /// Returns the total size of the segment files in bytes.
    ///
    /// # Errors
    /// [`StorageError`] if the size of a file cannot be read.
    pub fn bytes(&self) -> Result<u64, StorageError> {
        let size = |seq: &u64| {
            let name = segment::file_name(*seq);
            let size = self.directory.open(&name).and_then(|file| file.size());
            size.map_err(StorageError::io(
                "cannot stat",
                self.directory.path().join(name),
            ))
        };
        recovery::list(&*self.directory)?.iter().map(size).sum()
    }

    /// Calls `each` for every segment in use and, if `with_batches` is set, for every readable
    /// batch of group 0. Only [`verify`](Self::verify) checks whether the last segment ends
    /// correctly.
    ///
    /// # Errors
    /// [`StorageError`] if the directory cannot be read, or if `each` fails.
    pub fn walk(
        &self,
        with_batches: bool,
        each: impl FnMut(Part) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.walk_group(GroupId::ZERO, with_batches, each)
    }

    /// Walks the log like [`walk`](Self::walk), with the operations of `group`. Batches of other
    /// groups are skipped.
    ///
    /// # Errors
    /// See [`walk`](Self::walk).
    pub fn walk_group(
        &self,
        group: GroupId,
        with_batches: bool,
        mut each: impl FnMut(Part) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let seqs = recovery::list(&*self.directory)?;
        let mut opened = seqs
            .into_iter()
            .map(|seq| Segment::open(&*self.directory, seq))
            .peekable();
        while let Some(segment) = opened.next() {
            let segment = match segment {
                Ok(Some(segment)) => segment,
                Ok(None) => continue,
                Err(error) => {
                    each(Part::Unreadable(error.into()))?;
                    continue;
                }
            };
            each(Part::Segment(SegmentSummary {
                number: segment.header.seq,
                file_bytes: ReadBuffer::new(&segment, &*self.directory)?.file_bytes(),
                first_batch: segment.header.first_batch,
                prev_end: segment.header.prev_end,
                oldest_needed: segment.header.oldest_needed,
            }))?;
            if with_batches {
                let next = opened.peek().and_then(|next| next.as_ref().ok()?.as_ref());
                walk_batches(
                    &*self.directory,
                    &segment,
                    group,
                    next.map(|next| next.header.prev_end),
                    &mut each,
                )?;
            }
        }
        Ok(())
    }

    /// Reads the whole log, and accepts or rejects it with the same messages as a starting node.
    /// The engine and the state machine are not consulted. `progress` is called with the number of
    /// bytes read.
    ///
    /// Like a starting node, this method skips the individual checksums of small entries that are
    /// stored together. [`entries`](Self::entries) verifies those checksums.
    ///
    /// # Errors
    /// The error that a starting node would report.
    pub fn verify(&self, mut progress: impl FnMut(u64)) -> Result<Verdict, StartError> {
        let directory = &*self.directory;
        let ReadOnlyRecovery {
            owner,
            copied,
            recovery,
        } = match recover_read_only(directory, &mut progress) {
            Ok(found) => found,
            Err(error) => {
                let error = error.in_store(validation::store_of(directory)?);
                return Err(StartError::Storage(error.into()));
            }
        };
        for (id, log) in recovery.logs.iter() {
            let group_directory =
                (id != LogId::FIRST).then(|| snapshots::directory_name(id, owner.store));
            let newest = snapshots::verify(&SnapshotDirectory::new(
                self.directory.clone(),
                group_directory,
            ))?;
            let marked_index = log.summary.snapshot_index();
            if newest < marked_index {
                return Err(
                    StartError::snapshot_missing(NodeId(owner.node), marked_index, newest)
                        .in_group(id.group),
                );
            }
        }
        let entries = recovery
            .logs
            .iter()
            .map(|(_, log)| entries_in(&log.summary))
            .sum();
        let marked = mark_error(&recovery.logs, NodeId(owner.node));
        let mut warnings = recovery.warnings;
        warnings.extend(marked.as_ref().map(ToString::to_string));
        Ok(Verdict {
            store: owner.store,
            copied,
            marked,
            outline: recovery.logs.first.summary.clone(),
            warnings,
            is_torn: recovery.last.is_torn,
            has_lost_tail: crate::notes::has_lost_tail(directory, owner.store)?,
            segments: recovery.segments.len(),
            entries,
            stops: self.stops(&recovery.logs, owner.store),
            logs: recovery.logs,
        })
    }

    /// Returns the current stop records of `logs`. `store` is the directory's store ID.
    fn stops(&self, logs: &Logs, store: StoreId) -> Vec<Stop> {
        let stops = logs.iter().filter_map(|(id, log)| {
            let file = StopFile {
                directory: self.directory.path(),
                group: logs.is_shared().then_some(id.group),
                store: id.store(store),
            };
            let record = file.read().filter(|it| !it.is_outdated(&log.summary))?;
            Some(Stop {
                group: file.group,
                command: file.command(&record),
                record,
            })
        });
        stops.collect()
    }

    /// Calls `entry` for each live entry of group 0, in ascending order.
    ///
    /// # Errors
    /// [`StorageError`] if an entry cannot be read.
    pub fn entries(
        &self,
        verdict: &Verdict,
        entry: impl FnMut(Entry) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.entries_of(verdict, GroupId::ZERO, entry)
    }

    /// Calls `entry` for each live entry of `group`, in ascending order.
    ///
    /// # Errors
    /// [`StorageError`] if an entry cannot be read, or if the group has no log in this directory.
    pub fn entries_of(
        &self,
        verdict: &Verdict,
        group: GroupId,
        entry: impl FnMut(Entry) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let log = verdict.logs.of_group(group).ok_or(NO_GROUP)?;
        Ok(reader::read_all_entries(
            &*self.directory,
            &log.extents,
            entry,
        )?)
    }
}

const NO_LOG: StorageError = StorageError::Unsupported {
    what: "there is no log in this directory",
};

/// Returns whether a file or directory called `name` may be part of a log.
fn is_log_file(name: &str) -> bool {
    name == identity::FILE || name == snapshots::DIRECTORY || segment::seq_of(name).is_some()
}

/// Result of a read-only recovery.
struct ReadOnlyRecovery {
    owner: Owner,
    copied: Option<StorageError>,
    recovery: RecoveredLog,
}

/// Runs recovery without changing any file. A copied directory is recorded instead of rejected.
fn recover_read_only(
    directory: &dyn Folder,
    progress: &mut dyn FnMut(u64),
) -> Result<ReadOnlyRecovery, ReadError> {
    if !validation::exists(directory)? {
        return Err(quarantined(directory.path()).unwrap_or(NO_LOG).into());
    }
    let owner = identity::owner(directory)?;
    let copied = match copy_guard::check(directory, owner.store, false) {
        Err(error @ StorageError::Moved { .. }) => Some(error),
        checked => checked.map(|()| None)?,
    };
    let recovery = recovery::recover(directory, owner.store, recovery::threads(), None, progress)?;
    Ok(ReadOnlyRecovery {
        owner,
        copied,
        recovery,
    })
}

/// Calls `each` for the batches of `group` in `segment`. `end` is the offset at which the valid
/// batches end, or `None` for the last segment.
fn walk_batches(
    directory: &dyn Folder,
    segment: &Segment,
    group: GroupId,
    end: Option<u64>,
    each: &mut impl FnMut(Part) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut scan = Scan::new(segment, directory)?;
    while end.is_none_or(|end| scan.offset < end) {
        let number = scan.expected;
        let offset = scan.offset;
        let mut ops = Vec::new();
        let mut selected = GroupId::ZERO;
        let mut mentions_group = false;
        let read = scan.next(|op, _, _| match op {
            DecodedOp::Log(LogOp::Select(id)) => {
                selected = id.group;
                mentions_group |= id.group == group;
            }
            DecodedOp::Log(LogOp::Remove { group: removed, .. }) => {
                selected = GroupId::ZERO;
                mentions_group |= removed == group;
            }
            op if selected == group => ops.extend(op.into_ops()),
            _ => {}
        });
        let damaged = |problem| StorageError::Corrupt {
            file: segment.path.clone(),
            offset,
            problem,
            remedy: None,
        };
        let ops = ops.into_iter().collect::<Result<Vec<_>, _>>();
        match read.and_then(|()| ops.map_err(|problem| ScanError::Failed(damaged(problem)))) {
            Ok(ops) if ops.is_empty() && selected != group && !mentions_group => {}
            Ok(ops) => {
                each(Part::Batch(BatchSummary {
                    number,
                    offset,
                    bytes: scan.offset - offset,
                    ops,
                }))?;
            }
            Err(ScanError::Failed(error)) => return each(Part::Unreadable(error)),
            Err(ScanError::InvalidBatch(problem)) if end.is_some() => {
                return each(Part::Unreadable(damaged(problem.to_string())));
            }
            Err(ScanError::InvalidBatch(_)) => break,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inspection_opens_files_read_only() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(identity::FILE), b"as it was").unwrap();
        let log = Inspection::open(dir.path()).unwrap();
        let file = log.directory.open(identity::FILE).unwrap();
        assert!(file.write_at(b"x", 0).is_err());
        assert!(snapshots::newest(&*log.directory).unwrap().is_none());
        assert_eq!(log.directory.list().unwrap(), [identity::FILE]);
    }
}
