//! [`Host`]: a test driver that uses [`SharedFileLog`] as a real host does, without an async
//! runtime.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::FutureExt;
use quorate_consensus_api::{
    Batch, Entry, Generation, GroupId, GroupStorage, Index, LogReader, LogStorage, Membership,
    NodeId, Recovered, RecoveredGroups, SnapshotMark, StorageError, WriteSeq,
};
use quorate_storage_file::disk::{Folder, RealFolder};
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{FileLogConfig, GroupLog, SharedFileLog};

use crate::harness::*;

/// Returns a configuration with few small segments, so that short tests free many segments, and
/// inline I/O for determinism.
pub(crate) fn small_config() -> FileLogConfig {
    FileLogConfig::default()
        .segment_bytes(16 << 10)
        .shared_segments_max(2)
        .inline(true)
}

/// A started group.
pub(crate) struct Running {
    pub(crate) log: GroupLog,
    pub(crate) recovered: Recovered,
    submitted: u64,
    durable: u64,
}

/// An attached [`SharedFileLog`] and the logs of its started groups.
pub(crate) struct Host {
    pub(crate) running: BTreeMap<u32, Running>,
    pub(crate) logs: SharedFileLog,
    pub(crate) recovered: RecoveredGroups,
    /// Groups that the storage asked for a snapshot, once per request.
    pub(crate) overdue: Vec<GroupId>,
}

pub(crate) fn no_waker() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Host {
    pub(crate) fn open_in(
        directory: Arc<dyn Folder>,
        config: FileLogConfig,
    ) -> Result<Self, StorageError> {
        let mut logs = SharedFileLog::open_in(directory, config)?;
        let recovered = logs.attach(&identity())?;
        Ok(Self {
            running: BTreeMap::new(),
            logs,
            recovered,
            overdue: Vec::new(),
        })
    }

    /// Opens the storage on a simulated disk.
    pub(crate) fn on(disk: &SimulatedDisk) -> Self {
        Self::open_in(disk.folder(DIRECTORY), small_config()).unwrap()
    }

    /// Opens the storage in a real directory.
    pub(crate) fn at(path: &Path) -> Self {
        Self::open_in(Arc::new(RealFolder::open(path).unwrap()), small_config()).unwrap()
    }

    pub(crate) fn groups(&self) -> Vec<u32> {
        self.logs.groups().iter().map(|group| group.0).collect()
    }

    /// Starts a group unless it is running.
    pub(crate) fn start(&mut self, group: u32) -> Result<&mut Running, StorageError> {
        if !self.running.contains_key(&group) {
            let mut log = self.logs.log(GroupId(group))?;
            let recovered = log.attach(&identity())?;
            self.running.insert(
                group,
                Running {
                    log,
                    recovered,
                    submitted: 0,
                    durable: 0,
                },
            );
        }
        Ok(self.running.get_mut(&group).unwrap())
    }

    /// Restarts a group, and returns its recovered state.
    pub(crate) fn restart(&mut self, group: u32) -> Recovered {
        self.running.remove(&group);
        self.start(group).unwrap().recovered.clone()
    }

    /// Submits a batch, and returns its sequence number.
    pub(crate) fn submit(&mut self, group: u32, batch: Batch) -> Result<u64, StorageError> {
        let running = self.start(group)?;
        running.submitted += 1;
        running.log.submit(WriteSeq(running.submitted), batch)?;
        Ok(running.submitted)
    }

    /// Polls the storage once, which writes the queued batches in inline mode.
    pub(crate) fn poll_storage(&mut self) -> Result<(), StorageError> {
        self.logs.poll_work(&mut no_waker(), &mut self.overdue)
    }

    /// Polls a running group, and returns its last durable sequence number.
    pub(crate) fn durable(&mut self, group: u32) -> Result<u64, StorageError> {
        let running = self.running.get_mut(&group).unwrap();
        if let Poll::Ready(seq) = running.log.poll_durable(&mut no_waker()) {
            let seq = seq?.0;
            assert!(
                running.durable < seq && seq <= running.submitted,
                "{seq} after {}",
                running.durable
            );
            running.durable = seq;
        }
        Ok(running.durable)
    }

    /// Writes a batch durably.
    pub(crate) fn write(&mut self, group: u32, batch: Batch) {
        let seq = self.submit(group, batch).unwrap();
        self.poll_storage().unwrap();
        assert_eq!(self.durable(group).unwrap(), seq);
    }

    /// Writes about `kibibytes` KiB to a group, and compacts each entry immediately.
    pub(crate) fn churn(&mut self, group: u32, kibibytes: u64) {
        let first = self.restart(group).outline.last().0 + 1;
        for index in first..first + kibibytes {
            let mut batch = put([entry(index, 1, 700)]);
            batch.push(compact(index, 1));
            self.write(group, batch);
        }
    }

    /// Removes a group's log durably.
    pub(crate) fn remove(&mut self, group: u32) {
        self.running.remove(&group);
        let removal = self.logs.remove(GroupId(group));
        self.poll_storage().unwrap();
        removal
            .now_or_never()
            .expect("the removal is durable")
            .unwrap();
    }

    pub(crate) fn entries(&mut self, group: u32) -> Result<Vec<Entry>, StorageError> {
        block_on(
            self.start(group)?
                .log
                .reader()
                .read(Index::ZERO..Index(u64::MAX), usize::MAX),
        )
    }

    pub(crate) fn take_snapshot(
        &mut self,
        group: u32,
        index: u64,
        state: &[u8],
    ) -> Result<(), StorageError> {
        let snapshots = self.start(group)?.log.snapshots();
        let mut writer = block_on(snapshots.begin(&mark(index)))?;
        block_on(writer.append(Bytes::copy_from_slice(state)))?;
        block_on(writer.finish())
    }

    /// Returns the content of the group's newest snapshot.
    pub(crate) fn snapshot(&mut self, group: u32) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(reader) = block_on(self.start(group)?.log.snapshots().latest())? else {
            return Ok(None);
        };
        Ok(Some(block_on(reader.read_at(0, 1 << 16))?.to_vec()))
    }
}

pub(crate) fn mark(index: u64) -> SnapshotMark {
    let membership = Membership::of_voters([NodeId(1)]).unwrap();
    SnapshotMark {
        index: Index(index),
        generation: Generation::new(1, NodeId(1)),
        membership,
    }
}

pub(crate) fn vote(number: u64) -> Batch {
    [hard_state(number)].into_iter().collect()
}

/// Returns the names of the groups' snapshot directories.
pub(crate) fn snapshot_directories(disk: &SimulatedDisk) -> Vec<String> {
    disk.folder(DIRECTORY)
        .folder("snapshots")
        .unwrap()
        .folders()
        .unwrap()
}

/// Writes a shared log in two incarnations that use all features of the format. Group 9 is idle,
/// group 3 is removed, and group 2 is removed and recreated.
pub(crate) fn write_groups(open: impl Fn() -> Host) {
    for process in 0..2 {
        let mut host = open();
        if process == 0 {
            host.write(9, put([entry(1, 9, 20), entry(2, 9, 20)]));
            host.write(3, vote(3));
        } else {
            [2, 3].into_iter().for_each(|group| host.remove(group));
        }
        host.churn(4, 30);
        for (at, batch) in batches(process, 15).into_iter().enumerate() {
            host.submit(at as u32 % 3, batch).unwrap();
        }
        host.poll_storage().unwrap();
        for group in 0..3 {
            let index = host.restart(group).outline.last().0;
            host.take_snapshot(group, index, &[group as u8; 99])
                .unwrap();
        }
    }
}
