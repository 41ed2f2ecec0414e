//! Type erasure for a host's storage, so that [`Host`](crate::Host) needs no type parameter for it.

use std::task::Context;

use quorate_consensus_api::{
    EngineName, GroupId, GroupStorage, Identity, LogRemoval, RecoveredGroups, StorageError,
};

use crate::any_log::AnyLog;

/// A group storage of any type.
pub(crate) type AnyStorage = Box<dyn GroupStorage<Log = AnyLog>>;

/// Adapts a host's storage to `AnyStorage`. Its logs report `engine` as their engine.
pub(crate) struct ErasedStorage<G> {
    pub(crate) storage: G,
    pub(crate) engine: EngineName,
}

impl<G: GroupStorage> GroupStorage for ErasedStorage<G> {
    type Log = AnyLog;

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        self.storage.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.storage.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<AnyLog, StorageError> {
        Ok(AnyLog::of_group(self.storage.log(group)?, self.engine))
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        self.storage.remove(group)
    }

    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        overdue: &mut Vec<GroupId>,
    ) -> Result<(), StorageError> {
        self.storage.poll_work(cx, overdue)
    }
}
