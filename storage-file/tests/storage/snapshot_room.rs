//! Tests snapshots on a real disk that is short of space: a snapshot never fills the disk, and the
//! reserve never blocks the snapshot that frees the log.

use std::fs;

use bytes::Bytes;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{DiskSpace, IncomingSnapshot, LogStorage, StoreId, WriteSeq};
use quorate_storage_file::{FileLog, FileLogConfig};
use quorate_test_base::small_disk::SmallDisk;
use quorate_test_base::wait::eventually_blocking;

use crate::harness::{block_on, entry, open_at, poll, put};
use crate::snapshots::{self, mark};

/// Runs `test` with a log on a disk of 4,000 KiB, whose reserve is 400 KiB. The test also gets a
/// function that counts the unfinished snapshots.
fn on_small_disk(is_inline: bool, test: impl FnOnce(FileLog, &SmallDisk, &dyn Fn() -> usize)) {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(root.path(), 4000 << 10) else {
        return;
    };
    let directory = root.path().join("log");
    let config = FileLogConfig::default()
        .segment_bytes(128 << 10)
        .inline(is_inline);
    let (log, _) = open_at(&directory, config).unwrap();
    let count_unfinished = || {
        let names = fs::read_dir(directory.join("snapshots")).unwrap();
        let extensions = names.filter_map(|entry| Some(entry.ok()?.path().extension()?.to_owned()));
        extensions.filter(|extension| extension != "snap").count()
    };
    test(log, &disk, &count_unfinished);
}

#[test]
fn snapshot_that_does_not_fit_is_abandoned_before_disk_is_full() {
    on_small_disk(true, |log, disk, count_unfinished| {
        disk.leave_free(1000 << 10);
        let error = snapshots::write(&log, 1, &vec![7; 2000 << 10]).unwrap_err();
        assert!(error.to_string().contains("no room for a copy"), "{error}");
        assert_eq!(count_unfinished(), 0);
    });
}

#[test]
fn snapshot_that_fits_may_use_reserve() {
    on_small_disk(true, |log, disk, _| {
        disk.leave_free(1000 << 10);
        snapshots::write(&log, 1, &vec![7; 900 << 10]).unwrap();
    });
}

#[test]
fn snapshot_of_full_log_may_use_all_space() {
    on_small_disk(true, |mut log, disk, _| {
        disk.leave_free(100 << 10);
        for index in (1..).take(10_000) {
            log.submit(WriteSeq(index), put([entry(index, 1, 500)]))
                .unwrap();
            drop(poll(&mut log));
            if log.room() != DiskSpace::Enough {
                break;
            }
        }
        assert_ne!(log.room(), DiskSpace::Enough);
        disk.leave_free(100 << 10);
        snapshots::write(&log, 1, &vec![7; 90 << 10]).unwrap();
    });
}

#[test]
fn incoming_snapshot_that_does_not_fit_is_refused_and_reported() {
    on_small_disk(false, |log, _, count_unfinished| {
        let receive = |store, len| {
            let incoming = IncomingSnapshot {
                mark: mark(9),
                store: StoreId(store),
                len,
            };
            block_on(log.snapshots().receive(&incoming))
        };
        // The two snapshots fit only one at a time.
        let mut first = receive(1, 2000 << 10).unwrap();
        block_on(first.append(Bytes::from_static(b"chunk"))).unwrap();
        assert!(receive(2, 2500 << 10).is_err());
        assert_eq!(count_unfinished(), 1);
        eventually_blocking("the refusal is reported", || {
            let mut findings = Findings::default();
            log.check_health(&mut findings);
            let mut usages = findings.directories.iter();
            usages.any(|usage| usage.copy_bytes >= 2500 << 10)
        });
    });
}
