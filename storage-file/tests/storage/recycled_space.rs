//! Tests that recycled segment files are deleted when another write needs their space on a full
//! disk.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;

use quorate_consensus_api::{Batch, DiskSpace, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::FileLog;
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_test_base::wait::eventually_blocking;

use crate::harness::*;
use crate::snapshots;

/// A log with four recycled files, on a full disk.
struct FullDisk {
    disk: SimulatedDisk,
    plan: FaultPlan,
    log: FileLog,
    batches: Vec<Batch>,
}

impl FullDisk {
    fn new() -> Self {
        let mut full = Self::unfilled();
        (1..=60).for_each(|index| full.submit(put([entry(index, 1, 500)])));
        full.compact(59);
        assert_eq!(full.recycled_files().len(), 4);
        full.plan.set_room(Some(0));
        full
    }

    /// Creates an empty log on a disk without a space limit.
    fn unfilled() -> Self {
        let (disk, plan, log) = new_faulty_log(1, inline_config());
        Self {
            disk,
            plan,
            log,
            batches: Vec::new(),
        }
    }

    fn submit(&mut self, batch: Batch) {
        write_next(&mut self.log, &mut self.batches, batch);
    }

    fn compact(&mut self, upto: u64) {
        self.submit([compact(upto, 1)].into_iter().collect());
    }

    /// Returns the names of the recycled files, oldest first.
    fn recycled_files(&self) -> Vec<String> {
        self.disk
            .names(DIRECTORY)
            .into_iter()
            .filter(|name| name.ends_with(".recycled.new"))
            .collect()
    }
}

#[test]
fn snapshot_on_full_disk_durably_deletes_oldest_recycled_files() {
    let mut full = FullDisk::new();
    let recycled = full.recycled_files();
    let syncs = full.plan.count(Operation::FolderSync);
    let content = snapshots::content(1, 20_000);
    snapshots::write(&full.log, 1, &content).unwrap();
    assert_eq!(full.recycled_files(), recycled[3..]);
    assert_eq!(
        full.plan.count(Operation::FolderSync) - syncs,
        3 + 1,
        "three syncs for the deletions, one for the snapshot"
    );
    let reader = snapshots::latest(&full.log).unwrap().unwrap();
    assert_eq!(snapshots::read(&*reader).unwrap(), content);
    full.submit(put([entry(61, 1, 500)]));
    assert_eq!(full.log.room(), DiskSpace::Enough);
}

#[test]
fn snapshot_larger_than_recycled_space_fails_without_harm() {
    let mut full = FullDisk::new();
    let failed = snapshots::write(&full.log, 1, &snapshots::content(1, 40_000));
    assert!(
        matches!(failed, Err(StorageError::Full { .. })),
        "{failed:?}"
    );
    assert!(full.recycled_files().is_empty() && snapshots::snapshot_files(&full.disk) == 0);
    snapshots::write(&full.log, 1, &snapshots::content(1, 30_000))
        .expect("the freed space suffices for the next snapshot");
    full.submit(put([entry(61, 1, 500)]));
}

#[test]
fn recycled_file_stays_in_pool_after_failed_deletion() {
    let full = FullDisk::new();
    let recycled = full.recycled_files();
    full.plan
        .fail(Operation::Name, 2, Failure::Error(ErrorKind::Other));
    let failed = snapshots::write(&full.log, 1, b"its creation is the first change of a name");
    assert!(
        matches!(failed, Err(StorageError::Full { .. })),
        "{failed:?}"
    );
    assert_eq!(full.recycled_files(), recycled);
    snapshots::write(&full.log, 1, b"small").unwrap();
    assert_eq!(full.recycled_files(), recycled[1..]);
}

/// After a failed sync the content of the disk is unknown.
#[test]
fn snapshot_sync_on_full_disk_is_not_retried_but_frees_space() {
    let full = FullDisk::new();
    let recycled = full.recycled_files();
    let syncs = full.plan.count(Operation::Sync);
    full.plan
        .fail(Operation::Sync, 1, Failure::Error(ErrorKind::StorageFull));
    full.plan.set_room(Some(1000));
    let failed = snapshots::write(&full.log, 1, b"small");
    assert!(
        matches!(failed, Err(StorageError::Full { .. })),
        "{failed:?}"
    );
    assert_eq!(
        (
            full.recycled_files(),
            full.plan.count(Operation::Sync) - syncs
        ),
        (recycled[1..].to_vec(), 1)
    );
    snapshots::write(&full.log, 1, &snapshots::content(1, 8000)).unwrap();
    assert_eq!(full.recycled_files(), recycled[1..]);
}

#[test]
fn power_loss_while_deleting_recycled_files_keeps_log_intact() {
    for power_off_at in 1.. {
        let FullDisk {
            disk, log, batches, ..
        } = FullDisk::new();
        let at = power_fails_in(&disk, power_off_at);
        let finished = snapshots::write(&log, 1, &snapshots::content(1, 30_000)).is_ok();
        let done = disk.counts().operations < at;
        drop(log);
        disk.crash();
        assert_holds(&disk, &batches, batches.len(), power_off_at);
        assert!(
            !finished
                || snapshots::latest(&open(&disk, inline_config()).unwrap().0)
                    .unwrap()
                    .is_some()
        );
        if done {
            break;
        }
    }
}

/// The next segment is ready, so preallocation does not need the recycled files.
#[test]
fn oversized_batch_takes_space_of_recycled_files() {
    let mut full = FullDisk::new();
    full.log
        .submit(WriteSeq(62), put([entry(61, 1, 20_000)]))
        .unwrap();
    let polled: Vec<_> = (0..6)
        .map(|_| poll(&mut full.log))
        .filter(Poll::is_ready)
        .collect();
    assert!(
        matches!(polled[..], [Poll::Ready(Ok(WriteSeq(62)))]),
        "{polled:?} {:?}",
        full.recycled_files()
    );
}

#[test]
fn recycled_file_rename_on_full_disk_is_retried() {
    let mut full = FullDisk::new();
    let recycled = full.recycled_files();
    full.plan
        .fail(Operation::Name, 1, Failure::Error(ErrorKind::StorageFull));
    let mut last = 60;
    while full.log.room() == DiskSpace::Enough {
        last += 1;
        full.submit(put([entry(last, 1, 500)]));
    }
    assert_eq!(full.recycled_files(), recycled);
    full.submit(put([entry(last + 1, 1, 500)]));
    assert_eq!(full.log.room(), DiskSpace::Enough);
    assert_eq!(full.recycled_files(), recycled[..3]);
}

/// The file was renamed, but the failed directory sync kept it out of the pool.
#[test]
fn half_recycled_file_is_deleted_at_next_compaction() {
    let mut full = FullDisk::unfilled();
    (1..=60).for_each(|index| full.submit(put([entry(index, 1, 500)])));
    full.plan
        .fail(Operation::FolderSync, 1, Failure::Error(ErrorKind::Other));
    full.compact(30);
    let cut_short = full.recycled_files();
    assert_eq!(cut_short.len(), 1);
    full.compact(50);
    let recycled = full.recycled_files();
    assert!(
        recycled.len() == 4 && !recycled.contains(&cut_short[0]),
        "{cut_short:?} {recycled:?}"
    );
}

/// Nothing is submitted while the node rejects requests, so no batch wakes the writer thread.
#[test]
fn idle_log_reports_freed_space_after_late_full_disk() {
    let disk = SimulatedDisk::new(9);
    let plan = FaultPlan::default();
    let (release, blocked) = mpsc::channel::<()>();
    let blocked = Mutex::new(blocked);
    // The disk's count of writes before the segment's latest write, if no sync has followed.
    let unsynced = Arc::new(Mutex::new(None));
    plan.listen({
        let disk = disk.clone();
        let unsynced = unsynced.clone();
        move |operation, name| {
            if name == "0000000000000003.new" {
                let _ = blocked.lock().unwrap().recv();
            }
            if name.starts_with("0000000000000002.") {
                *unsynced.lock().unwrap() =
                    (operation == Operation::Write).then(|| disk.counts().writes);
            }
        }
    });
    let (mut log, _) = open_faulty(&disk, &plan, threaded_config()).unwrap();
    write(&mut log, 1, put([entry(1, 1, 10)]));
    // Only the end marker follows that sync. The writer thread then sleeps without a deadline.
    eventually_blocking("the end marker", || {
        let before = *unsynced.lock().unwrap();
        before.is_some_and(|before| disk.counts().writes > before)
    });
    let wait_for = |has_enough_space: bool| {
        eventually_blocking("the disk space changes", || {
            (log.room() == DiskSpace::Enough) == has_enough_space
        });
    };
    plan.set_room(Some(0));
    drop(release);
    wait_for(false);
    plan.set_room(None);
    wait_for(true);
}
