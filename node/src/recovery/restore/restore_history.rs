//! [`Restore`]: initializes the log of a new cluster's member with a past state from a backup, an
//! archive or a stopped node's directory. Every restore and recovery runs through it.

use std::any::type_name;
use std::io::{self, Write};

use quorate_consensus_api::{ChangePosition, Failure, Index, LogStorage, StateMachine};
use quorate_replica::internal::ClusterVersionInternals;
use quorate_replica::{Applier, ClusterVersion};
use tokio::sync::watch;

use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::backup::{BackupError, BackupInfo};
use crate::recovery::history::reach::Reach;
use crate::recovery::history::{Base, History, HistoryError, Until, entries_until};
use crate::recovery::restore::deferred_replay;
use crate::recovery::restore::deferred_replay::Header;
use crate::recovery::restore::new_log::{NewLog, SourceEnd};
use crate::recovery::restore::replay::{End, Replay};
use crate::recovery::restore::snapshot_copy::{self, copy_snapshot};
use crate::start_checks::refuse;
use crate::worker::block_on::{WriteSnapshot, block_on};

/// A restore that is ready to run. All methods block.
#[derive(Debug)]
pub struct Restore<H> {
    /// The source of the state and of the entries.
    history: H,
    /// The snapshot or the initial state at which the replay of entries begins.
    base: Base,
    /// The position at which the replay ends.
    end: End,
    new: NewLog,
}

impl<H: History> Restore<H> {
    /// Prepares the restore of exactly the state at `until`. It reads the entries once, so that a
    /// history that does not reach `until` is refused before anything is written.
    ///
    /// # Errors
    /// [`HistoryError`] if the history does not reach `until`, or has no entry before it.
    pub fn new(mut history: H, until: Until, new: NewLog) -> Result<Self, HistoryError> {
        let Reach { base, end, .. } = Reach::of(&mut history, until)?;
        let end = End::Before(end);
        if end.last() == Index::ZERO {
            let problem = format!("no entry precedes {until}; bootstrap an empty cluster instead");
            return Err(HistoryError::Source(problem));
        }
        Ok(Self {
            history,
            base,
            end,
            new,
        })
    }

    /// Prepares the recovery of everything that a node holds whose cluster has lost its quorum.
    pub(super) fn of_survivor(mut history: H, new: NewLog) -> Result<Self, HistoryError> {
        Ok(Self {
            base: history.base(Until::End)?,
            end: End::OfLog(history.info().last),
            history,
            new,
        })
    }

    /// Returns whether the history only refers to a database, and so does not hold the state.
    pub const fn needs_database(&self) -> bool {
        self.base.needs_database()
    }

    /// Applies the history to `machine`, and initializes the empty `log` with that state.
    ///
    /// # Errors
    /// [`HistoryError`] if the base is of another service, if `log` is not empty, or if reading,
    /// applying or writing fails.
    pub fn replay<S: StateMachine>(
        self,
        mut log: impl LogStorage,
        machine: S,
    ) -> Result<S, HistoryError> {
        self.base.check_service(&ServiceSignature::of::<S>())?;
        if let Some(backup) = self.unchanged_backup() {
            return self.restore_backup(&backup, log, machine);
        }
        let until = self.until();
        let end = self.source_end();
        self.new.attach(&mut log)?;
        let mut applier = Applier::open(machine, self.base.membership().clone())?;
        let mut replay = Replay::new(applier.erased_mut(), self.base, self.end, self.new.node)?;
        replay.apply(entries_until(self.history, replay.applied(), until))?;
        let mark = replay.save(&*log.snapshots(), &self.new.first_mark(self.end.last()))?;
        self.new.begin(&mut log, mark.index, end)?;
        Ok(applier.into_machine())
    }

    /// Returns the description of the base, if that is a backup and no entry follows it.
    fn unchanged_backup(&self) -> Option<BackupInfo> {
        let backup = self.base.backup.as_ref()?;
        (backup.info.index == self.end.last()).then(|| backup.info.clone())
    }

    /// Copies the base into `log`, and restores it into `machine`.
    fn restore_backup<S: StateMachine>(
        self,
        backup: &BackupInfo,
        log: impl LogStorage,
        machine: S,
    ) -> Result<S, HistoryError> {
        let restore = || {
            let mut applier = Applier::open(machine, self.new.membership.clone())?;
            let persisted = applier.erased().persisted_index().unwrap_or_default();
            if persisted > Index::ZERO {
                return Err(HistoryError::State(Failure(format!(
                    "it has a state of its own already, up to entry {persisted}; let it begin with none"
                ))));
            }
            let supported = ClusterVersion::with_machine(applier.machine().machine_version());
            let checked = supported.check(backup.version, "the backup");
            checked.map_err(Failure::from)?;
            let end = (self.end.last(), self.source_end());
            let mut state = self.base.into_bytes();
            copy_snapshot(&mut state, end, &self.new, log, Some(applier.erased_mut()))?;
            Ok(applier.into_machine())
        };
        restore().map_err(|error| match error {
            HistoryError::State(Failure(cause)) => HistoryError::Backup(BackupError::State {
                found: backup.service.clone(),
                expected: type_name::<S>().to_owned(),
                cause,
            }),
            error => error,
        })
    }

    /// Initializes the empty `log` with the base and the entries, which the node applies at its
    /// first start.
    ///
    /// # Errors
    /// [`HistoryError`] if `log` is not empty, or if reading or writing fails.
    pub fn defer(mut self, mut log: impl LogStorage) -> Result<(), HistoryError> {
        let last = self.end.last();
        self.new.attach(&mut log)?;
        let (_owner, owned) = watch::channel(());
        let deferred = block_on(log.snapshots().begin(&deferred_replay::mark_of(last)))?;
        let mut copy = WriteSnapshot::new(deferred, owned);
        self.copy_to(&mut copy)?;
        // The log comes first: a node refuses a log without its snapshot, but would start from a
        // snapshot without a log.
        self.new.begin(&mut log, last, self.source_end())?;
        Ok(copy.finish()?)
    }

    /// Writes the base and the entries for the node to replay at its first start.
    fn copy_to(&mut self, out: &mut dyn Write) -> Result<(), HistoryError> {
        let node = self.new.node;
        let not_copied = |error: io::Error| refuse(node, format!("it cannot be copied: {error}"));
        let until = self.until();
        if let Some(backup) = &self.base.backup {
            deferred_replay::write_service(&backup.service, out).map_err(not_copied)?;
        }
        if self.unchanged_backup().is_none() {
            let header = Header::of(&self.base, self.end);
            header.write_to(out).map_err(not_copied)?;
        }
        if let Some(snapshot) = &mut self.base.snapshot {
            io::copy(&mut snapshot.bytes, out).map_err(snapshot_copy::cause)?;
        }
        for entries in entries_until(&mut self.history, self.base.index(), until) {
            deferred_replay::write_entries(&entries?, out).map_err(not_copied)?;
        }
        Ok(())
    }

    const fn until(&self) -> Until {
        Until::Position(self.source_end().position)
    }

    const fn source_end(&self) -> SourceEnd {
        let position = match self.end {
            End::OfLog(last) => ChangePosition::after_entry(last),
            End::Before(position) => position,
        };
        SourceEnd {
            position,
            time: self.base.time(),
        }
    }
}
