//! [`SharedMemoryLog`]: the logs of a host's groups in memory, for tests, examples and clusters in
//! one process.

use std::collections::BTreeMap;
use std::future::ready;
use std::task::Context;

use quorate_consensus_api::{
    GroupId, GroupStorage, Identity, LogRemoval, RecoveredGroups, StorageError, StoreId,
};

use crate::memory_log::MemoryLog;

/// A [`MemoryLog`] for each group of a host. The logs survive a restart of their group, but not of
/// their host.
#[derive(Debug, Default)]
pub struct SharedMemoryLog {
    store: StoreId,
    logs: BTreeMap<GroupId, MemoryLog>,
    /// Number of logs created so far. It gives a log that is created again a new store ID.
    created: u64,
}

impl SharedMemoryLog {
    /// Returns a storage without logs.
    pub fn new() -> Self {
        Self::default()
    }
}

impl GroupStorage for SharedMemoryLog {
    type Log = MemoryLog;

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        self.store =
            StoreId(u128::from(identity.incarnation.0) << 64 | u128::from(identity.node.0));
        Ok(RecoveredGroups {
            store: self.store,
            ..RecoveredGroups::default()
        })
    }

    fn groups(&self) -> Vec<GroupId> {
        self.logs.keys().copied().collect()
    }

    fn log(&mut self, group: GroupId) -> Result<MemoryLog, StorageError> {
        let log = self.logs.entry(group).or_insert_with(|| {
            self.created += 1;
            let number = if group == GroupId::ZERO {
                0
            } else {
                self.created
            };
            MemoryLog::of_store(StoreId(self.store.0 ^ u128::from(number)))
        });
        Ok(log.reopened())
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        self.logs.remove(&group);
        Box::pin(ready(Ok(())))
    }

    fn poll_work(&mut self, _: &mut Context<'_>, _: &mut Vec<GroupId>) -> Result<(), StorageError> {
        Ok(())
    }
}
