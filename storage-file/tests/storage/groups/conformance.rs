//! Runs the `LogStorage` and `SnapshotStorage` conformance suites on one group's log, while another
//! group writes between its batches.

use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_consensus_api::{
    Batch, GroupId, GroupStorage, Identity, LogStorage, Recovered, SnapshotStorage, StorageError,
    WriteSeq,
};
use quorate_storage_file::disk::Folder;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{FileLogConfig, FileReader, GroupLog, SharedFileLog};
use quorate_testkit::conformance;

use super::host::small_config;
use crate::harness::*;

/// A group's log with its shared storage, and a neighbour group that writes other entries at the
/// same indices.
struct GroupWithNeighbour {
    group: GroupId,
    /// Logs of the group under test and of the neighbour.
    attached: Option<[GroupLog; 2]>,
    logs: SharedFileLog,
}

impl GroupWithNeighbour {
    fn open(
        directory: Arc<dyn Folder>,
        config: FileLogConfig,
        group: u32,
    ) -> Result<Self, StorageError> {
        Ok(Self {
            group: GroupId(group),
            attached: None,
            logs: SharedFileLog::open_in(directory, config)?,
        })
    }

    fn tested_log(&self) -> &GroupLog {
        &self.attached.as_ref().unwrap()[0]
    }
}

impl LogStorage for GroupWithNeighbour {
    type Reader = FileReader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.logs.attach(identity)?;
        let mut tested = self.logs.log(self.group)?;
        let mut neighbour = self.logs.log(GroupId(99))?;
        neighbour.attach(identity)?;
        let recovered = tested.attach(identity)?;
        self.attached = Some([tested, neighbour]);
        Ok(recovered)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let [tested, neighbour] = self.attached.as_mut().unwrap();
        neighbour.submit(seq, put([entry(seq.0 % 7 + 1, 9, 20)]))?;
        tested.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        // Ignore the result: the group must get a failure from its own log.
        drop(self.logs.poll_work(cx, &mut Vec::new()));
        self.attached.as_mut().unwrap()[0].poll_durable(cx)
    }

    fn reader(&self) -> FileReader {
        self.tested_log().reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.tested_log().snapshots()
    }
}

/// Creates a disk, and returns a function that opens the log of `group` on it with background
/// threads.
fn fresh(group: u32) -> impl FnMut() -> GroupWithNeighbour {
    let disk = SimulatedDisk::new(1);
    move || {
        GroupWithNeighbour::open(disk.folder(DIRECTORY), small_config().inline(false), group)
            .unwrap()
    }
}

#[test]
fn group_log_passes_log_conformance() {
    conformance::log_storage(|| fresh(7));
}

#[test]
fn group_0_log_passes_log_conformance() {
    conformance::log_storage(|| fresh(0));
}

#[test]
fn group_snapshots_pass_snapshot_conformance() {
    conformance::snapshot_storage(|| fresh(7));
    conformance::snapshot_storage(|| fresh(0));
}

#[test]
fn group_log_passes_crash_conformance() {
    conformance::crashing_log_storage(|| {
        let disk = SimulatedDisk::new(1);
        move |fails_at| {
            disk.crash();
            if let Some(operations) = fails_at {
                power_fails_in(&disk, operations);
            }
            GroupWithNeighbour::open(disk.folder(DIRECTORY), small_config(), 7)
        }
    });
}
