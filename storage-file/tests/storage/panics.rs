//! Tests panics in the storage threads: the caller gets an error, no request waits forever, and the
//! directory is unlocked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

use bytes::Bytes;
use quorate_consensus_api::{Index, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::internal::faulty::Operation;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{FileLog, FileLogConfig};

use crate::harness::*;
use crate::snapshots;

/// Opens a log with one entry. While the returned flag is set, the operation `at` panics on files
/// whose name ends with `suffix`.
fn open_panicking(
    disk: &SimulatedDisk,
    config: FileLogConfig,
    at: Operation,
    suffix: &'static str,
) -> (FileLog, Arc<AtomicBool>) {
    let panics = Arc::new(AtomicBool::new(false));
    let broken = panics.clone();
    let directory = with_listener(disk, move |operation, name| {
        assert!(
            !(operation == at && name.ends_with(suffix) && broken.load(Ordering::SeqCst)),
            "the driver has a bug"
        );
    });
    let (mut log, _) = open_in(directory, config).unwrap();
    write_entries(&mut log, 1..=1, 50);
    (log, panics)
}

/// Asserts that `result` is an error with the injected panic's message.
fn assert_reports_panic<T>(result: Result<T, StorageError>) {
    let reported = result.err().expect("the operation must fail").to_string();
    assert!(reported.contains("the driver has a bug"), "{reported}");
}

#[test]
fn panic_in_write_fails_log_with_cause() {
    for config in [threaded_config(), inline_config()] {
        let disk = SimulatedDisk::new(41);
        let (mut log, panics) = open_panicking(&disk, config, Operation::Sync, "");
        panics.store(true, Ordering::SeqCst);
        log.submit(WriteSeq(2), put([entry(2, 1, 50)])).unwrap();
        assert_reports_panic(durable(&mut log));
        assert!(matches!(
            log.submit(WriteSeq(3), put([entry(3, 1, 50)])),
            Err(StorageError::Poisoned)
        ));
        panics.store(false, Ordering::SeqCst);
        drop(log);
        // The lock is released, and the acknowledged entry is intact.
        assert!(open(&disk, inline_config()).unwrap().1.outline.last() >= Index(1));
    }
}

#[test]
fn panic_in_submit_and_wait_returns_error() {
    let disk = SimulatedDisk::new(42);
    let (mut log, panics) = open_panicking(&disk, threaded_config(), Operation::Sync, "");
    panics.store(true, Ordering::SeqCst);
    let batch = || put([entry(2, 1, 50)]);
    assert_reports_panic(log.submit_and_wait(WriteSeq(2), batch()));
    assert!(log.submit_and_wait(WriteSeq(3), batch()).is_err());
}

#[test]
fn panic_in_read_fails_only_that_read() {
    let disk = SimulatedDisk::new(43);
    let (log, panics) = open_panicking(&disk, threaded_config(), Operation::Read, "");
    panics.store(true, Ordering::SeqCst);
    assert_reports_panic(read_all(&log));
    panics.store(false, Ordering::SeqCst);
    assert_eq!(read_all(&log).unwrap().len(), 1);
}

#[test]
fn panic_in_snapshot_write_fails_only_that_snapshot() {
    let disk = SimulatedDisk::new(44);
    let (log, panics) = open_panicking(&disk, threaded_config(), Operation::Write, "0.new");
    panics.store(true, Ordering::SeqCst);
    assert_reports_panic(snapshots::write(&log, 1, b"state"));
    panics.store(false, Ordering::SeqCst);
    snapshots::write(&log, 1, b"state").unwrap();
    assert!(snapshots::latest(&log).unwrap().is_some());
}

/// No request waits for the preallocation thread, but without that thread the log would stall at
/// the end of a segment.
#[test]
fn panic_in_preallocation_fails_log_with_cause() {
    let disk = SimulatedDisk::new(45);
    let (mut log, panics) = open_panicking(&disk, threaded_config(), Operation::Write, ".new");
    panics.store(true, Ordering::SeqCst);
    for index in 2..1000 {
        if log
            .submit(WriteSeq(index), put([entry(index, 1, 900)]))
            .is_err()
        {
            break;
        }
        match durable(&mut log) {
            Ok(_) => {}
            failed => return assert_reports_panic(failed),
        }
    }
    assert_reports_panic(durable(&mut log));
}

/// Removing a file of many GB is slow, and must not block the runtime.
#[test]
fn dropped_snapshot_writer_removes_file_in_background() {
    let disk = SimulatedDisk::new(46);
    let removed_by: Arc<Mutex<Vec<ThreadId>>> = Arc::default();
    let removed = removed_by.clone();
    let directory = with_listener(&disk, move |operation, name| {
        if operation == Operation::Name && name.starts_with("0000000000000001.0") {
            removed.lock().unwrap().push(thread::current().id());
        }
    });
    let (log, _) = open_in(directory, threaded_config()).unwrap();
    let mut writer = block_on(log.snapshots().begin(&snapshots::mark(1))).unwrap();
    block_on(writer.append(Bytes::from_static(b"some of it"))).unwrap();
    drop(writer);
    // Dropping the log waits for the background jobs.
    drop(log);
    let removed_by = removed_by.lock().unwrap().clone();
    assert!(
        removed_by.len() == 1 && removed_by[0] != thread::current().id(),
        "{removed_by:?}"
    );
    assert_eq!(snapshots::snapshot_files(&disk), 0);
}
