//! Tests that acknowledged batches are durable, and that a write group costs one sync.

use crate::harness::*;
use quorate_consensus_api::{Batch, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};
use std::io::ErrorKind;
use std::task::Poll;

#[test]
fn reopen_after_any_prefix_recovers_that_prefix() {
    let batches = batches(1, 120);
    for count in 0..=batches.len() {
        let (disk, mut log) = new_log(count as u64, inline_config());
        write_each(&mut log, 1, &batches[..count]);
        drop(log);
        let (log, recovered) = open(&disk, inline_config()).unwrap();
        assert_eq!(check(&log, &recovered, &batches[..count], count), Ok(count));
        assert_eq!(recovered.warnings, Vec::<String>::new());
    }
}

#[test]
fn threaded_log_recovers_all_batches_after_crash() {
    let mut batches = batches(2, 300);
    let (disk, mut log) = new_log(2, threaded_config());
    for (seq, batch) in (1..).zip(&batches) {
        log.submit(WriteSeq(seq), batch.clone()).unwrap();
    }
    write_next(&mut log, &mut batches, Batch::from_iter([hard_state(9)]));
    let entries = read_all(&log).unwrap();
    disk.crash();
    drop(log);
    let (log, recovered) = open(&disk, threaded_config()).unwrap();
    assert_eq!(
        check(&log, &recovered, &batches, batches.len()),
        Ok(batches.len())
    );
    assert_eq!(read_all(&log).unwrap(), entries);
}

#[test]
fn group_commit_of_any_size_costs_one_write_and_one_sync() {
    let disk = SimulatedDisk::new(3);
    let (mut log, _) = open(&disk, inline_config().segment_bytes(64 << 10).inline(true)).unwrap();
    for (group, size) in [1_u64, 1, 5, 20].into_iter().enumerate() {
        let before = disk.counts();
        let seq = |number: u64| WriteSeq(group as u64 * 100 + number);
        for number in 0..size {
            log.submit(seq(number), put([entry(number + 1, 1, 30)]))
                .unwrap();
        }
        assert_eq!(disk.counts(), before, "submit does not touch the disk");
        assert_eq!(durable(&mut log).unwrap(), seq(size - 1));
        let after = disk.counts();
        assert_eq!(
            (after.writes - before.writes, after.syncs - before.syncs),
            (1, 1)
        );
        assert_eq!(after.folder_syncs, before.folder_syncs);
    }
}

#[test]
#[ignore = "takes long"]
fn large_backlog_is_written_in_bounded_writes() {
    let config = inline_config().segment_bytes(64 << 20);
    let (disk, mut log) = new_log(9, config);
    // Get past the short first segment that follows a start.
    for seq in 1..=2 {
        write(&mut log, seq, put([entry(seq, 1, 1 << 20)]));
    }
    let before = disk.counts();
    for seq in 3..=9 {
        log.submit(WriteSeq(seq), put([entry(seq, 1, 3 << 20)]))
            .unwrap();
    }
    assert_eq!(durable(&mut log).unwrap(), WriteSeq(9));
    let after = disk.counts();
    let writes = after.writes - before.writes;
    let syncs = after.syncs - before.syncs;
    // Expect four log writes: two batches each, and the last batch alone. Meanwhile the next
    // segment is zero-filled in chunks of at most 1 MiB, so that it is ready when the current
    // segment is 3/4 full.
    let filled = 7 * 3 * 4 / 3;
    assert!((4 + filled..=4 + filled + 4).contains(&writes), "{writes}");
    assert_eq!(syncs, writes);
    drop(log);
    disk.crash();
    let (log, _) = open(&disk, config).unwrap();
    assert_eq!(read_all(&log).unwrap().len(), 9);
}

#[test]
fn empty_batch_is_acknowledged_without_io() {
    let (disk, mut log) = new_log(5, inline_config());
    let before = disk.counts();
    log.submit(WriteSeq(1), Batch::new()).unwrap();
    assert_eq!(durable(&mut log).unwrap(), WriteSeq(1));
    assert_eq!(disk.counts(), before);
}

/// Writes with `faults`, crashes and reopens. Returns whether all acknowledged batches survived.
fn survives_a_crash(faults: Faults, seed: u64) -> bool {
    let batches = batches(seed, 40);
    let (disk, _) = new_log(seed, inline_config());
    let (mut log, _) = open(&disk, inline_config()).unwrap();
    disk.set_faults(faults);
    let (acked, _) = write_each(&mut log, 1, &batches);
    assert!(acked > 0);
    disk.crash();
    drop(log);
    match open(&disk, inline_config()) {
        Ok((log, recovered)) => check(&log, &recovered, &batches, acked).is_ok(),
        Err(_) => false,
    }
}

#[test]
fn skipped_syncs_are_detected_by_crash_test() {
    let no_faults = Faults::default();
    let no_syncs = Faults {
        skip_syncs: true,
        ..no_faults
    };
    let no_folder_syncs = Faults {
        skip_folder_syncs: true,
        ..no_faults
    };
    assert!((0..50).all(|seed| survives_a_crash(no_faults, seed)));
    assert!(
        (0..50)
            .filter(|seed| !survives_a_crash(no_syncs, *seed))
            .count()
            > 25
    );
    assert!(
        (0..50)
            .filter(|seed| !survives_a_crash(no_folder_syncs, *seed))
            .count()
            > 10
    );
}

#[test]
#[ignore = "takes long"]
fn failed_write_or_sync_is_reported_once_and_poisons_log() {
    let batches = batches(6, 40);
    let mut poisoned = 0;
    for (error, crashes) in [
        (ErrorKind::Other, true),
        (ErrorKind::StorageFull, true),
        (ErrorKind::Other, false),
    ] {
        for after in 1.. {
            let (disk, mut log) = new_log(after, inline_config());
            let number = disk.counts().operations + after;
            disk.set_faults(Faults {
                fail_at: Some((number, error)),
                ..Faults::default()
            });
            let (acked, failure) = write_each(&mut log, 1, &batches);
            if disk.counts().operations < number {
                break;
            }
            if let Some(failure) = failure {
                poisoned += 1;
                assert_eq!(
                    matches!(failure, StorageError::Full { .. }),
                    error == ErrorKind::StorageFull
                );
                assert!(matches!(
                    poll(&mut log),
                    Poll::Ready(Err(StorageError::Poisoned))
                ));
                let before = disk.counts();
                assert!(matches!(
                    log.submit(WriteSeq(99), Batch::new()),
                    Err(StorageError::Poisoned)
                ));
                assert!(matches!(
                    poll(&mut log),
                    Poll::Ready(Err(StorageError::Poisoned))
                ));
                drop(log);
                assert_eq!(disk.counts(), before, "nothing is tried again");
            } else {
                // The fault hit the removal of a segment, which is retried later.
                drop(log);
            }
            // Whether the power fails now or later, acknowledged and recovered entries must
            // survive, although the failed sync left pages that the kernel considers clean.
            if crashes {
                disk.crash();
            } else {
                disk.kill();
            }
            let (log, recovered) = open(&disk, inline_config()).unwrap();
            let recovered_batches = check(&log, &recovered, &batches, acked).unwrap();
            disk.crash();
            drop(log);
            let (log, recovered) = open(&disk, inline_config()).unwrap();
            check(
                &log,
                &recovered,
                &batches[..recovered_batches.max(acked)],
                recovered_batches,
            )
            .unwrap();
        }
    }
    assert!(poisoned > 50, "{poisoned}");
}
