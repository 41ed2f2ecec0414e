//! Tests every kind of I/O error at every operation. Acknowledged batches survive, nothing is
//! acknowledged after a failure, and a failed read never returns wrong data.

use std::io::ErrorKind;
use std::task::Poll;

use quorate_consensus_api::{Index, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::harness::*;

/// The log continues in its current segment, and rotates once files and directories can be opened
/// again.
#[test]
fn too_many_open_files_only_delays_rotation() {
    const TOO_MANY: Failure = Failure::Code(24);
    for operation in [Operation::Name, Operation::FolderSync] {
        let (disk, plan, mut log) = new_faulty_log(1, inline_config());
        let batches: Vec<_> = (1..=200).map(|index| put([entry(index, 1, 500)])).collect();

        (1..1000).for_each(|nth| plan.fail(operation, nth, TOO_MANY));
        assert!(
            matches!(write_each(&mut log, 1, &batches[..100]), (100, None)),
            "{operation:?}"
        );
        let before = segments(&disk).len();
        plan.clear();
        write_entries(&mut log, 101..=200, 500);
        let after = segments(&disk).len();
        assert!(
            after > before + 3,
            "{operation:?}: {before} segments, then {after}"
        );
        drop(log);
        assert_holds(&disk, &batches, batches.len(), "afterwards");
    }
}

/// For every n, fails the n-th `operation` and then crashes or kills the process. Returns the
/// number of runs in which the log failed.
fn fail_everywhere(operation: Operation, failure: Failure, power_fails: bool) -> u64 {
    let batches = batches(21, 60);
    let mut failed = 0;
    for nth in 1.. {
        let disk = SimulatedDisk::new(nth);
        let plan = FaultPlan::default();
        plan.fail(operation, nth, failure);
        let mut acked = 0;
        if let Ok((mut log, _)) = open_faulty(&disk, &plan, inline_config()) {
            let failure;
            (acked, failure) = write_each(&mut log, 1, &batches);
            if failure.is_some() {
                failed += 1;
                let refused = log.submit(WriteSeq(999), put([entry(999, 9, 9)]));
                assert!(matches!(refused, Err(StorageError::Poisoned)), "{nth}");
                assert!(
                    matches!(poll(&mut log), Poll::Ready(Err(StorageError::Poisoned))),
                    "{nth}"
                );
            }
        } else {
            failed += 1;
        }
        let finished = plan.count(operation) < nth;
        if power_fails {
            disk.crash();
        } else {
            disk.kill();
        }
        assert_holds(&disk, &batches, acked, nth);
        if finished {
            return failed;
        }
    }
    unreachable!()
}

#[test]
#[ignore = "takes long"]
fn io_error_at_any_operation_keeps_acknowledged_batches() {
    for power_fails in [false, true] {
        for (operation, failure, failed_runs_min) in [
            (Operation::Write, Failure::Error(ErrorKind::Other), 30),
            (Operation::Write, Failure::ShortWrite(ErrorKind::Other), 30),
            // A write to a full disk is retried, except while the log is being opened.
            (
                Operation::Write,
                Failure::ShortWrite(ErrorKind::StorageFull),
                1,
            ),
            (Operation::Sync, Failure::Error(ErrorKind::Other), 30),
            (Operation::Sync, Failure::Error(ErrorKind::StorageFull), 20),
            (Operation::FolderSync, Failure::Error(ErrorKind::Other), 5),
            (Operation::Name, Failure::Error(ErrorKind::Other), 5),
        ] {
            let failed = fail_everywhere(operation, failure, power_fails);
            assert!(
                failed >= failed_runs_min,
                "{operation:?} {failure:?}: {failed}"
            );
        }
    }
}

#[test]
fn read_error_during_open_fails_and_loses_nothing() {
    let batches = batches(22, 40);
    let (disk, mut log) = new_log(22, inline_config());
    let (acked, failure) = write_each(&mut log, 1, &batches);
    assert!(failure.is_none());
    drop(log);
    for nth in 1.. {
        let disk = disk.fork(nth);
        let plan = FaultPlan::default();
        plan.fail(Operation::Read, nth, Failure::Error(ErrorKind::Other));
        let opened = open_faulty(&disk, &plan, inline_config());
        if plan.count(Operation::Read) < nth {
            assert!(opened.is_ok());
            assert!(nth > 15, "{nth}");
            break;
        }
        assert!(
            matches!(opened, Err(StorageError::Io { .. })),
            "{nth}: {opened:?}"
        );
        assert_eq!(assert_holds(&disk, &batches, acked, nth), batches.len());
    }
}

#[test]
fn transient_bit_flip_is_detected_by_open_and_reads() {
    let batches = batches(23, 40);
    let (disk, mut log) = new_log(23, inline_config());
    let (acked, _) = write_each(&mut log, 1, &batches);
    drop(log);
    let mut refused = 0;
    for nth in 1..30 {
        for bit in (0..64 << 10).step_by(1999) {
            let disk = disk.fork(nth);
            let plan = FaultPlan::default();
            plan.fail(Operation::Read, nth, Failure::FlippedBit(bit));
            match open_faulty(&disk, &plan, inline_config()) {
                Ok((log, recovered)) => {
                    match check(&log, &recovered, &batches, acked) {
                        Ok(found) => assert_eq!(found, batches.len()),
                        // The flip hit the read of entries, which must fail too.
                        Err(error) => assert!(error.contains("is damaged at byte"), "{error}"),
                    }
                }
                Err(StorageError::Corrupt { .. }) => refused += 1,
                Err(error) => panic!("{error}"),
            }
        }
    }
    assert!(refused > 100, "{refused}");
}

#[test]
fn reader_returns_io_errors() {
    let (_, plan, mut log) = new_faulty_log(24, inline_config());
    write_entries(&mut log, 1..=1, 50);
    plan.fail(Operation::Read, 1, Failure::Error(ErrorKind::Other));
    let failed = read(&log, Index(1)..Index(2), 1);
    assert!(matches!(failed, Err(StorageError::Io { .. })), "{failed:?}");
    assert_eq!(read(&log, Index(1)..Index(2), 1).unwrap().len(), 1);
}
