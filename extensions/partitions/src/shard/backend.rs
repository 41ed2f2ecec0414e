//! [`Empty`] and [`Disk`]: the operations that a shard needs on the user's state, in memory and on
//! disk.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::internal::database::{ExportFn, Records};
use quorate_consensus_api::{Failure, GroupId, StateMachine};
use serde::{Deserialize, Serialize};

use crate::directory_lock::DirectoryLock;
use crate::host_disk::HostDisk;
use crate::image::Spool;
use crate::key::{Key, KeyRange};

/// A function that creates an empty state machine.
pub(crate) type Empty<S> = Arc<dyn Fn() -> S + Send + Sync>;

/// The directories of a host's states on disk, and the operations that a shard needs on such a
/// state. All methods may block.
pub(crate) trait Disk<S: StateMachine>: Send + Sync {
    /// Returns the directory of all states. Does not block.
    fn host_disk(&self) -> &HostDisk;

    /// Returns the lock of that directory. Does not block.
    fn lock(&self) -> &DirectoryLock;

    /// Opens the state of `group`. Without a log, the state is new.
    fn open(&self, group: GroupId, has_log: bool) -> Result<S, Failure>;

    /// Returns the version of the state machine, which only an open database tells.
    fn program_version(&self) -> Result<u32, Failure>;

    /// Returns the groups that have a directory. Does not block.
    fn groups(&self) -> Vec<GroupId>;

    /// Removes the directory of `group`, if it exists.
    fn remove(&self, group: GroupId) -> Result<(), Failure>;

    /// Returns the command that deletes the keys of `range`.
    fn delete(&self, range: KeyRange) -> S::Command;

    /// Returns the first page of `range`, or `None` if the state has no key in `range`.
    fn page(
        &self,
        state: &S,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<EncodedPage>, PageError>;

    /// Takes a view of `state`, and returns the function that copies the view with `records`. No
    /// command may be applied during this call.
    fn export_with(&self, state: &S, version: u32, records: Records) -> Result<ExportFn, Failure>;

    /// Runs `export`, and writes the pages of `range` in the copy to a temporary file. Also returns
    /// the highest version that a page needs, which is at least the agreed `version`. `state` is the
    /// directory of the exported state.
    fn spool(
        &self,
        state: &Path,
        export: ExportFn,
        version: u32,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<(Spool, u32), Failure>;

    /// Restores the snapshot data of a single group with `version` into a temporary database, and
    /// writes its pages like [`spool`](Self::spool).
    fn spool_snapshot(
        &self,
        version: u32,
        from: &mut dyn Read,
        bytes_max: usize,
    ) -> Result<(Spool, u32), Failure>;

    /// Returns an empty file that is deleted when it is closed.
    fn temporary_file(&self) -> io::Result<File>;

    /// Runs `migration` in a temporary database, and returns the pages of the result.
    fn migrate(&self, migration: Migration, bytes_max: usize) -> Result<Vec<EncodedPage>, Failure>;
}

/// The conversion of a page to a later version of the user's state machine.
///
/// A database migrates only the rows that it has when its version rises, so it must not receive an
/// older page afterwards. A temporary database applies the page at its own version instead, and
/// then an empty batch at the later version, which runs the user's migration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Migration {
    /// The command of the page.
    pub(crate) page: Bytes,
    /// A range that contains the keys of the page.
    pub(crate) range: KeyRange,
    /// The version of the page.
    pub(crate) from: u32,
    /// The version of the result.
    pub(crate) to: u32,
    /// The log time at which the page is applied, in milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
}

/// A [`Page`](crate::Page) with its command encoded.
pub(crate) struct EncodedPage {
    pub(crate) command: Bytes,
    /// The version of the user's state machine that the command needs. A shard raises it to the
    /// version of its database.
    pub(crate) version: u32,
    pub(crate) next: Option<Key>,
}

/// The reason why a page cannot be copied.
#[derive(Debug)]
pub(crate) enum PageError {
    /// A later attempt may succeed.
    Unreadable(Failure),
    /// The encoding refuses the command of the page, usually for its size. Every attempt fails
    /// until the keys change.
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
