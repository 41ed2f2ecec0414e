//! [`replay`]: opens a stopped directory, a backup or an archive for a [`Replay`].

use std::path::{Path, PathBuf};

use quorate_consensus_api::{Failure, GroupId, Index, LogTime, StateMachine, StorageError};
use quorate_node::internal::{
    Archive, BackupHistory, CommandCheck, History, HistoryError, RecoveryInternals, Replay,
    ReplayError, ReplayStart, Until, WallTimes, wait_for_history,
};
use quorate_node::{DiskError, DiskStateMachine, OnDisk};

use crate::offline::database::DatabaseCopy;
use crate::offline::error::OfflineError;
use crate::offline::files::check_empty;
use crate::offline::survivor::Survivor;

/// The usual name of the state directory within a data directory.
const STATE: &str = "state";

/// Prepares a replay of the data directory of a stopped node, of a backup file, or of an archive.
/// No file at `path` is changed. The replay blocks, and needs no runtime.
///
/// A directory covers the history that its node retains, and a backup has one state and no
/// commands. A node cannot start while a replay has its directory open. The cluster may never have
/// applied a directory's entries after `info().committed`. The replay holds the state and about
/// 1 MiB of entries with their responses in memory.
///
/// ```no_run
/// use quorate::{StateMachine, offline};
///
/// # fn find<S: StateMachine<Command: std::fmt::Debug + Sync> + Default>() -> Result<(), Box<dyn std::error::Error>> {
/// let mut replay = offline::replay("/backups/orders").open(S::default())?;
/// while let Some(step) = replay.step()? {
///     println!("{} {:?}", step.position, step.command);
/// }
/// # Ok(())
/// # }
/// ```
pub fn replay(path: impl Into<PathBuf>) -> ReplayBuilder {
    ReplayBuilder {
        path: path.into(),
        group: None,
        state_directory: None,
        start: Start::Earliest,
        until: Until::End,
    }
}

/// The source and the range of a [`replay`].
#[derive(Clone, Debug)]
#[must_use = "nothing is read before `open`"]
pub struct ReplayBuilder {
    path: PathBuf,
    group: Option<GroupId>,
    state_directory: Option<PathBuf>,
    start: Start,
    until: Until,
}

/// The entries of a stopped directory or of an archive.
pub struct StoredEntries {
    /// The source of the entries.
    pub history: Box<dyn History>,
    /// The first entry to read.
    pub first: Index,
    /// The log time before that entry, if it is known.
    pub time_before: Option<LogTime>,
    /// The wall times of the entries.
    pub wall_times: WallTimes,
}

/// The point at which a replay begins.
#[derive(Clone, Copy, Debug)]
enum Start {
    Earliest,
    At(Until),
    /// Like `At`, except that a time before the oldest state is no error.
    Since(Until),
}

impl ReplayBuilder {
    /// Begins with the command at this position or time. The replay restores the newest state
    /// before it, and skips the commands in between. By default it begins as early as it can,
    /// which is after the last gap of an archive.
    pub fn from(mut self, point: impl Into<Until>) -> Self {
        self.start = Start::At(point.into());
        self
    }

    /// Like [`from`](Self::from), for a caller that wants the commands, not the state at `point`.
    pub(super) fn since(mut self, point: Until) -> Self {
        self.start = Start::Since(point);
        self
    }

    /// Ends before the command at this position or time.
    pub fn until(mut self, point: impl Into<Until>) -> Self {
        self.until = point.into();
        self
    }

    /// Selects a group in the directory of a stopped host.
    pub fn group(mut self, group: impl Into<GroupId>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Names the directory of a stopped node's state on disk, unless that is `state` in its data
    /// directory.
    pub fn state_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.state_directory = Some(directory.into());
        self
    }

    /// Brings `machine`, which must be in its initial state, to the start of the replay.
    ///
    /// # Errors
    /// [`ReplayError`] if the source cannot be read, or does not reach the start.
    pub fn open<S: StateMachine>(self, machine: S) -> Result<Replay<S>, ReplayError<S::Command>> {
        let start = self.find_start()?;
        if start.needs_database() {
            let problem = "holds the log of a state on disk; replay it with `open_on_disk`";
            return Err(unsuitable(OfflineError::directory(&self.path, problem)).into());
        }
        start.replay(machine)
    }

