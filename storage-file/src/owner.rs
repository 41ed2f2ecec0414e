//! [`log_owner`]: tells whose log a directory holds.

use std::path::Path;

use quorate_consensus_api::{NodeId, StorageError};

use crate::disk::RealFolder;
use crate::format::identity;
use crate::restore_mark;

/// Returns the cluster name and the node ID of the log in `directory`, or `None` if the directory
/// holds no log. Changes nothing, and takes no lock.
///
/// # Errors
/// [`StorageError`] if the file `IDENTITY` cannot be read, is damaged, or has a newer format, or if
/// a restore into the directory is incomplete.
pub fn log_owner(directory: impl AsRef<Path>) -> Result<Option<(String, NodeId)>, StorageError> {
    let directory = directory.as_ref();
    restore_mark::check_log(directory)?;
    if matches!(directory.join(identity::FILE).try_exists(), Ok(false)) {
        return Ok(None);
    }
    let owner = identity::owner(&RealFolder::unchecked(directory.to_owned()))?;
    Ok(Some((owner.cluster, NodeId(owner.node))))
}
