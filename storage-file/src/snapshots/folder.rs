//! [`SnapshotFolder`]: where the snapshots of a log are.

use std::sync::Arc;

use consensus_api::StorageError;

use crate::disk::Folder;

/// The folder within the log's.
pub(crate) const FOLDER: &str = "snapshots";

#[derive(Clone)]
pub(crate) struct SnapshotFolder {
    /// The log's folder.
    pub(crate) root: Arc<dyn Folder>,
    /// The name of a subfolder, for every group but 0.
    pub(crate) of_group: Option<String>,
}

impl SnapshotFolder {
    /// The folder, created durably if missing.
    pub(crate) fn open(&self) -> Result<Arc<dyn Folder>, StorageError> {
        let all = folder(&*self.root)?;
        self.of_group.as_ref().map_or_else(|| Ok(all.clone()), |name| within(&*all, name))
    }
}

/// The folder of group 0, created durably if missing.
pub(super) fn folder(root: &dyn Folder) -> Result<Arc<dyn Folder>, StorageError> {
    within(root, FOLDER)
}

fn within(parent: &dyn Folder, name: &str) -> Result<Arc<dyn Folder>, StorageError> {
    parent.folder(name).map_err(StorageError::io("cannot create the folder", parent.path().join(name)))
}
