//! [`DatabaseCopy`]: copies the directory of a state on disk, without opening its database.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use quorate_consensus_api::StorageError;
use quorate_durable::Access;

use crate::offline::destination::{Destination, check_empty, names_in};
use crate::offline::error::OfflineError;

/// Prefixes of the subdirectories that hold a database, and a received copy that is not installed
/// yet.
const DATABASE: &str = "db-";
const RECEIVED: &str = "received-";
/// The name of an incomplete copy. A node removes such a directory at its start.
const INCOMPLETE: &str = "tmp-recovered";

/// The directory of a survivor's [state on disk](crate::disk::OnDisk), and the directory for the
/// new member's copy of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DatabaseCopy {
    pub(super) from: PathBuf,
    pub(super) to: PathBuf,
}

impl DatabaseCopy {
    /// Describes a copy of the state directory `from`, which is only read. The directory `to` must
    /// be missing or empty.
    pub fn new(from: impl Into<PathBuf>, to: impl Into<PathBuf>) -> Self {
        Self {
            from: from.into(),
            to: to.into(),
        }
    }

    /// Returns whether `directory` holds the database of a state on disk.
    pub fn holds_database(directory: &Path) -> bool {
        names_in(directory).is_ok_and(|names| names.iter().any(|name| has_prefix(name, DATABASE)))
    }

    /// Checks both directories.
    pub(super) fn check(&self) -> Result<(), OfflineError> {
        names_in(&self.from)?;
        if !Self::holds_database(&self.from) {
            let problem =
                "holds no database; name the survivor's state directory, which contains db-N";
            return Err(OfflineError::directory(&self.from, problem));
        }
        check_empty(&self.to)
    }

    /// Copies the databases, and removes the created files again after a failure.
    pub(super) fn run_or_undo(&self) -> Result<(), StorageError> {
        let destination = Destination::new(&self.to)?;
        self.run()?;
        destination.keep();
        Ok(())
    }

    /// Copies the databases durably. Each gets its name only once it is complete.
    fn run(&self) -> Result<(), StorageError> {
        quorate_durable::create_directory(&self.to, Access::OwnerOnly).map_err(storage_error)?;
        let incomplete = self.to.join(INCOMPLETE);
        let names = names_in(&self.from)?;
        for name in names
            .iter()
            .filter(|name| has_prefix(name, DATABASE) || has_prefix(name, RECEIVED))
        {
            copy_tree(&self.from.join(name), &incomplete)?;
            quorate_durable::rename(&incomplete, &self.to.join(name)).map_err(storage_error)?;
        }
        Ok(())
    }
}

fn has_prefix(name: &OsString, prefix: &str) -> bool {
    name.as_encoded_bytes().starts_with(prefix.as_bytes())
}

/// Copies a file or a directory, and syncs the copy.
fn copy_tree(from: &Path, to: &Path) -> Result<(), StorageError> {
    if from.is_dir() {
        quorate_durable::create_directory(to, Access::OwnerOnly).map_err(storage_error)?;
        names_in(from)?
            .iter()
            .try_for_each(|name| copy_tree(&from.join(name), &to.join(name)))?;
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

fn storage_error(error: quorate_durable::Error) -> StorageError {
    StorageError::io(error.operation, error.path)(error.cause)
}
