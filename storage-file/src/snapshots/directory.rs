//! [`SnapshotDirectory`]: locates and creates the directory that holds a log's snapshots.

use std::sync::{Arc, OnceLock};

use quorate_consensus_api::{GroupId, StorageError, StoreId};

use crate::disk::Folder;
use crate::format::operation::LogId;

/// Name of the snapshot directory within the data directory.
pub(crate) const DIRECTORY: &str = "snapshots";

/// Returns the name of the snapshot directory of the log `id`, for a group other than 0. `store` is
/// the store ID of the data directory.
pub(crate) fn directory_name(id: LogId, store: StoreId) -> String {
    format!("{}-{}", id.group, id.store(store))
}

/// Returns the group whose snapshot directory has the name `name`.
pub fn snapshot_group(name: &str) -> Option<GroupId> {
    let (group, _store) = name.split_once('-')?;
    group.parse().ok().map(GroupId)
}

/// Lazily opened snapshot directory of one log.
#[derive(Clone)]
pub(crate) struct SnapshotDirectory {
    /// The data directory.
    pub(crate) root: Arc<dyn Folder>,
    /// Name of the group's subdirectory, or `None` for group 0.
    group_name: Option<String>,
    /// The subdirectory, cached once its name is durable. Opening it takes two syncs, as many as
    /// writing a small snapshot.
    opened: Arc<OnceLock<Arc<dyn Folder>>>,
}

impl SnapshotDirectory {
    pub(crate) fn new(root: Arc<dyn Folder>, group_name: Option<String>) -> Self {
        Self {
            root,
            group_name,
            opened: Arc::default(),
        }
    }

    /// Opens the directory, and creates it durably if it is missing.
    pub(crate) fn open(&self) -> Result<Arc<dyn Folder>, StorageError> {
        let Some(name) = &self.group_name else {
            return open_group_0_directory(&*self.root);
        };
        if let Some(opened) = self.opened.get().filter(|opened| opened.list().is_ok()) {
            return Ok(opened.clone());
        }
        let opened = open_subdirectory(&*open_group_0_directory(&*self.root)?, name)?;
        self.opened.get_or_init(|| opened.clone());
        Ok(opened)
    }
}

/// Opens the snapshot directory of group 0, and creates it durably if it is missing.
pub(super) fn open_group_0_directory(root: &dyn Folder) -> Result<Arc<dyn Folder>, StorageError> {
    open_subdirectory(root, DIRECTORY)
}

fn open_subdirectory(parent: &dyn Folder, name: &str) -> Result<Arc<dyn Folder>, StorageError> {
    parent.folder(name).map_err(StorageError::io(
        "cannot create the directory",
        parent.path().join(name),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealFolder;

    #[test]
    fn group_directory_is_cached_until_removed() {
        let root = tempfile::tempdir().unwrap();
        let directory = SnapshotDirectory::new(
            Arc::new(RealFolder::open(root.path()).unwrap()),
            Some("7".to_owned()),
        );
        let first = directory.open().unwrap();
        assert!(Arc::ptr_eq(&first, &directory.clone().open().unwrap()));
        std::fs::remove_dir(first.path()).unwrap();
        directory.open().unwrap().create("file").unwrap();
    }
}
