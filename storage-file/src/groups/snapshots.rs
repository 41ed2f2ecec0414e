//! [`GroupSnapshots`]: the snapshots of a group other than 0, in `snapshots/<group>-<store ID>/`.
//!
//! The directory is created with the first snapshot, because creating it costs a sync and many
//! groups never take a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, OnceLock};

use async_trait::async_trait;
use futures::channel::oneshot;
use quorate_consensus_api::{
    GroupId, IncomingSnapshot, Index, SnapshotMark, SnapshotReader, SnapshotStorage,
    SnapshotWriter, StorageError, StoreId,
};
use quorate_lock::lock;

use super::shared_log::SharedLog;
use crate::disk::Folder;
use crate::format::operation::LogId;
use crate::snapshots::{self, DIRECTORY, FileSnapshots, SnapshotDirectory, directory_name};

/// The [`SnapshotStorage`] of a group other than 0.
pub(super) struct GroupSnapshots {
    id: LogId,
    store: StoreId,
    directories: Arc<SnapshotDirectories>,
    /// Created when the first snapshot is written.
    files: OnceLock<Box<FileSnapshots>>,
}

/// Snapshot state shared by all groups. Holds no reference to the log, so that a snapshot handle
/// does not keep the directory locked.
pub(super) struct SnapshotDirectories {
    /// Snapshots of group 0.
    first: FileSnapshots,
    /// Logs that have a snapshot directory.
    logs: Mutex<BTreeSet<LogId>>,
}

impl SnapshotDirectories {
    pub(super) fn new(first: FileSnapshots) -> Self {
        Self {
            first,
            logs: Mutex::default(),
        }
    }

    /// Returns the snapshot storage for the directory of the log `id`.
    fn for_log(&self, id: LogId, store: StoreId) -> FileSnapshots {
        let FileSnapshots {
            directory,
            shared,
            io_thread,
            recycled,
            temporary_files_created,
            ..
        } = &self.first;
        let directory =
            SnapshotDirectory::new(directory.root.clone(), Some(directory_name(id, store)));
        FileSnapshots {
            directory,
            log: id,
            shared: shared.clone(),
            io_thread: io_thread.clone(),
            recycled: recycled.clone(),
            temporary_files_created: temporary_files_created.clone(),
        }
    }
}

impl GroupSnapshots {
    pub(super) fn new(shared: &SharedLog, id: LogId) -> Self {
        Self {
            id,
            store: shared.store,
            directories: shared.snapshot_directories.clone(),
            files: OnceLock::new(),
        }
    }

    fn files(&self) -> &FileSnapshots {
        lock(&self.directories.logs).insert(self.id);
        self.files
            .get_or_init(|| Box::new(self.directories.for_log(self.id, self.store)))
    }
}

#[async_trait]
impl SnapshotStorage for GroupSnapshots {
    fn reports_damage(&self) -> bool {
        true
    }

    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.files().begin(mark).await
    }

    async fn receive(
        &self,
        incoming: &IncomingSnapshot,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.files().receive(incoming).await
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        // If the log records a snapshot, the directory has been lost, which `latest` reports as
        // damage.
        let has_directory = lock(&self.directories.logs).contains(&self.id);
        if !has_directory
            && snapshots::logged_index(&self.directories.first.shared, self.id) == Index::ZERO
        {
            return Ok(None);
        }
        self.directories.for_log(self.id, self.store).latest().await
    }

    fn keep_bases(&self, first: Option<Index>) {
        self.directories.first.keep_bases_of(self.id, first);
    }

    fn bases(&self) -> Vec<Index> {
        self.directories.first.shared.bases.indexes(self.id)
    }

    async fn open_base(
        &self,
        index: Index,
    ) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let files = self.directories.for_log(self.id, self.store);
        files.open_base(index).await
    }
}

