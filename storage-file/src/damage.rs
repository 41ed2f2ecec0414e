//! [`Damage`]: the damaged files of an open log, which the scrub and the readers find.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{GroupId, Index, Repair, StorageError};
use quorate_lock::lock;
use quorate_text::program_name;
use rustix::io::Errno;

use crate::format::operation::LogId;

const IDENTITY_REMEDY: &str = "the node cannot restart without this file: overwrite it with the file `snapshots/IDENTITY` of the same \
                               data directory, and check the disk";
const SNAPSHOT_REMEDY: &str = "the node replaces the snapshot automatically, which needs a majority and free disk space. Check the disk";

/// A file that can be damaged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Subject {
    Identity,
    /// The segment with this number.
    Segment(u64),
    /// The snapshot of this log at this index.
    Snapshot(LogId, Index),
}

/// The place and the kind of damage in a file.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) file: PathBuf,
    pub(crate) offset: u64,
    pub(crate) problem: String,
}

impl Fault {
    /// Returns the fault that `error` proves. Returns `None` for an error that says nothing about
    /// the data, such as too many open files. `offset` is the position of the failed read.
    pub(crate) fn of(error: &StorageError, offset: u64) -> Option<Self> {
        match error {
            StorageError::Corrupt {
                file,
                offset,
                problem,
                // A running node has other remedies than a node that starts.
                remedy: _,
            } => Some(Self {
                file: file.clone(),
                offset: *offset,
                problem: problem.clone(),
            }),
            StorageError::Io { path, source, .. } => {
                let problem = match (source.kind(), Errno::from_io_error(source)) {
                    (ErrorKind::NotFound, _) => "the file is missing".to_owned(),
                    (ErrorKind::UnexpectedEof, _) => "the file is cut short".to_owned(),
                    // File systems report a failed checksum of their own as EIO or EBADMSG.
                    (_, Some(Errno::IO | Errno::BADMSG)) => format!("it cannot be read: {source}"),
                    _ => return None,
                };
                Some(Self {
                    file: path.clone(),
                    offset,
                    problem,
                })
            }
            _ => None,
        }
    }
}

/// The damaged files, and the work that removes them. The checks for an undamaged log take no lock.
#[derive(Default)]
pub(crate) struct Damage {
    state: Mutex<State>,
    has_faults: AtomicBool,
    /// Whether a monitor follows the repairs. Without a monitor, damage in a segment would never be
    /// cleared.
    is_monitored: AtomicBool,
    /// Number of the newest damaged segment, or 0.
    newest_segment: AtomicU64,
}

#[derive(Default)]
struct State {
    faults: BTreeMap<Subject, Fault>,
    /// The highest live index that each log has in the damaged segments and the segments before
    /// them.
    compactions: BTreeMap<LogId, Index>,
    /// The groups whose repair has changed. A quiescent group must be woken to notice that.
    to_wake: Vec<GroupId>,
}

impl State {
    /// Returns the index of the newest damaged snapshot of `log`.
    fn damaged_snapshot(&self, log: LogId) -> Option<Index> {
        let snapshots =
            Subject::Snapshot(log, Index::ZERO)..=Subject::Snapshot(log, Index(u64::MAX));
        match self.faults.range(snapshots).next_back() {
            Some((Subject::Snapshot(_, index), _)) => Some(*index),
            _ => None,
        }
    }
}

impl Damage {
    pub(crate) fn is_monitored(&self) -> bool {
        self.is_monitored.load(Ordering::Acquire)
    }

    pub(crate) fn set_monitored(&self) {
        self.is_monitored.store(true, Ordering::Release);
    }

    /// Records a fault, and logs it unless `subject` is known to be damaged.
    pub(crate) fn record(&self, subject: Subject, fault: Fault) {
        let Condition { cause, remedy, .. } = condition(subject, &fault);
        let is_new = self.update(|state| {
            let is_new = state.faults.insert(subject, fault).is_none();
            if is_new && let Subject::Snapshot(log, _) = subject {
                state.to_wake.push(log.group);
            }
            is_new
        });
        if is_new {
            tracing::warn!("{cause}; {remedy}");
        }
    }

