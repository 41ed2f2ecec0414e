//! The [`GroupStorage`] trait, which stores the logs of many consensus groups.

use std::pin::Pin;
use std::task::Context;

use crate::{GroupId, Identity, LogStorage, StorageError, StoreId};

/// A future that completes once the removal of a log is durable.
pub type LogRemoval = Pin<Box<dyn Future<Output = Result<(), StorageError>> + Send>>;

/// The result of [`GroupStorage::attach`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct RecoveredGroups {
    /// The ID of the storage as a whole, which is also the store ID of the log of
    /// [`GroupId::ZERO`].
    pub store: StoreId,
    /// Whether this storage has ever replaced a corrupt storage, whose groups are unknown. If so,
    /// the host never bootstraps a group alone, because the group may have existed before and may
    /// still run on other hosts.
    pub is_substitute: bool,
    /// Warnings for the operator about what recovery repaired.
    pub warnings: Vec<String>,
}

/// The storage for the logs of all groups of a host. The logs may share files and fsyncs.
///
/// # Contract
///
/// Each log keeps the contract of [`LogStorage`]. In addition:
/// 1. **Isolated.** A write to a log is never visible in another log.
/// 2. **A new ID for each log.** A log that is created after its group's previous log was removed
///    has a different [`store`](crate::Recovered::store). The other members thereby detect that the
///    replica has lost its votes.
/// 3. **Atomic removal.** After a crash, a log is either complete or gone. The log is gone if its
///    removal was reported.
/// 4. **Polled.** The logs may defer all work until [`poll_work`](Self::poll_work) is called. An
///    operation that needs such a call wakes the polling task.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a storage for groups",
    note = "pass `SharedFileLog` or `SharedMemoryLog` to the host's `.storage(...)`; a `FileLog` holds a single group"
)]
pub trait GroupStorage: Send + 'static {
    /// The log of one group.
    type Log: LogStorage;

    /// Returns the name of the engine that wrote the logs, like [`LogStorage::engine`]. All groups
    /// run the same engine.
    ///
    /// # Errors
    /// Returns [`StorageError`] if the storage cannot be read.
    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(None)
    }

    /// Opens and recovers the logs of this host, or creates the storage. May block. Called once,
    /// before anything else except [`engine`](Self::engine).
    ///
    /// # Errors
    /// Returns [`StorageError`] if the storage belongs to another identity, is corrupt, or cannot
    /// be read or created.
    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError>;

    /// Returns the groups that have a log, in ascending order.
    fn groups(&self) -> Vec<GroupId>;

    /// Returns the log of `group`, and creates the log if it does not exist. The caller still has
    /// to [attach](LogStorage::attach) the log. The host has dropped every earlier handle to this
    /// group's log.
    ///
    /// # Errors
    /// Returns [`StorageError`] if the storage has failed.
    fn log(&mut self, group: GroupId) -> Result<Self::Log, StorageError>;

    /// Starts removing the log and the snapshots of `group`, if any. The host has dropped the log,
    /// and never removes [`GroupId::ZERO`].
    fn remove(&mut self, group: GroupId) -> LogRemoval;

    /// Performs the work that the logs share: starts writing the submitted batches, and notifies
    /// each log of the batches that became durable.
    ///
    /// Appends to `overdue` the groups whose old entries prevent the storage from freeing space,
    /// and the groups that have a new [repair](LogStorage::needed_repair). The host wakes those
    /// groups, and makes them take a snapshot.
    ///
    /// # Errors
    /// Returns a [`StorageError`] for a failure that affects all logs.
    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        overdue: &mut Vec<GroupId>,
    ) -> Result<(), StorageError>;
}
