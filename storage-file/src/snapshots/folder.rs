//! [`SnapshotFolder`]: where the snapshots of a log are.

use std::sync::{Arc, OnceLock};

use consensus_api::StorageError;

use crate::disk::Folder;

/// The folder within the log's.
pub(crate) const FOLDER: &str = "snapshots";

#[derive(Clone)]
pub(crate) struct SnapshotFolder {
    /// The log's folder.
    pub(crate) root: Arc<dyn Folder>,
    /// The name of a subfolder, for every group but 0.
    of_group: Option<String>,
    /// The folder, once its name is durable. Opening it takes two syncs, as many as a small snapshot itself.
    opened: Arc<OnceLock<Arc<dyn Folder>>>,
}

impl SnapshotFolder {
    pub(crate) fn new(root: Arc<dyn Folder>, of_group: Option<String>) -> Self {
        Self { root, of_group, opened: Arc::default() }
    }

    /// The folder, created durably if missing.
    pub(crate) fn open(&self) -> Result<Arc<dyn Folder>, StorageError> {
        let Some(name) = &self.of_group else { return folder(&*self.root) };
        if let Some(opened) = self.opened.get().filter(|opened| opened.list().is_ok()) {
            return Ok(opened.clone());
        }
        let opened = within(&*folder(&*self.root)?, name)?;
        self.opened.get_or_init(|| opened.clone());
        Ok(opened)
    }
}

/// The folder of group 0, created durably if missing.
pub(super) fn folder(root: &dyn Folder) -> Result<Arc<dyn Folder>, StorageError> {
    within(root, FOLDER)
}

fn within(parent: &dyn Folder, name: &str) -> Result<Arc<dyn Folder>, StorageError> {
    parent.folder(name).map_err(StorageError::io("cannot create the folder", parent.path().join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealFolder;

    #[test]
    fn the_folder_of_a_group_is_opened_once_unless_somebody_removes_it() {
        let root = tempfile::tempdir().unwrap();
        let home =
            SnapshotFolder::new(Arc::new(RealFolder::open(root.path()).unwrap()), Some("7".to_owned()));
        let first = home.open().unwrap();
        assert!(Arc::ptr_eq(&first, &home.clone().open().unwrap()));
        std::fs::remove_dir(first.path()).unwrap();
        home.open().unwrap().create("file").unwrap();
    }
}
