//! [`Destination`]: the directory that a restore or a recovery fills.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf, absolute};

use quorate_consensus_api::{GroupId, StateMachine, StorageError};
use quorate_node::EngineKind;
use quorate_node::internal::{History, HistoryError, NewLog, Restore, Until, run_on_thread};
use quorate_storage_file::StoppedLog;
use quorate_storage_file::internal::RestoreMark;

use crate::offline::database::DatabaseCopy;
use crate::offline::error::OfflineError;
use crate::offline::files::{NewDirectories, check_empty, check_empty_except, remove_file};
use crate::offline::new_member::NewMember;

/// The directory of a new log, with the directory of its state on disk.
///
/// It has a [mark](RestoreMark) until it is complete, so no node starts there after an
/// interruption, and the next attempt begins anew. Dropping an incomplete destination removes what
/// this attempt has created.
#[derive(Debug)]
pub struct Destination {
    pub(super) mark: RestoreMark,
    database: Option<DatabaseCopy>,
    /// The files outside of the log that belong to the result.
    other_files: Vec<PathBuf>,
    on_drop: OnDrop,
    _directories: NewDirectories,
}

/// What the drop of a [`Destination`] removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OnDrop {
    Nothing,
    /// The mark is that of an interrupted attempt.
    Log,
    LogAndMark,
}

impl Destination {
    /// Marks `directory`, which must hold no log, apart from that of an interrupted attempt. Blocks.
    ///
    /// # Errors
    /// [`OfflineError`] if a directory is not suitable, or cannot be written.
    pub fn begin(directory: &Path, database: Option<&DatabaseCopy>) -> Result<Self, OfflineError> {
        let mut destination = Self::lock(directory, None, database)?;
        let is_repeated = destination.is_repeated()?;
        if !is_repeated {
            check_no_log(directory)?;
        }
        // This also refuses a node that has locked the directory, and has no log yet.
        destination.mark.remove_log()?;
        destination.set_mark()?;
        destination.on_drop = if is_repeated {
            OnDrop::Log
        } else {
            OnDrop::LogAndMark
        };
        Ok(destination)
    }

    /// Marks the directory `log` like [`begin`](Self::begin). It is the log of the data directory
    /// `data`, which must have no other files.
    ///
    /// # Errors
    /// As for [`begin`](Self::begin).
    pub fn begin_within(
        data: &Path,
        log: &Path,
        database: Option<&DatabaseCopy>,
    ) -> Result<Self, OfflineError> {
        // `begin` judges an existing log, and the files of an interrupted attempt.
        let holds_log = |directory| {
            let found = StoppedLog::locate(directory);
            found.is_some_and(|found| absolute(found).ok() == absolute(log).ok())
        };
        if !holds_log(data) {
            check_empty_except(data, log)?;
        }
        if !holds_log(log) {
            check_empty(log)?;
        }
        Self::begin(log, database)
    }

    /// Makes `file` a part of the result, which the caller writes before the log. Removes the file
    /// of an interrupted attempt.
    ///
    /// # Errors
    /// [`OfflineError`] if the file cannot be removed.
    pub fn include(&mut self, file: PathBuf) -> Result<(), OfflineError> {
        remove_file(&file)?;
        self.other_files.push(file);
        Ok(())
    }

    /// Leaves the state directory empty, because the log holds the whole state.
    pub fn omit_database(&mut self) {
        self.database = None;
    }

    /// Unlocks the directory, and leaves the mark, which a later attempt takes over.
    #[cfg(feature = "client")]
    pub(super) fn leave_marked(mut self) {
        self.on_drop = OnDrop::Nothing;
    }

    /// Locks `directory` for the restore of its log, or of its `group`, and checks `database`.
    pub(super) fn lock(
        directory: &Path,
        group: Option<GroupId>,
        database: Option<&DatabaseCopy>,
    ) -> Result<Self, OfflineError> {
        database.map_or(Ok(()), DatabaseCopy::check_source)?;
        let directories = NewDirectories::of(directory);
        Ok(Self {
            mark: RestoreMark::lock(directory, group)?,
            database: database.cloned(),
            other_files: Vec::new(),
            on_drop: OnDrop::Nothing,
            _directories: directories,
        })
    }

