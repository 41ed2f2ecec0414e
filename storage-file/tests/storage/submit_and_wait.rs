//! Tests of `FileLog::submit_and_wait`, which writes on the caller's thread, with and without a
//! writer thread.

use std::io::ErrorKind;
use std::time::Duration;

use quorate_consensus_api::{Index, LogStorage, Op, StorageError, WriteSeq};
use quorate_storage_file::internal::faulty::{Failure, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::harness::*;

#[test]
fn awaited_batch_and_predecessors_survive_crash() {
    for config in [inline_config(), threaded_config()] {
        for seed in 0..20 {
            let disk = SimulatedDisk::new(seed);
            let batches = batches(seed, 60);
            let (mut log, _) = open(&disk, config).unwrap();
            let mut seq = WriteSeq(0);
            for (number, batch) in batches.iter().enumerate() {
                seq.0 += 1;
                // Wait for every third batch. The other batches are written with it, or earlier by
                // the writer thread.
                if number % 3 == 2 {
                    log.submit_and_wait(seq, batch.clone()).unwrap();
                } else {
                    log.submit(seq, batch.clone()).unwrap();
                }
            }
            assert_eq!(
                durable(&mut log).unwrap(),
                seq,
                "a poll also reports the awaited batch"
            );
            disk.crash();
            drop(log);
            assert_holds(&disk, &batches, batches.len(), seed);
        }
    }
}

#[test]
fn submit_and_wait_costs_one_write_and_one_sync() {
    let (disk, mut log) = new_log(1, inline_config());
    let before = disk.counts();
    log.submit_and_wait(WriteSeq(1), put([entry(1, 1, 50)]))
        .unwrap();
    let after = disk.counts();
    assert_eq!(
        (after.writes - before.writes, after.syncs - before.syncs),
        (1, 1)
    );
}

#[test]
fn awaited_watermark_survives_crash() {
    for config in [inline_config(), threaded_config()] {
        let (disk, mut log) = new_log(2, config);
        let watermark = Op::Watermark(Index(7));
        log.submit_and_wait(WriteSeq(1), [watermark].into_iter().collect())
            .unwrap();
        disk.crash();
        drop(log);
        assert_eq!(
            open(&disk, inline_config()).unwrap().1.outline.watermark,
            Index(7)
        );
    }
}

#[test]
fn failed_sync_is_reported_once_and_stops_writes() {
    for config in [inline_config(), threaded_config()] {
        let (_, plan, mut log) = new_faulty_log(3, config);
        log.submit_and_wait(WriteSeq(1), put([entry(1, 1, 50)]))
            .unwrap();
        // Fail many syncs, because a background thread may sync the next segment first.
        (1..100).for_each(|nth| plan.fail(Operation::Sync, nth, Failure::Error(ErrorKind::Other)));
        let failed = log.submit_and_wait(WriteSeq(2), put([entry(2, 1, 50)]));
        assert!(matches!(failed, Err(StorageError::Io { .. })), "{failed:?}");
        let writes = plan.count(Operation::Write);
        for seq in 3..5 {
            let refused = log.submit_and_wait(WriteSeq(seq), put([entry(3, 1, 50)]));
            assert!(
                matches!(refused, Err(StorageError::Poisoned)),
                "{refused:?}"
            );
        }
        drop(log);
        // With threads, preallocation of the next segment may still be writing.
        assert!(!config.inline || plan.count(Operation::Write) == writes);
    }
}

#[test]
fn submit_and_wait_on_full_disk_blocks_until_space() {
    let (_, plan, mut log) = new_faulty_log(4, threaded_config());
    plan.set_room(Some(0));
    let freeing_thread = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(300));
        plan.set_room(None);
    });
    for seq in 1..=100 {
        log.submit_and_wait(WriteSeq(seq), put([entry(seq, 1, 500)]))
            .unwrap();
    }
    assert!(
        freeing_thread.is_finished(),
        "the writes must block until space is freed"
    );
    assert_eq!(read_all(&log).unwrap().len(), 100);
}

#[test]
fn sleeping_writer_thread_marks_end_after_caller_writes() {
    let (disk, mut log) = new_log(5, threaded_config());
    let path = segment(2);
    for seq in 1..=2 {
        log.submit_and_wait(WriteSeq(seq), put([entry(seq, 1, 40)]))
            .unwrap();
        // Each write yields four batches: the data, the sector padding, and two for the end marker.
        let batches = || {
            disk.bytes(&path)
                .unwrap()
                .windows(4)
                .filter(|bytes| bytes == b"QBAT")
                .count()
        };
        let marked = (0..2000).any(|_| {
            std::thread::sleep(Duration::from_millis(5));
            batches() as u64 == 4 * seq
        });
        assert!(marked, "write {seq}: {} batches", batches());
        // Let the writer thread go to sleep without a deadline.
        std::thread::sleep(Duration::from_millis(50));
    }
}