/// Returns the log that owns the snapshot directory `name`, or `None` if the directory does not
/// belong to `store`.
fn owner(name: &str, store: StoreId) -> Option<LogId> {
    let (_, log_store) = name.split_once('-')?;
    let id = LogId::of_store(StoreId(u128::from_str_radix(log_store, 16).ok()?), store)?;
    (id != LogId::FIRST && directory_name(id, store) == name).then_some(id)
}

/// Lists the snapshot directories, and deletes those that a crash left behind for removed logs.
/// Returns the logs that have a directory but no batch: a snapshot may finish before the batch that
/// creates its log is durable.
pub(super) fn recover_directories(shared: &SharedLog) -> Result<Vec<LogId>, StorageError> {
    let root = &*shared.log.resources.directory;
    let names = root
        .folder(DIRECTORY)
        .and_then(|directory| directory.folders());
    let names = names.map_err(StorageError::io("cannot list", root.path().join(DIRECTORY)))?;
    let found: BTreeSet<LogId> = names
        .iter()
        .filter_map(|name| owner(name, shared.store))
        .collect();
    let logs = shared.log.resources.shared.logs();
    let unwritten = found
        .iter()
        .filter(|id| logs.of_group(id.group).is_none() && id.number >= logs.removals());
    // Keep the newest log of each group.
    let unwritten: BTreeMap<GroupId, LogId> = unwritten.map(|id| (id.group, *id)).collect();
    let (live_logs, removed_logs): (BTreeSet<_>, _) = found
        .into_iter()
        .partition(|id| logs.get(*id).is_some() || unwritten.get(&id.group) == Some(id));
    drop(logs);
    *lock(&shared.snapshot_directories.logs) = live_logs;
    for name in removed_logs
        .into_iter()
        .map(|id| directory_name(id, shared.store))
    {
        remove_directory(root, &name).map_err(StorageError::io(
            "cannot remove",
            root.path().join(DIRECTORY).join(name),
        ))?;
    }
    Ok(unwritten.into_values().collect())
}

/// Removes the unfinished snapshots of the log `id`.
pub(super) fn remove_leftovers(shared: &SharedLog, id: LogId) -> Result<(), StorageError> {
    if !lock(&shared.snapshot_directories.logs).contains(&id) {
        return Ok(());
    }
    let files = shared.snapshot_directories.for_log(id, shared.store);
    let logs = files.shared.logs();
    let first_base = logs
        .get(id)
        .and_then(|log| snapshots::bases::first_usable(&log.summary));
    drop(logs);
    snapshots::remove_leftovers_in(&files.directory.open()?, id, first_base, &files.shared)
}

/// Deletes the snapshots of a removed log in the background, then notifies `done`.
pub(super) fn remove(shared: &SharedLog, id: Option<LogId>, done: oneshot::Sender<()>) {
    let mut name = None;
    if let Some(id) = id {
        // The files of the bases are removed with the directory.
        drop(shared.log.resources.shared.bases.want_from(id, None));
        let has_directory = lock(&shared.snapshot_directories.logs).remove(&id);
        if has_directory {
            name = Some(directory_name(id, shared.store));
        }
    }
    let root = shared.log.resources.directory.clone();
    shared.log.resources.background.post(move || {
        if let Some(name) = name
            && let Err(error) = remove_directory(&*root, &name)
        {
            tracing::warn!(%error, "cannot remove the snapshots of a removed group; the next start tries again");
        }
        // The receiver may have been dropped.
        let _ = done.send(());
    });
}

fn remove_directory(root: &dyn Folder, name: &str) -> io::Result<()> {
    let parent = root.folder(DIRECTORY)?;
    let directory = parent.folder(name)?;
    directory
        .list()?
        .iter()
        .try_for_each(|file| directory.remove(file))?;
    // Sync the removals: if a crash undoes a log's removal, a later log may reuse this directory
    // name.
    directory.sync()?;
    parent.remove_folder(name)
}
