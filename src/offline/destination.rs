//! [`Destination`]: the directory that a restore or a recovery fills, and cleans up after a
//! failure.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_consensus_api::StorageError;
use quorate_node::EngineKind;
use quorate_storage_file::{FileLog, StoppedLog};

use crate::offline::error::OfflineError;
use crate::offline::new_member::NewMember;

/// Checks that `directory` is missing or empty. Hidden files and the `lost+found` of a mounted
/// volume do not count.
///
/// # Errors
/// [`OfflineError`] with the name of a file in the directory.
pub fn check_empty(directory: &Path) -> Result<(), OfflineError> {
    let counts =
        |name: &OsString| name != "lost+found" && !name.as_encoded_bytes().starts_with(b".");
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

/// A directory that is being filled. Dropping this value removes everything that was created since,
/// unless it is [kept](Self::keep).
pub(super) struct Destination {
    path: PathBuf,
    /// The names that were in the directory before. `None` if nothing is to be removed.
    before: Option<Vec<OsString>>,
    /// The directory and those of its ancestors that were missing, the innermost first.
    missing: Vec<PathBuf>,
}

impl Destination {
    /// Records the content of the directory `path`, which may be missing.
    pub(super) fn new(path: &Path) -> Result<Self, StorageError> {
        let missing = path
            .ancestors()
            .take_while(|path| !path.exists())
            .map(Path::to_owned)
            .collect();
        Ok(Self {
            path: path.to_owned(),
            before: Some(names_in(path)?),
            missing,
        })
    }

    /// Opens the log of `member`. An empty log of the same member, which an interrupted attempt
    /// leaves, is accepted.
    pub(super) fn open(
        member: &NewMember,
        engine: EngineKind,
    ) -> Result<(Self, FileLog), OfflineError> {
        let path = &member.directory;
        let existing = StoppedLog::locate(&member.directory);
        if let Some(existing) = &existing {
            let log = StoppedLog::open(existing).map_err(|error| match error {
                StorageError::Locked { .. } => error.into(),
                _ => OfflineError::directory(
                    existing,
                    "holds files of a log; choose an empty or a new directory",
                ),
            })?;
            let node = log.node();
            let cluster = log.cluster();
            if (existing, node, cluster, log.engine_name())
                != (path, member.node, &member.cluster.name, engine.name.0)
            {
                let problem = format!(
                    "holds the log of node {node} of cluster {cluster}; choose an empty or a new directory"
                );
                return Err(OfflineError::directory(existing, problem));
            }
        }
        let mut destination = Self::new(path)?;
        // Remove nothing from a directory that has a log, or that another process has locked.
        let before = destination.before.take();
        let log = FileLog::open(path)?;
        destination.before = before.filter(|_| existing.is_none());
        Ok((destination, log))
    }

    /// Keeps the created files after a successful restore or recovery.
    pub(super) fn keep(mut self) {
        self.before = None;
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        let Some(before) = &self.before else { return };
        // A file that cannot be removed is reported by the next attempt.
        for name in names_in(&self.path)
            .unwrap_or_default()
            .iter()
            .filter(|name| !before.contains(name))
        {
            let path = self.path.join(name);
            let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        }
        let _ = self.missing.iter().try_for_each(fs::remove_dir);
    }
}