    /// Forgets the faults of the files for which `is_gone` returns `true`.
    pub(crate) fn clear(&self, is_gone: impl Fn(Subject) -> bool) {
        if !self.has_faults.load(Ordering::Acquire) {
            return;
        }
        let mut files = Vec::new();
        self.update(|state| {
            state.faults.retain(|subject, fault| {
                let is_gone = is_gone(*subject);
                if is_gone {
                    files.push(fault.file.clone());
                }
                !is_gone
            });
        });
        for file in files {
            tracing::info!("the damage in {} is gone", file.display());
        }
    }

    /// Sets the index up to which each log must be compacted before the damaged segments can be
    /// removed.
    pub(crate) fn set_compactions(&self, compactions: BTreeMap<LogId, Index>) {
        self.update(|state| {
            let changed = compactions
                .iter()
                .filter(|(log, upto)| state.compactions.get(log) != Some(upto));
            let changed: Vec<GroupId> = changed.map(|(log, _)| log.group).collect();
            state.to_wake.extend(changed);
            state.compactions = compactions;
        });
    }

    /// Applies `change`, and updates the values that are read without the lock.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let result = change(&mut state);
        let newest_segment = match state
            .faults
            .range(..=Subject::Segment(u64::MAX))
            .next_back()
        {
            Some((Subject::Segment(seq), _)) => *seq,
            _ => 0,
        };
        if newest_segment == 0 {
            state.compactions.clear();
        }
        // A log without a host never takes the list.
        state.to_wake.sort_unstable();
        state.to_wake.dedup();
        self.newest_segment.store(newest_segment, Ordering::Release);
        self.has_faults
            .store(!state.faults.is_empty(), Ordering::Release);
        result
    }

    /// Returns the damaged files.
    pub(crate) fn subjects(&self) -> Vec<Subject> {
        lock(&self.state).faults.keys().copied().collect()
    }

    /// Returns the number of the newest damaged segment.
    pub(crate) fn newest_segment(&self) -> Option<u64> {
        match self.newest_segment.load(Ordering::Acquire) {
            0 => None,
            seq => Some(seq),
        }
    }

    /// Returns the work that the node of `log` has to do.
    #[inline]
    pub(crate) fn needed_repair(&self, log: LogId) -> Repair {
        let mut repair = Repair::default();
        if self.has_faults.load(Ordering::Acquire) {
            let state = lock(&self.state);
            repair.damaged_snapshot = state.damaged_snapshot(log);
            repair.compact_upto = state.compactions.get(&log).copied().unwrap_or_default();
        }
        repair
    }

    /// Moves the groups whose repair has changed since the last call to `groups`.
    pub(crate) fn take_groups_to_wake(&self, groups: &mut Vec<GroupId>) {
        if self.has_faults.load(Ordering::Acquire) {
            groups.append(&mut lock(&self.state).to_wake);
        }
    }

    /// Returns the conditions that concern `log`. Group 0 also reports the snapshots of the other
    /// groups, which have no periodic checks.
    pub(crate) fn conditions(&self, log: LogId) -> Vec<Condition> {
        let concerns_log = |subject: &Subject| match subject {
            Subject::Snapshot(owner, _) => log == *owner || log == LogId::FIRST,
            Subject::Identity | Subject::Segment(_) => true,
        };
        let state = lock(&self.state);
        let faults = state
            .faults
            .iter()
            .filter(|(subject, _)| concerns_log(subject));
        faults
            .map(|(subject, fault)| condition(*subject, fault))
            .collect()
    }
}

/// Describes a fault for the health report, with the remedy for that kind of file.
fn condition(
    subject: Subject,
    Fault {
        file,
        offset,
        problem,
    }: &Fault,
) -> Condition {
    let remedy = match subject {
        Subject::Identity => IDENTITY_REMEDY,
        Subject::Segment(_) => &format!(
            "do not restart the node yet: it takes a snapshot and deletes the file, once it has applied the entries in it. \
             That needs a majority, free disk space, and on a host all groups running. If the node stops before, \
             run `{} log quarantine` on its directory. Check the disk",
            program_name()
        ),
        Subject::Snapshot(..) => SNAPSHOT_REMEDY,
    };
    let cause = format!("{} is damaged at byte {offset}: {problem}", file.display());
    Condition::warning(ProblemKind::DataDamaged, cause, remedy).subject(file.display().to_string())
}