    /// Opens the replay of a state on disk, whose database is created in the missing or empty
    /// directory `scratch`. `open` is as for [`OnDisk::open`]. Delete `scratch` afterwards, and
    /// never start a node on it.
    ///
    /// Once a member has taken a checkpoint, its directory has only the state in its database. That
    /// database is copied, and the replay begins after its last entry.
    ///
    /// # Errors
    /// As for [`open`](Self::open), or if `scratch` is not empty.
    pub fn open_on_disk<D: DiskStateMachine>(
        self,
        scratch: impl AsRef<Path>,
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Result<Replay<OnDisk<D>>, ReplayError<D::Command>> {
        let start = self.prepare_scratch(scratch.as_ref())?;
        let state = OnDisk::open(scratch, open).map_err(|error| Failure::with_sources(&*error))?;
        start.replay(state)
    }

    /// Opens the entries of the source, and no state. The log of a member is read from its oldest
    /// entry, and an archive from the base at which a replay would begin.
    pub(super) fn open_entries(
        &self,
        check: &mut CommandCheck,
    ) -> Result<StoredEntries, HistoryError> {
        if self.path.is_dir() && !Archive::exists(&self.path) {
            let mut survivor = wait_for_history(Survivor::open(&self.path)).map_err(unsuitable)?;
            // The entries may be intact although the snapshot is damaged.
            if let Ok(base) = survivor.base(Until::End) {
                base.check_commands(check)?;
            }
            let first = survivor.log().first();
            let mut wall_times = WallTimes::default();
            wall_times.read(&mut survivor, first);
            return Ok(StoredEntries {
                first,
                wall_times,
                time_before: None,
                history: Box::new(survivor),
            });
        }
        let (mut history, base) = self.find_start()?.into_parts();
        let (first, time_before) = (base.index().next(), Some(base.time()));
        base.check_commands(check)?;
        Ok(StoredEntries {
            wall_times: WallTimes::of(&mut *history),
            history,
            first,
            time_before,
        })
    }

    fn prepare_scratch(&self, scratch: &Path) -> Result<ReplayStart, HistoryError> {
        check_empty(scratch).map_err(unsuitable)?;
        let start = self.find_start()?;
        if start.needs_database() {
            let state = self.state_directory.clone();
            let copy = DatabaseCopy::new(state.unwrap_or_else(|| self.path.join(STATE)), scratch);
            copy.check_source().map_err(unsuitable)?;
            tracing::info!("copying the database");
            copy.run_or_undo()?;
        }
        Ok(start)
    }

    fn find_start(&self) -> Result<ReplayStart, HistoryError> {
        let history = open_history(&self.path, self.group)?;
        match self.start {
            Start::Earliest => ReplayStart::find(history, None, self.until),
            Start::At(from) => ReplayStart::find(history, Some(from), self.until),
            Start::Since(since) => ReplayStart::find_since(history, since, self.until),
        }
    }
}

/// Opens the backup, the archive or the stopped node's directory at `path`, or `group` in the
/// directory of a host.
pub(super) fn open_history(
    path: &Path,
    group: Option<GroupId>,
) -> Result<Box<dyn History>, HistoryError> {
    let metadata = path.metadata();
    let is_directory = metadata
        .map_err(StorageError::io("cannot read", path))?
        .is_dir();
    Ok(if let Some(group) = group {
        Box::new(wait_for_history(Survivor::open_group(path, group)).map_err(unsuitable)?)
    } else if !is_directory {
        Box::new(BackupHistory::open(path)?)
    } else if Archive::exists(path) {
        Box::new(Archive::open(path)?)
    } else {
        Box::new(wait_for_history(Survivor::open(path)).map_err(unsuitable)?)
    })
}

fn unsuitable(error: OfflineError) -> HistoryError {
    match error {
        OfflineError::Backup(error) => error.into(),
        OfflineError::Log(error) => error.into(),
        OfflineError::History(error) => error,
        error => HistoryError::Source(error.to_string()),
    }
}
