//! Tests panics in the storage threads: the caller gets an error, no request waits forever, and the directory is unlocked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

use bytes::Bytes;
use consensus_api::{Index, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::faulty::Operation;
use quorate_storage_file::simulated::SimulatedDisk;
use quorate_storage_file::{FileLog, FileLogConfig};

use crate::harness::*;
use crate::snapshots;

/// Opens a log with one entry. While the returned flag is set, the operation `at` panics on files whose name ends with `suffix`.
fn breaking(
    disk: &SimulatedDisk,
    options: FileLogConfig,
    at: Operation,
    ending: &'static str,
) -> (FileLog, Arc<AtomicBool>) {
    let breaks = Arc::new(AtomicBool::new(false));
    let broken = breaks.clone();
    let folder = listened_to(disk, move |operation, name| {
        assert!(
            !(operation == at && name.ends_with(ending) && broken.load(Ordering::SeqCst)),
            "the driver has a bug"
        );
    });
    let (mut log, _) = open_in(folder, options).unwrap();
    write_entries(&mut log, 1..=1, 50);
    (log, breaks)
}

/// Asserts that `result` is an error with the injected panic's message.
fn names_the_cause<T>(result: Result<T, StorageError>) {
    let told = result.err().expect("it cannot succeed").to_string();
    assert!(told.contains("the driver has a bug"), "{told}");
}

#[test]
fn a_panic_while_the_log_is_written_ends_it_with_the_cause() {
    for options in [threaded_config(), inline_config()] {
        let disk = SimulatedDisk::new(41);
        let (mut log, breaks) = breaking(&disk, options, Operation::Sync, "");
        breaks.store(true, Ordering::SeqCst);
        log.submit(WriteSeq(2), put([entry(2, 1, 50)])).unwrap();
        names_the_cause(durable(&mut log));
        assert!(matches!(log.submit(WriteSeq(3), put([entry(3, 1, 50)])), Err(StorageError::Poisoned)));
        breaks.store(false, Ordering::SeqCst);
        drop(log);
        // The lock is released, and the acknowledged entry is intact.
        assert!(open(&disk, inline_config()).unwrap().1.outline.last() >= Index(1));
    }
}

#[test]
fn who_writes_and_waits_is_not_left_waiting_by_a_panic() {
    let disk = SimulatedDisk::new(42);
    let (mut log, breaks) = breaking(&disk, threaded_config(), Operation::Sync, "");
    breaks.store(true, Ordering::SeqCst);
    let batch = || put([entry(2, 1, 50)]);
    names_the_cause(log.submit_and_wait(WriteSeq(2), batch()));
    assert!(log.submit_and_wait(WriteSeq(3), batch()).is_err());
}

#[test]
fn a_panic_while_entries_are_read_is_reported_and_the_next_reader_is_served() {
    let disk = SimulatedDisk::new(43);
    let (log, breaks) = breaking(&disk, threaded_config(), Operation::Read, "");
    breaks.store(true, Ordering::SeqCst);
    names_the_cause(read_all(&log));
    breaks.store(false, Ordering::SeqCst);
    assert_eq!(read_all(&log).unwrap().len(), 1);
}

#[test]
fn a_panic_while_a_snapshot_is_written_is_reported_and_the_next_one_is_written() {
    let disk = SimulatedDisk::new(44);
    let (log, breaks) = breaking(&disk, threaded_config(), Operation::Write, "0.new");
    breaks.store(true, Ordering::SeqCst);
    names_the_cause(snapshots::write(&log, 1, b"state"));
    breaks.store(false, Ordering::SeqCst);
    snapshots::write(&log, 1, b"state").unwrap();
    assert!(snapshots::latest(&log).unwrap().is_some());
}

/// No request waits for the preallocation thread, but without that thread the log would stall at the end of a segment.
#[test]
fn a_panic_in_the_background_ends_the_log_with_the_cause() {
    let disk = SimulatedDisk::new(45);
    let (mut log, breaks) = breaking(&disk, threaded_config(), Operation::Write, ".new");
    breaks.store(true, Ordering::SeqCst);
    for index in 2..1000 {
        if log.submit(WriteSeq(index), put([entry(index, 1, 900)])).is_err() {
            break;
        }
        match durable(&mut log) {
            Ok(_) => {}
            failed => return names_the_cause(failed),
        }
    }
    names_the_cause(durable(&mut log));
}

/// Removing a file of many GB is slow, and must not block the runtime.
#[test]
fn who_gives_up_a_snapshot_does_not_wait_until_its_file_is_removed() {
    let disk = SimulatedDisk::new(46);
    let removed_by: Arc<Mutex<Vec<ThreadId>>> = Arc::default();
    let removed = removed_by.clone();
    let folder = listened_to(&disk, move |operation, name| {
        if operation == Operation::Name && name.starts_with("0000000000000001.0") {
            removed.lock().unwrap().push(thread::current().id());
        }
    });
    let (log, _) = open_in(folder, threaded_config()).unwrap();
    let mut writer = block_on(log.snapshots().begin(&snapshots::mark(1))).unwrap();
    block_on(writer.append(Bytes::from_static(b"some of it"))).unwrap();
    drop(writer);
    // Dropping the log waits for the background jobs.
    drop(log);
    let removed_by = removed_by.lock().unwrap().clone();
    assert!(removed_by.len() == 1 && removed_by[0] != thread::current().id(), "{removed_by:?}");
    assert_eq!(snapshots::snapshot_files(&disk), 0);
}
