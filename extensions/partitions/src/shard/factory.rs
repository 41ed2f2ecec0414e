//! [`Factory`]: creates the shards of a host, in memory or on disk, and removes their directories.

use std::sync::Arc;

use quorate_consensus_api::{Failure, GroupId, OptionError};
use quorate_node::internal::{AnyNode, NodeInternals};

use crate::directory_lock::LockRelease;
use crate::host_disk::HostDisk;
use crate::partition::Partition;
use crate::shard::backend::{Disk, Empty};
use crate::shard::{Shard, database};

/// The source of a host's shards.
pub(crate) enum Factory<S> {
    Memory(Empty<S>),
    Disk(Arc<dyn Disk<S>>),
}

impl<S: Partition> Factory<S> {
    /// Rejects a state machine that keeps its state on disk, but was opened as a state in memory.
    /// Returns the version of a state machine in memory.
    pub(crate) fn check(&self) -> Result<Option<u32>, OptionError> {
        let Self::Memory(empty) = self else {
            return Ok(None);
        };
        let state = empty();
        if state.applied().is_none() && state.database().is_none() {
            return Ok(Some(state.machine_version()));
        }
        let problem = "keeps its state on a disk of its own; implement `DiskPartition`, and call `open_on_disk`";
        Err(OptionError::new("state machine", problem))
    }

    /// Returns the directory of the states, if they are on disk.
    pub(crate) fn host_disk(&self) -> Option<HostDisk> {
        match self {
            Self::Memory(_) => None,
            Self::Disk(disk) => Some(disk.host_disk().clone()),
        }
    }

    /// Returns the right to unlock the directory of the states, if they are on disk.
    pub(crate) fn lock_release(&self) -> Option<LockRelease> {
        match self {
            Self::Memory(_) => None,
            Self::Disk(disk) => Some(disk.lock().releaser()),
        }
    }

    /// Returns the shard with which the replica of `group` starts. Blocking work runs on the
    /// threads of the host of `node`.
    pub(crate) async fn open(
        &self,
        node: &AnyNode,
        group: GroupId,
        has_log: bool,
    ) -> Result<Shard<S>, Failure> {
        match self.clone() {
            Self::Memory(empty) => Ok(Shard::new(empty)),
            Self::Disk(disk) => {
                run(node, disk, move |disk| {
                    database::open(disk.open(group, has_log)?, disk)
                })
                .await
            }
        }
    }

    /// Returns the version of the state machine. On disk, this opens a temporary database.
    pub(crate) async fn program_version(&self, node: &AnyNode) -> Result<u32, Failure> {
        match self.clone() {
            Self::Memory(empty) => Ok(empty().machine_version()),
            Self::Disk(disk) => run(node, disk, |disk| disk.program_version()).await,
        }
    }

    /// Returns the groups that have a directory.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        match self {
            Self::Memory(_) => Vec::new(),
            Self::Disk(disk) => disk.groups(),
        }
    }

    /// Removes the directory of `group`, if it exists. The replica must have stopped.
    pub(crate) async fn remove(&self, node: &AnyNode, group: GroupId) -> Result<(), Failure> {
        match self.clone() {
            Self::Memory(_) => Ok(()),
            Self::Disk(disk) => run(node, disk, move |disk| disk.remove(group)).await,
        }
    }
}

/// Runs blocking `work`. If the future is dropped, the directory stays locked until the work has
/// ended and its result is dropped.
async fn run<S: Partition, T: Send + 'static>(
    node: &AnyNode,
    disk: Arc<dyn Disk<S>>,
    work: impl FnOnce(Arc<dyn Disk<S>>) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let share = disk.lock().share()?;
    let (result, _share) = node
        .run_blocking(move || (work(disk), share))
        .await
        .map_err(|error| Failure(error.to_string()))?;
    result
}

impl<S> Clone for Factory<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Memory(empty) => Self::Memory(empty.clone()),
            Self::Disk(disk) => Self::Disk(disk.clone()),
        }
    }
}
