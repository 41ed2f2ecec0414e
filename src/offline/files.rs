//! Lists and copies directories, and removes the files of an attempt that has failed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_consensus_api::StorageError;
use quorate_durable::Access;

use crate::offline::error::OfflineError;

/// Checks that `directory` is missing or empty. Hidden files and the `lost+found` of a mounted
/// volume do not count.
pub(super) fn check_empty(directory: &Path) -> Result<(), OfflineError> {
    check_empty_except(directory, directory)
}

/// Checks `directory` like [`check_empty`], but ignores the subdirectory that leads to `ignored`.
pub(super) fn check_empty_except(directory: &Path, ignored: &Path) -> Result<(), OfflineError> {
    let counts = |name: &OsString| {
        name != "lost+found"
            && !name.as_encoded_bytes().starts_with(b".")
            && !ignored.starts_with(directory.join(name))
    };
    match names_in(directory)?.into_iter().filter(counts).min() {
        None => Ok(()),
        Some(name) => Err(OfflineError::directory(
            directory,
            format!(
                "is not empty: it contains {}; choose an empty or a new directory",
                name.display()
            ),
        )),
    }
}

/// Returns the names in a directory. A missing directory has none.
pub(super) fn names_in(directory: &Path) -> Result<Vec<OsString>, StorageError> {
    let names = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    match names {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(StorageError::io("cannot list", directory)),
    }
}

/// Copies a file or a directory without the paths that `is_copied` rejects, and syncs the copy.
pub(super) fn copy_tree(
    from: &Path,
    to: &Path,
    is_copied: &dyn Fn(&Path) -> bool,
) -> Result<(), StorageError> {
    if from.is_dir() {
        quorate_durable::create_directory(to, Access::OwnerOnly).map_err(storage_error)?;
        for name in names_in(from)? {
            if is_copied(&from.join(&name)) {
                copy_tree(&from.join(&name), &to.join(name), is_copied)?;
            }
        }
        return quorate_durable::sync_directory(to).map_err(storage_error);
    }
    let mut original = File::open(from).map_err(StorageError::io("cannot read", from))?;
    let mut options = File::options();
    std::os::unix::fs::OpenOptionsExt::mode(options.write(true).create_new(true), 0o600);
    let copied = options.open(to).and_then(|mut copy| {
        io::copy(&mut original, &mut copy).and_then(|_| quorate_durable::sync_all(&copy))
    });
    copied.map_err(StorageError::io("cannot copy to", to))
}

/// Removes a file, if it exists.
pub(super) fn remove_file(path: &Path) -> Result<(), StorageError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StorageError::io("cannot remove", path)),
    }
}

/// Removes a directory with its content, if it exists.
pub(super) fn remove_tree(path: &Path) -> Result<(), StorageError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StorageError::io("cannot remove", path)),
    }
}

pub(super) fn storage_error(error: quorate_durable::Error) -> StorageError {
    StorageError::io(error.operation, error.path)(error.cause)
}

/// A directory and those of its ancestors that are missing now. Dropping this value removes them
/// again if they are empty.
#[derive(Debug)]
pub(super) struct NewDirectories(Vec<PathBuf>);

impl NewDirectories {
    pub(super) fn of(path: &Path) -> Self {
        let missing = path.ancestors().take_while(|path| !path.exists());
        Self(missing.map(Path::to_owned).collect())
    }
}

impl Drop for NewDirectories {
    fn drop(&mut self) {
        for directory in &self.0 {
            let _ = fs::remove_dir(directory);
        }
    }
}
