//! [`SharedFileLog`]: the logs of many groups in one directory, with one writer and one sync for
//! all queued batches.
//!
//! Every batch gets a sequence number in the shared log. The writer reports the durable sequence
//! number to one task, and that task notifies the groups. A sync therefore costs one cross-thread
//! wake-up, regardless of the number of groups.

mod group_log;
mod shared_log;
mod snapshots;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::channel::oneshot;
use quorate_consensus_api::{
    Batch, GroupId, GroupStorage, Identity, LogRemoval, LogStorage, RecoveredGroups, StorageError,
};

pub use self::group_log::GroupLog;
use self::shared_log::{Progress, SharedLog, Waiter};
use crate::config::FileLogConfig;
use crate::disk::Folder;
use crate::format::identity;
use crate::format::operation::{LogId, LogOp};
use crate::log::{FileLog, NOT_ATTACHED};

/// The durable logs of all groups of a host, in one directory.
///
/// The directory of a [`FileLog`] opens as a shared log with only group 0. A `FileLog` can still
/// open the directory until another group is started in it.
///
/// A failed sync, damage or a full disk affects all groups. To use two disks, run two hosts.
pub struct SharedFileLog {
    shared: Arc<SharedLog>,
    logs: BTreeMap<GroupId, KnownLog>,
    /// Removal counter, including removals in progress. A new log gets the current value as its
    /// number.
    removals: u64,
    is_attached: bool,
}

/// The record of a group's log, whether or not the log is open.
struct KnownLog {
    /// The number that distinguishes the log from removed logs of the same group.
    number: u64,
    /// The group's progress, while its log is open or has batches in flight.
    progress: Weak<Progress>,
}

impl KnownLog {
    fn closed(number: u64) -> Self {
        Self {
            number,
            progress: Weak::new(),
        }
    }
}

impl SharedFileLog {
    /// Opens and locks the logs in the directory `path`, with the default configuration. Creates
    /// the directory if it is missing.
    ///
    /// # Errors
    /// See [`FileLog::open`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_with_config(path, FileLogConfig::default())
    }

    /// Opens and locks the logs in the directory `path`, with `config`. Creates the directory if it
    /// is missing.
    ///
    /// # Errors
    /// See [`FileLog::open_with_config`].
    pub fn open_with_config(
        path: impl AsRef<Path>,
        config: FileLogConfig,
    ) -> Result<Self, StorageError> {
        FileLog::open_with_config(path, config).map(Self::from_log)
    }

    /// Opens and locks the logs in any [`Folder`] implementation, with `config`.
    ///
    /// # Errors
    /// See [`FileLog::open_with_config`].
    pub fn open_in(
        directory: Arc<dyn Folder>,
        config: FileLogConfig,
    ) -> Result<Self, StorageError> {
        FileLog::open_in_with_config(directory, config).map(Self::from_log)
    }

    fn from_log(log: FileLog) -> Self {
        Self {
            shared: Arc::new(SharedLog::new(log)),
            logs: BTreeMap::new(),
            removals: 0,
            is_attached: false,
        }
    }

    /// Fails unless the storage is attached and healthy, and the log of `group` is closed.
    fn check_closed(&self, group: GroupId) -> Result<(), StorageError> {
        if !self.is_attached {
            return Err(NOT_ATTACHED);
        }
        self.shared.check()?;
        if self
            .progress(group)
            .is_some_and(|progress| progress.is_open())
        {
            return Err(StorageError::Unsupported {
                what: "the log of this group is open; stop the group first",
            });
        }
        Ok(())
    }

    fn progress(&self, group: GroupId) -> Option<Arc<Progress>> {
        self.logs.get(&group)?.progress.upgrade()
    }

    fn wake_all(&self) {
        for log in self.logs.values() {
            if let Some(progress) = log.progress.upgrade() {
                progress.wake();
            }
        }
    }

    /// Queues the removal of a group's log. `done` is notified once the removal is durable.
    fn begin_removal(
        &mut self,
        group: GroupId,
        done: oneshot::Sender<()>,
    ) -> Result<(), StorageError> {
        self.check_closed(group)?;
        if group == GroupId::ZERO {
            return Err(StorageError::Unsupported {
                what: "the log of group 0 is removed only with its directory",
            });
        }
        let removed = self.logs.remove(&group).map(|log| LogId {
            group,
            number: log.number,
        });
        self.removals += u64::from(removed.is_some());
        // If the group has no log, the caller still waits for an earlier removal to become durable.
        let log_op = removed.map(|_| LogOp::Remove {
            group,
            removals: self.removals,
        });
        self.shared
            .submit(log_op, &Batch::new(), Waiter::Removal(removed, done));
        Ok(())
    }
}

