//! [`StoppedLog`]: read-only access to the log of a stopped node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fs, io};

use quorate_consensus_api::{
    Batch, GroupId, Identity, LogStorage, NodeId, Recovered, SnapshotStorage, StopRecord,
    StorageError, WriteSeq,
};
use quorate_text::program_name;

use crate::config::FileLogConfig;
use crate::disk::read_only::ReadOnlyFolder;
use crate::error::NO_GROUP;
use crate::format::identity::{self, Owner};
use crate::format::operation::LogId;
use crate::format::stop_file::{SUBDIRECTORY, StopFile};
use crate::format::{copy_guard, segment};
use crate::log::FileLog;
use crate::reader::FileReader;
use crate::snapshots::{FileSnapshots, SnapshotDirectory, directory_name};
use crate::startup::{set_aside, validation};
use crate::{location, recovery, replacement, restore_mark, snapshots};

const READ_ONLY: StorageError = StorageError::Unsupported {
    what: "this log is open only for reading",
};

/// The log of a stopped node, as a [`LogStorage`] that rejects writes. No file is changed, so the
/// directory may be on a read-only disk, and a copy stays a copy that no node starts from. No node
/// can start in the directory while this value exists.
#[derive(Debug)]
pub struct StoppedLog {
    log: FileLog,
    owner: Owner,
    is_copy: bool,
    /// The group that was selected in the directory of a host.
    group: Option<GroupId>,
    /// The log that is read. Known once it is attached.
    id: LogId,
}

impl StoppedLog {
    /// Returns the directory of the log that belongs to `path`: `path` itself or, if only that
    /// holds a log, its subdirectory `log`, or the directory that its file `wal-dir` names. Returns
    /// `None` if none of them holds a log.
    pub fn locate(path: &Path) -> Option<PathBuf> {
        let is_log_file = |name: &str| {
            [identity::FILE, replacement::NEXT, restore_mark::FILE].contains(&name)
                || segment::seq_of(name).is_some()
        };
        let holds_log = |path: &&PathBuf| {
            fs::read_dir(path)
                .into_iter()
                .flatten()
                .flatten()
                .any(|file| file.file_name().to_str().is_some_and(is_log_file))
        };
        // The snapshots remain of a log that was lost or set aside.
        let holds_snapshots = |path: &&PathBuf| path.join(snapshots::DIRECTORY).is_dir();
        let mut paths = vec![path.to_owned(), path.join(SUBDIRECTORY)];
        paths.extend(location::candidates(path));
        paths
            .iter()
            .find(holds_log)
            .or_else(|| paths.iter().find(holds_snapshots))
            .cloned()
    }

    /// Opens the log in the directory `path`, and reads its owner.
    ///
    /// # Errors
    /// [`StorageError::Locked`] while a node uses the directory; another [`StorageError`] if it
    /// holds no log, or if the owner is unreadable.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        let path = path.as_ref();
        restore_mark::check_log(path)?;
        let directory = Arc::new(ReadOnlyFolder::new(path.to_owned()));
        let log = FileLog::open_in_with_config(directory.clone(), FileLogConfig::default())?;
        if !validation::exists(&*directory)? {
            return Err(no_log(path));
        }
        let owner = identity::owner(&*directory)?;
        let is_copy = match copy_guard::check(&*directory, owner.store, false) {
            Err(StorageError::Moved { .. }) => true,
            checked => checked.map(|()| false)?,
        };
        Ok(Self {
            log,
            owner,
            is_copy,
            group: None,
            id: LogId::FIRST,
        })
    }

    /// Selects the log of `group`. Without a group, the directory of a host is refused.
    #[must_use]
    pub const fn in_group(mut self, group: GroupId) -> Self {
        self.group = Some(group);
        self
    }

    /// Returns the name of the log's cluster.
    pub fn cluster(&self) -> &str {
        &self.owner.cluster
    }

    /// Returns the ID of the log's node.
    pub const fn node(&self) -> NodeId {
        NodeId(self.owner.node)
    }

    /// Returns the name of the engine that wrote the log.
    pub fn engine_name(&self) -> &str {
        &self.owner.engine
    }

    /// Returns the groups that have a log in the directory, once the log is attached.
    pub fn groups(&self) -> Vec<GroupId> {
        let logs = self.log.resources.shared.logs();
        logs.iter().map(|(id, _)| id.group).collect()
    }

    /// Returns whether the directory was copied or moved since the node last wrote to it.
    pub const fn is_copy(&self) -> bool {
        self.is_copy
    }

    fn snapshot_directory(&self) -> SnapshotDirectory {
        let name = (self.id != LogId::FIRST).then(|| directory_name(self.id, self.owner.store));
        SnapshotDirectory::new(self.log.resources.directory.clone(), name)
    }
}

