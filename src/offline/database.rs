//! [`DatabaseCopy`]: copies the directory of a state on disk, without opening its database.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use quorate_consensus_api::StorageError;
use quorate_durable::Access;

use crate::offline::error::OfflineError;
use crate::offline::files::{NewDirectories, copy_tree, names_in, remove_tree, storage_error};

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

    /// Checks that there is a database to copy.
    pub(super) fn check_source(&self) -> Result<(), OfflineError> {
        names_in(&self.from)?;
        if !Self::holds_database(&self.from) {
            let problem =
                "holds no database; name the survivor's state directory, which contains db-N";
            return Err(OfflineError::directory(&self.from, problem));
        }
        Ok(())
    }

    /// Copies the databases, and removes the created files again after a failure.
    pub(super) fn run_or_undo(&self) -> Result<(), StorageError> {
        let _directories = NewDirectories::of(&self.to);
        self.run().inspect_err(|_| drop(self.remove_copy()))
    }

    /// Removes the databases of an earlier copy, which may be incomplete.
    pub(super) fn remove_copy(&self) -> Result<(), StorageError> {
        let names = names_in(&self.to)?;
        let copied = names
            .iter()
            .filter(|name| is_database(name) || *name == INCOMPLETE);
        copied
            .map(|name| self.to.join(name))
            .try_for_each(|path| remove_tree(&path))
    }

    /// Copies the databases durably. Each gets its name only once it is complete.
    fn run(&self) -> Result<(), StorageError> {
        quorate_durable::create_directory(&self.to, Access::OwnerOnly).map_err(storage_error)?;
        let incomplete = self.to.join(INCOMPLETE);
        let names = names_in(&self.from)?;
        for name in names.iter().filter(|name| is_database(name)) {
            copy_tree(&self.from.join(name), &incomplete, &|_| true)?;
            quorate_durable::rename(&incomplete, &self.to.join(name)).map_err(storage_error)?;
        }
        Ok(())
    }
}

fn has_prefix(name: &OsString, prefix: &str) -> bool {
    name.as_encoded_bytes().starts_with(prefix.as_bytes())
}

fn is_database(name: &OsString) -> bool {
    has_prefix(name, DATABASE) || has_prefix(name, RECEIVED)
}
