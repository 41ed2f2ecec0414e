//! [`Factory`]: creates the shards of a host, in memory or on disk, and removes their directories.

use std::sync::Arc;

use bytes::Bytes;
use consensus_api::database::{ExportFn, Records};
use consensus_api::{Failure, GroupId, OptionError, StateMachine};
use node::AnyNode;

use crate::image::Spool;
use crate::key::{Key, KeyRange};
use crate::partition::Partition;
use crate::shard::{Shard, database};

/// A function that creates an empty state machine.
pub(crate) type Empty<S> = Arc<dyn Fn() -> S + Send + Sync>;

/// The source of a host's shards.
pub(crate) enum Factory<S> {
    Memory(Empty<S>),
    Disk(Arc<dyn Disk<S>>),
}

/// The directories of a host's states on disk, and the operations that a shard needs on such a state. All methods may block.
pub(crate) trait Disk<S: StateMachine>: Send + Sync {
    /// Opens the state of `group`. Without a log, the state is new.
    fn open(&self, group: GroupId, has_log: bool) -> Result<S, Failure>;

    /// Returns the groups that have a directory. Does not block.
    fn groups(&self) -> Vec<GroupId>;

    /// Removes the directory of `group`, if it exists.
    fn remove(&self, group: GroupId) -> Result<(), Failure>;

    /// Returns the command that deletes the keys of `range`.
    fn delete(&self, range: KeyRange) -> S::Command;

    /// Returns the first page of `range`, or `None` if the state has no key in `range`.
    fn page(&self, state: &S, range: &KeyRange, bytes_max: usize) -> Result<Option<EncodedPage>, PageError>;

    /// Takes a view of `state`, and returns the function that copies the view with `records`. No command may be applied during this call.
    fn export_with(&self, state: &S, version: u32, records: Records) -> Result<ExportFn, Failure>;

    /// Runs `export`, and writes the pages of `range` in the copy to a temporary file. Also returns the highest version that a page needs.
    fn spool(&self, export: ExportFn, range: KeyRange, bytes_max: usize) -> Result<(Spool, u32), Failure>;
}

/// A [`Page`](crate::Page) with its command encoded.
pub(crate) struct EncodedPage {
    pub(crate) command: Bytes,
    /// The version of the user's state machine that the command needs.
    pub(crate) version: u32,
    pub(crate) next: Option<Key>,
}

/// The reason why a page cannot be copied.
#[derive(Debug)]
pub(crate) enum PageError {
    /// A later attempt may succeed.
    Unreadable(Failure),
    /// The encoding refuses the command of the page, usually for its size. Every attempt fails until the keys change.
    Unencodable(Failure),
}

impl From<Failure> for PageError {
    fn from(failure: Failure) -> Self {
        Self::Unreadable(failure)
    }
}

impl From<PageError> for Failure {
    fn from((PageError::Unreadable(failure) | PageError::Unencodable(failure)): PageError) -> Self {
        failure
    }
}

impl<S: Partition> Factory<S> {
    /// Rejects a state machine that keeps its state on disk, but was opened as a state in memory.
    pub(crate) fn check(&self) -> Result<(), OptionError> {
        let Self::Memory(empty) = self else { return Ok(()) };
        let state = empty();
        if state.applied().is_none() && state.database().is_none() {
            return Ok(());
        }
        let problem =
            "keeps its state on a disk of its own; implement `DiskPartition`, and call `open_on_disk`";
        Err(OptionError::new("state machine", problem))
    }

    pub(crate) const fn is_on_disk(&self) -> bool {
        matches!(self, Self::Disk(_))
    }

    /// Returns the shard with which the replica of `group` starts. Blocking work runs on the threads of the host of `node`.
    pub(crate) async fn open(
        &self,
        node: &AnyNode,
        group: GroupId,
        has_log: bool,
    ) -> Result<Shard<S>, Failure> {
        match self.clone() {
            Self::Memory(empty) => Ok(Shard::new(empty)),
            Self::Disk(disk) => run(node, move || database::open(disk.open(group, has_log)?, disk)).await,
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
            Self::Disk(disk) => run(node, move || disk.remove(group)).await,
        }
    }
}

async fn run<T: Send + 'static>(
    node: &AnyNode,
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    node.run_blocking(work).await.map_err(|error| Failure(error.to_string()))?
}

impl<S> Clone for Factory<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Memory(empty) => Self::Memory(empty.clone()),
            Self::Disk(disk) => Self::Disk(disk.clone()),
        }
    }
}