/// Returns the error for a directory without a log.
pub(crate) fn no_log(path: &Path) -> StorageError {
    let problem = "there is no log in this directory; name the data directory of a stopped node";
    quarantined(path).unwrap_or_else(|| not_found(path, problem.to_owned()))
}

/// Returns the error for a directory without a log, if a quarantine has set its log aside.
pub(crate) fn quarantined(path: &Path) -> Option<StorageError> {
    let mut files = fs::read_dir(path).ok()?.flatten();
    files.find(|file| file.file_name().to_str().is_some_and(set_aside::is_aside))?;
    let problem = format!(
        "its damaged log is quarantined; start the node, so that it rejoins its cluster, or use the directory of another member. \
         If neither is possible, remove the ending .STORE.aside from the names of the files, and run `{} log truncate`",
        program_name()
    );
    Some(not_found(path, problem))
}

fn not_found(path: &Path, problem: String) -> StorageError {
    StorageError::io("cannot open", path)(io::Error::new(io::ErrorKind::NotFound, problem))
}

impl LogStorage for StoppedLog {
    type Reader = FileReader;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(Some(self.owner.engine.clone()))
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let directory = &*self.log.resources.directory;
        let (store, is_substitute) = identity::check(directory, identity)?;
        let found = recovery::recover(directory, store, recovery::threads(), None, &mut |_| ());
        let found = found.map_err(|error| error.in_store(Some(store)))?;
        if found.logs.is_shared() && self.group.is_none() {
            return Err(StorageError::DirectoryOfHost {
                path: directory.path().to_owned(),
            });
        }
        let group = self.group.unwrap_or(GroupId::ZERO);
        let selected = found.logs.iter().find(|(id, _)| id.group == group);
        let (id, log) = selected.ok_or(NO_GROUP)?;
        let outline = log.summary.clone();
        self.id = id;
        let shared = &self.log.resources.shared;
        *shared.logs() = found.logs;
        let snapshots = self.snapshot_directory().open()?;
        let first_base = snapshots::bases::first_usable(&outline);
        snapshots::bases::choose(&snapshots, id, first_base, shared)
            .map_err(StorageError::io("cannot list", snapshots.path()))?;
        Ok(Recovered {
            store: id.store(store),
            outline,
            is_substitute,
            warnings: found.warnings,
        })
    }

    fn submit(&mut self, _: WriteSeq, _: Batch) -> Result<(), StorageError> {
        Err(READ_ONLY)
    }

    fn poll_durable(&mut self, _: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        Poll::Ready(Err(READ_ONLY))
    }

    fn stop_record(&self) -> Option<StopRecord> {
        let file = StopFile {
            directory: self.log.resources.directory.path(),
            group: self.group,
            store: self.id.store(self.owner.store),
        };
        file.read()
    }

    fn reader(&self) -> FileReader {
        FileReader {
            log: self.id,
            ..self.log.reader()
        }
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(FileSnapshots {
            directory: self.snapshot_directory(),
            log: self.id,
            ..self.log.file_snapshots()
        })
    }
}