impl GroupStorage for SharedFileLog {
    type Log = GroupLog;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.shared.log.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        let already_attached = StorageError::Unsupported {
            what: "a log can be attached only once",
        };
        let shared = Arc::get_mut(&mut self.shared).ok_or(already_attached)?;
        let store_before = identity::store_of(&*shared.log.resources.directory)?;
        let recovered = shared.log.attach_logs(identity, true)?;
        shared.store = recovered.store;
        shared.is_substitute = recovered.is_substitute;
        shared.is_new = store_before != Some(recovered.store);
        let logs = shared.log.resources.shared.logs();
        // The index always has group 0, so that group counts only if its log has content.
        let found = logs.iter().filter(|(id, _)| {
            *id != LogId::FIRST || recovered.outline != quorate_consensus_api::LogSummary::default()
        });
        self.logs = found
            .map(|(id, _)| (id.group, KnownLog::closed(id.number)))
            .collect();
        self.removals = logs.removals();
        drop(logs);
        // A crash may leave a log with a snapshot but without a batch. Create such logs again.
        for id in snapshots::recover_directories(shared)? {
            self.logs.insert(id.group, KnownLog::closed(id.number));
            self.removals = self.removals.max(id.number);
            shared.submit(id.selection(), &Batch::new(), Waiter::None);
        }
        self.is_attached = true;
        Ok(RecoveredGroups {
            store: recovered.store,
            is_substitute: recovered.is_substitute,
            warnings: recovered.warnings,
        })
    }

    fn groups(&self) -> Vec<GroupId> {
        self.logs.keys().copied().collect()
    }

    fn log(&mut self, group: GroupId) -> Result<GroupLog, StorageError> {
        self.check_closed(group)?;
        if let Some(progress) = self.progress(group) {
            // The log summary only reflects written batches, so first write the batches that the
            // previous owner left queued.
            self.shared.write_now(&progress)?;
        }
        let known_number = self.logs.get(&group).map(|log| log.number);
        // The store ID derives from this number. After a crash before the log's first write, the ID
        // changes only if a log was removed in between.
        let number = if group == GroupId::ZERO {
            0
        } else {
            known_number.unwrap_or(self.removals)
        };
        let id = LogId { group, number };
        let progress = Arc::new(Progress::open());
        if known_number.is_none() {
            self.shared
                .submit(id.selection(), &Batch::new(), Waiter::None);
        }
        self.logs.insert(
            group,
            KnownLog {
                number,
                progress: Arc::downgrade(&progress),
            },
        );
        Ok(GroupLog::new(self.shared.clone(), id, progress))
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        let (done, removed) = oneshot::channel();
        let queued = self.begin_removal(group, done);
        Box::pin(async move {
            queued?;
            removed.await.map_err(|_| StorageError::Poisoned)
        })
    }

    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        overdue: &mut Vec<GroupId>,
    ) -> Result<(), StorageError> {
        self.shared.check()?;
        self.shared.begin_writing(cx.waker());
        let writer = &self.shared.log.resources.shared;
        while let Poll::Ready(durable) = writer.poll(cx) {
            match durable {
                Ok(seq) => self.shared.notify_durable(seq),
                Err(error) => {
                    self.shared.fail(error.clone());
                    self.wake_all();
                    return Err(error);
                }
            }
        }
        if self.shared.set_disk_space(self.shared.log.room()) {
            self.wake_all();
        }
        writer.take_overdue(overdue);
        Ok(())
    }
}

impl fmt::Debug for SharedFileLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.shared.log.resources.directory.path();
        f.debug_struct("SharedFileLog")
            .field("path", &path)
            .field("groups", &self.logs.len())
            .finish_non_exhaustive()
    }
}
