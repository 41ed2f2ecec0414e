//! [`VoteChecker`]: a storage wrapper that checks that each replica restarts with the votes that it
//! has made durable.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, DiskSpace, GroupId, GroupStorage, Identity, LogRemoval, LogStorage, NodeId, Op,
    Recovered, RecoveredGroups, SnapshotStorage, StorageError, WriteSeq,
};

use super::properties::{History, VOTES};
use crate::map::machine::LatestMap;

/// The hard states of a replica: its terms, votes and promises.
#[derive(Default, Debug)]
pub(crate) struct Votes {
    durable: Option<Bytes>,
    /// Hard states that are not durable yet. A crash may keep or lose them.
    written: VecDeque<(WriteSeq, Bytes)>,
}

/// The hard states of each replica that its group relies on.
pub(crate) type VotesByReplica = BTreeMap<(NodeId, GroupId), Votes>;

pub(crate) struct VoteChecker<S> {
    pub(crate) storage: S,
    pub(crate) host: NodeId,
    pub(crate) history: Arc<Mutex<History>>,
    /// The host's own map, once the partitions have started.
    pub(crate) map: Arc<OnceLock<Arc<LatestMap>>>,
}

impl<S: GroupStorage> GroupStorage for VoteChecker<S> {
    type Log = CheckedLog<S::Log>;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.storage.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        self.storage.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.storage.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<Self::Log, StorageError> {
        Ok(CheckedLog {
            log: self.storage.log(group)?,
            replica: (self.host, group),
            history: self.history.clone(),
        })
    }

    /// Removes a log. Only a replica that the map has unassigned may lose its votes.
    fn remove(&mut self, group: GroupId) -> LogRemoval {
        let map = self.map.get().map_or_default(|latest| latest.get());
        if !map
            .placement(group)
            .is_some_and(|placement| placement.is_settled_on(self.host))
        {
            self.history
                .lock()
                .unwrap()
                .votes_by_replica
                .remove(&(self.host, group));
        }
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

pub(crate) struct CheckedLog<L> {
    log: L,
    replica: (NodeId, GroupId),
    history: Arc<Mutex<History>>,
}

impl<L: LogStorage> LogStorage for CheckedLog<L> {
    type Reader = L::Reader;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.log.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let recovered = self.log.attach(identity)?;
        let found = &recovered.outline.hard_state;
        let mut history = self.history.lock().unwrap();
        let votes = Votes {
            durable: found.clone(),
            written: VecDeque::new(),
        };
        if let Some(before) = history
            .votes_by_replica
            .insert(self.replica, votes)
            .filter(|it| it.durable.is_some())
        {
            history.voters_restarted.push(self.replica.1);
            if *found != before.durable
                && before
                    .written
                    .iter()
                    .all(|(_, it)| Some(it) != found.as_ref())
            {
                history.record_violation(
                    VOTES,
                    format!("{:?} starts with {found:?} after {before:?}", self.replica),
                );
            }
        }
        Ok(recovered)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        for op in batch.ops() {
            if let Op::HardState(bytes) = op {
                let votes_by_replica = &mut self.history.lock().unwrap().votes_by_replica;
                votes_by_replica
                    .entry(self.replica)
                    .or_default()
                    .written
                    .push_back((seq, bytes.clone()));
            }
        }
        self.log.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let polled = self.log.poll_durable(cx);
        if let Poll::Ready(Ok(durable)) = &polled
            && let Some(votes) = self
                .history
                .lock()
                .unwrap()
                .votes_by_replica
                .get_mut(&self.replica)
        {
            while votes.written.front().is_some_and(|(seq, _)| seq <= durable) {
                votes.durable = votes.written.pop_front().map(|(_, bytes)| bytes);
            }
        }
        polled
    }

    fn room(&self) -> DiskSpace {
        self.log.room()
    }

    fn reader(&self) -> L::Reader {
        self.log.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.log.snapshots()
    }
}
