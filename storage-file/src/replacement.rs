//! [`LogReplacement`]: replaces the log in a directory by another log, and keeps the old log.
//!
//! The directory may be a mount point, and may hold other files. So the log's files are moved one
//! by one, and each step can be repeated after a crash.
//!
//! | subdirectory | meaning |
//! |---|---|
//! | `engine-change.partial` | the new log is being written; the old log is still in use |
//! | `engine-change.next` with `replaced` | the new log is complete; the old files move into `replaced` |
//! | `engine-change.next` | the new files move into the directory |
//! | `engine-change.old` | the old log, which counts as a copy, so that no node starts on it |
//!
//! While `engine-change.next` exists, nothing else opens the log.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use quorate_consensus_api::StorageError;
use quorate_durable::Access;
use quorate_durable::internal::LockedFile;
use quorate_text::program_name;

use crate::disk::read_only::ReadOnlyFolder;
use crate::disk::{Folder, Lock};
use crate::format::{copy_guard, identity, segment, stop_file};
use crate::log::LOCK;
use crate::snapshots;

const PARTIAL: &str = "engine-change.partial";
pub(crate) const NEXT: &str = "engine-change.next";
const REPLACED: &str = "replaced";
const OLD: &str = "engine-change.old";

/// The directory of a stopped node whose log is being replaced. No node can start there while this
/// value exists. Dropping it removes a new log that was not committed. All methods block.
pub struct LogReplacement {
    directory: PathBuf,
    /// Excludes nodes, but not readers.
    _log_lock: Box<dyn Lock>,
    /// Excludes other replacements.
    _directory_lock: LockedFile,
}

impl LogReplacement {
    /// Locks the log in `directory`. Completes an interrupted replacement if it was committed, and
    /// discards it otherwise.
    ///
    /// # Errors
    /// [`StorageError::Locked`] while another process uses the log, or the error of the disk.
    pub fn begin(directory: &Path) -> Result<Self, StorageError> {
        let locked = || StorageError::Locked {
            path: directory.to_owned(),
        };
        let handle = File::open(directory).map_err(StorageError::io("cannot open", directory))?;
        let directory_lock = LockedFile::directory(handle).ok_or_else(locked)?;
        let log_lock = ReadOnlyFolder::new(directory.to_owned()).lock(LOCK);
        let log_lock = log_lock.map_err(StorageError::io("cannot lock", directory))?;
        let replacement = Self {
            directory: directory.to_owned(),
            _log_lock: log_lock.ok_or_else(locked)?,
            _directory_lock: directory_lock,
        };
        let resumed = remove(&replacement.new_log()).and_then(|()| replacement.move_files());
        resumed.map_err(replacement.error())?;
        Ok(replacement)
    }

    /// Returns the directory of the log that a replacement in `directory` has kept.
    pub fn old_log(directory: &Path) -> PathBuf {
        directory.join(OLD)
    }

    /// Returns whether a committed replacement in `directory` has not moved all files yet.
    pub fn is_interrupted(directory: &Path) -> bool {
        directory.join(NEXT).exists()
    }

    /// Returns the missing directory in which the caller creates the new log.
    pub fn new_log(&self) -> PathBuf {
        self.directory.join(PARTIAL)
    }

    /// Removes the log that an earlier replacement has kept.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn remove_old_log(&self) -> Result<(), StorageError> {
        remove(&Self::old_log(&self.directory)).map_err(self.error())
    }

    /// Puts the closed [new log](Self::new_log) in place of the current log. The current log
    /// becomes the [old log](Self::old_log), or is deleted if an old log exists.
    ///
    /// # Errors
    /// The error of the disk. The next [`begin`](Self::begin) completes or discards the replacement.
    pub fn commit(self) -> Result<(), StorageError> {
        let commit = || {
            quorate_durable::create_directory(&self.new_log().join(REPLACED), Access::OwnerOnly)?;
            quorate_durable::rename(&self.new_log(), &self.directory.join(NEXT))?;
            self.move_files()
        };
        commit().map_err(self.error())
    }

    /// Executes the remaining steps of a committed replacement, if there is one.
    fn move_files(&self) -> io::Result<()> {
        let next = self.directory.join(NEXT);
        if !next.try_exists()? {
            return Ok(());
        }
        let replaced = next.join(REPLACED);
        if replaced.try_exists()? {
            move_log(&self.directory, &replaced)?;
            let old = Self::old_log(&self.directory);
            if old.try_exists()? {
                remove(&replaced)?;
            } else {
                mark_as_copy(&replaced)?;
                quorate_durable::rename(&replaced, &old)?;
            }
        }
        // Otherwise `replaced` could return after a crash, and receive the new files.
        quorate_durable::sync_directory(&next)?;
        move_log(&next, &self.directory)?;
        remove(&next)?;
        Ok(quorate_durable::sync_directory(&self.directory)?)
    }

    fn error(&self) -> impl FnOnce(io::Error) -> StorageError {
        StorageError::io("cannot replace the log in", self.directory.clone())
    }
}

impl Drop for LogReplacement {
    fn drop(&mut self) {
        // The next replacement reports a directory that cannot be removed.
        let _ = remove(&self.new_log());
    }
}

impl fmt::Debug for LogReplacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LogReplacement")
            .field(&self.directory)
            .finish()
    }
}

/// Returns the error for a `directory` whose files are partly replaced.
pub(crate) fn interrupted(directory: &Path) -> StorageError {
    let problem = format!(
        "a change of engine was interrupted; run `{} change-engine` on it again",
        program_name()
    );
    StorageError::io("cannot open", directory)(io::Error::other(problem))
}

/// Returns whether `name` is a file or a subdirectory of a log, apart from its lock.
pub fn is_log_file(name: &str) -> bool {
    let fixed = [
        identity::FILE,
        copy_guard::FILE,
        stop_file::FILE,
        crate::notes::FILE,
        crate::format::synced::FILE,
        snapshots::DIRECTORY,
    ];
    fixed.contains(&name) || segment::seq_of(name).is_some()
}

/// Moves the files of a log durably. They keep their file numbers, so the log is no copy.
fn move_log(from: &Path, to: &Path) -> io::Result<()> {
    for file in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        if file.file_name().to_str().is_some_and(is_log_file) {
            quorate_durable::rename(&file.path(), &to.join(file.file_name()))?;
        }
    }
    quorate_durable::sync_directory(to)?;
    Ok(quorate_durable::sync_directory(from)?)
}

/// Replaces the copy guard of a log by a copy of itself.
fn mark_as_copy(directory: &Path) -> io::Result<()> {
    let guard = directory.join(copy_guard::FILE);
    if guard.try_exists()? {
        let temporary = guard.with_extension("copy");
        quorate_durable::replace_file(&guard, &temporary, &fs::read(&guard)?, Access::OwnerOnly)?;
    }
    Ok(())
}

/// Removes a directory, if it exists.
fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
