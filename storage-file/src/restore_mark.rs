//! [`RestoreMark`]: the file that shows that a restore into a directory is incomplete.
//!
//! A partly restored directory has an empty log or none, so a node would bootstrap an empty cluster
//! there. A restore sets the mark before any other change, and removes it last.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_consensus_api::{GroupId, StorageError};
use quorate_durable::Access;
use quorate_durable::internal::LockedFile;

use crate::config::FileLogConfig;
use crate::disk::read_only::ReadOnlyFolder;
use crate::disk::{Folder, RealFolder};
use crate::format::segment::UNFINISHED;
use crate::log::{FileLog, LOCK};
use crate::replacement::is_log_file;

/// The name of the mark of a whole log. The mark of a group has the suffix `.GROUP`.
pub(crate) const FILE: &str = "RESTORING";

/// The right to restore into a directory, or into one group of a host's directory. No other restore
/// can begin there while this value exists. All methods block.
#[derive(Debug)]
pub struct RestoreMark {
    directory: PathBuf,
    path: PathBuf,
    _lock: LockedFile,
}

impl RestoreMark {
    /// Locks `directory`, which is created if it is missing. The mark is not set yet.
    ///
    /// # Errors
    /// [`StorageError::Locked`] while another restore runs there, or the error of the disk.
    pub fn lock(directory: &Path, group: Option<GroupId>) -> Result<Self, StorageError> {
        quorate_durable::create_directory(directory, Access::OwnerOnly)
            .map_err(|error| StorageError::io(error.operation, error.path)(error.cause))?;
        let handle = File::open(directory).map_err(StorageError::io("cannot open", directory))?;
        let name = group.map_or_else(|| FILE.to_owned(), |group| format!("{FILE}.{}", group.0));
        Ok(Self {
            directory: directory.to_owned(),
            path: directory.join(name),
            _lock: LockedFile::directory(handle).ok_or_else(|| locked(directory))?,
        })
    }

    /// Checks that the log in `directory` has no mark. Takes no lock.
    ///
    /// # Errors
    /// [`StorageError`] with the remedy for an incomplete restore.
    pub fn check(directory: &Path) -> Result<(), StorageError> {
        check_log(directory)
    }

    /// Returns the content of the mark, or `None` if the mark is not set.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn read(&self) -> Result<Option<Vec<u8>>, StorageError> {
        match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read
                .map(Some)
                .map_err(StorageError::io("cannot read", &self.path)),
        }
    }

    /// Sets the mark durably. A crash may leave the mark with only a part of `content`.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn set(&self, content: &[u8]) -> Result<(), StorageError> {
        let set = || {
            let mut file = File::options();
            file.write(true).create(true).truncate(false);
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut file, 0o600);
            let mut file = file.open(&self.path)?;
            file.write_all(content)?;
            file.set_len(content.len() as u64)?;
            quorate_durable::sync_all(&file)?;
            Ok(quorate_durable::sync_name(&self.path)?)
        };
        set().map_err(StorageError::io("cannot write", &self.path))
    }

    /// Removes the mark durably.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn remove(&self) -> Result<(), StorageError> {
        fs::remove_file(&self.path)
            .and_then(|()| Ok(quorate_durable::sync_directory(&self.directory)?))
            .map_err(StorageError::io("cannot remove", &self.path))
    }

    /// Removes the files of the log, and keeps all other files.
    ///
    /// # Errors
    /// [`StorageError::Locked`] while the log is open, or the error of the disk.
    pub fn remove_log(&self) -> Result<(), StorageError> {
        let error = || StorageError::io("cannot remove the log in", &self.directory);
        let lock = ReadOnlyFolder::new(self.directory.clone()).lock(LOCK);
        let _lock = lock
            .map_err(error())?
            .ok_or_else(|| locked(&self.directory))?;
        let is_removed = |name: &str| match name.strip_suffix(UNFINISHED) {
            // An unfinished segment has only its number.
            Some(stem) => is_log_file(stem) || u64::from_str_radix(stem, 16).is_ok(),
            None => name == LOCK || is_log_file(name),
        };
        let remove = || {
            for file in fs::read_dir(&self.directory)?.collect::<io::Result<Vec<_>>>()? {
                match file.file_name().to_str().is_some_and(is_removed) {
                    true if file.file_type()?.is_dir() => fs::remove_dir_all(file.path())?,
                    true => fs::remove_file(file.path())?,
                    false => {}
                }
            }
            Ok(quorate_durable::sync_directory(&self.directory)?)
        };
        remove().map_err(error())
    }

    /// Opens the log, although the directory has a mark.
    ///
    /// # Errors
    /// As for [`FileLog::open`].
    pub fn open_log(&self) -> Result<FileLog, StorageError> {
        FileLog::open_in_with_config(self.folder()?, FileLogConfig::default())
    }

    /// Returns the directory. A log that is opened in it ignores the mark.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn folder(&self) -> Result<Arc<dyn Folder>, StorageError> {
        let folder = RealFolder::open(&self.directory);
        let folder = folder.map_err(StorageError::io("cannot open", &self.directory))?;
        Ok(Arc::new(folder))
    }
}

fn locked(directory: &Path) -> StorageError {
    StorageError::Locked {
        path: directory.to_owned(),
    }
}

/// Fails if the restore of the whole log in `directory` is incomplete.
pub(crate) fn check_log(directory: &Path) -> Result<(), StorageError> {
    if directory.join(FILE).exists() {
        return Err(incomplete(directory, "into this directory"));
    }
    Ok(())
}

/// Fails if the restore of the whole log, or of any group, in `directory` is incomplete.
pub(crate) fn check_all(directory: &Path) -> Result<(), StorageError> {
    check_log(directory)?;
    let files = fs::read_dir(directory).map_err(StorageError::io("cannot list", directory))?;
    let group = files.flatten().find_map(|file| {
        let name = file.file_name();
        let suffix = name.to_str()?.strip_prefix(FILE)?.strip_prefix('.')?;
        suffix.parse::<u32>().ok()
    });
    match group {
        Some(group) => Err(incomplete(directory, &format!("of group {group}"))),
        None => Ok(()),
    }
}

fn incomplete(directory: &Path, subject: &str) -> StorageError {
    let problem = format!(
        "a restore or a recovery {subject} is incomplete; run the same command again, and let it finish"
    );
    StorageError::io("cannot open", directory)(io::Error::other(problem))
}