    /// Returns whether an interrupted attempt has left its mark.
    pub(super) fn is_repeated(&self) -> Result<bool, StorageError> {
        Ok(self.mark.read()?.is_some())
    }

    /// Sets the mark. It names the state directory, which only then may be emptied again.
    pub(super) fn set_mark(&self) -> Result<(), OfflineError> {
        let Some(database) = &self.database else {
            return Ok(self.mark.set(&[])?);
        };
        let state =
            absolute(&database.to).map_err(StorageError::io("cannot find", &database.to))?;
        let state = state.as_os_str().as_bytes();
        if self.mark.read()?.as_deref() == Some(state) {
            database.remove_copy()?;
        } else {
            check_empty(&database.to)?;
        }
        Ok(self.mark.set(state)?)
    }

    /// Creates the log of `member` with the state that `history` had at `until`. Returns `machine`
    /// with that state.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause.
    pub async fn restore<S: StateMachine>(
        self,
        history: impl History + 'static,
        until: Until,
        engine: EngineKind,
        member: &NewMember,
        machine: S,
    ) -> Result<S, OfflineError> {
        let new = new_log(&history, member, engine)?;
        on_thread(move || {
            let restore = Restore::new(history, until, new)?;
            let machine = restore.replay(self.mark.open_log()?, machine)?;
            self.finish().map(|()| machine)
        })
        .await
    }

    /// Creates the log of `member` like [`restore`](Self::restore), but without the state machine.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause.
    pub async fn restore_deferred(
        self,
        history: impl History + 'static,
        until: Until,
        engine: EngineKind,
        member: &NewMember,
    ) -> Result<(), OfflineError> {
        let new = new_log(&history, member, engine)?;
        on_thread(move || {
            let restore = Restore::new(history, until, new)?;
            self.check_database(&restore)?;
            restore.defer(self.mark.open_log()?)?;
            self.finish()
        })
        .await
    }

    /// Checks that there is a database to copy, if `restore` needs a database.
    pub(super) fn check_database(
        &self,
        restore: &Restore<impl History>,
    ) -> Result<(), OfflineError> {
        if self.database.is_none() && restore.needs_database() {
            let problem =
                "the source holds only the log of a state on disk; name its state directory, too";
            return Err(HistoryError::Source(problem.to_owned()).into());
        }
        Ok(())
    }

    /// Copies the database, and removes the mark. The log must be complete and closed.
    pub(super) fn finish(mut self) -> Result<(), OfflineError> {
        if let Some(database) = &self.database {
            database.run_or_undo()?;
        }
        self.on_drop = OnDrop::Nothing;
        Ok(self.mark.remove()?)
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        // The mark stays with a log that cannot be removed, and the next attempt reports the cause.
        if self.on_drop != OnDrop::Nothing
            && self.mark.remove_log().is_ok()
            && self.on_drop == OnDrop::LogAndMark
            && self
                .other_files
                .iter()
                .all(|file| remove_file(file).is_ok())
        {
            let _ = self.mark.remove();
        }
    }
}

fn check_no_log(directory: &Path) -> Result<(), OfflineError> {
    let Some(existing) = StoppedLog::locate(directory) else {
        return Ok(());
    };
    let content = match StoppedLog::open(&existing) {
        Ok(log) => format!(
            "the log of node {} of cluster {}",
            log.node(),
            log.cluster()
        ),
        Err(error @ StorageError::Locked { .. }) => return Err(error.into()),
        Err(_) => "files of a log".to_owned(),
    };
    let problem = format!("holds {content}; choose an empty or a new directory");
    Err(OfflineError::directory(&existing, problem))
}

/// Checks the name and the members of the new cluster, and describes the log of `member`.
fn new_log(
    history: &dyn History,
    member: &NewMember,
    engine: EngineKind,
) -> Result<NewLog, OfflineError> {
    let new = NewLog::new(&member.cluster, member.node, engine.name)?;
    Ok(new.succeeding(history.info().cluster.as_str())?)
}

/// Runs `work` on another thread, because a state machine may block.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OfflineError> + Send + 'static,
) -> Result<T, OfflineError> {
    run_on_thread(work).await.map_err(HistoryError::State)?
}
