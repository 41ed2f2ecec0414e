//! [`GroupStorage`]: keeps the logs of many groups.

use std::pin::Pin;
use std::task::Context;

use crate::{GroupId, Identity, LogStorage, StorageError, StoreId};

/// Ready once the removal of a log is durable.
pub type LogRemoval = Pin<Box<dyn Future<Output = Result<(), StorageError>> + Send>>;

/// What a storage of groups found when it was attached.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct RecoveredGroups {
    /// The id of the storage as a whole. The log of [`GroupId::ZERO`] has the same.
    pub store: StoreId,
    /// Whether this storage has ever taken the place of a damaged one, whose groups are unknown. The host then founds no group alone: that
    /// might be one that it had before, and that goes on elsewhere.
    pub is_substitute: bool,
    /// What recovery repaired, for the operator.
    pub notes: Vec<String>,
}

/// The logs of all groups of a host. Each keeps the promises of a [`LogStorage`]; they may share files and syncs.
///
/// What it promises besides:
/// 1. **Apart.** Nothing that is written to one log shows in another.
/// 2. **An id for each log.** A log that is created after the removal of its group's last one has another
///    [`store`](crate::Recovered::store). So the other members notice that it has forgotten its votes.
/// 3. **Removed stays removed.** After a crash a log is whole or gone, and it is gone if its removal was reported.
/// 4. **Driven.** The logs may do nothing until [`poll_work`](Self::poll_work) is called. What needs such a call wakes its task.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a storage for groups",
    note = "give the host one with `.storage(...)`: `FileLogs` or `MemoryLogs`; a `FileLog` holds a single group"
)]
pub trait GroupStorage: Send + 'static {
    /// The log of one group.
    type Log: LogStorage;

    /// As [`LogStorage::engine`]. All groups run the same engine.
    ///
    /// # Errors
    /// [`StorageError`] when the storage cannot be read.
    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(None)
    }

    /// Opens and recovers the logs of this host, or creates the storage. May block. Called once, before anything else except
    /// [`engine`](Self::engine).
    ///
    /// # Errors
    /// [`StorageError`] when the storage belongs to another identity, is damaged, or cannot be read or created.
    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError>;

    /// The groups that have a log, in ascending order.
    fn groups(&self) -> Vec<GroupId>;

    /// The log of a group, which is created if there is none. It is yet to be [attached](LogStorage::attach). The host has dropped every
    /// earlier value for this group.
    ///
    /// # Errors
    /// [`StorageError`] when the storage has failed.
    fn log(&mut self, group: GroupId) -> Result<Self::Log, StorageError>;

    /// Begins to remove the log and the snapshots of a group, if it has any. The host has dropped that log, and never removes
    /// [`GroupId::ZERO`].
    fn remove(&mut self, group: GroupId) -> LogRemoval;

    /// Does the work that the logs share: begins to write what was submitted, and tells each log what has become durable. Appends to
    /// `overdue` the groups whose old entries keep the storage from freeing space. The host has them take a snapshot.
    ///
    /// # Errors
    /// A failure that ends all logs.
    fn poll_work(&mut self, cx: &mut Context<'_>, overdue: &mut Vec<GroupId>) -> Result<(), StorageError>;
}
