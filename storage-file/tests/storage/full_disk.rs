//! Tests a full disk: submitted batches wait in order until there is space, and votes and
//! compactions still get through.

use std::io::ErrorKind;
use std::path::Path;
use std::task::Poll;
use std::time::Duration;

use quorate_consensus_api::{Batch, DiskSpace, Index, LogStorage, WriteSeq};
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{FileLog, FileLogConfig};
use quorate_test_base::small_disk::SmallDisk;
use quorate_test_base::wait::eventually_blocking;

use crate::harness::*;

fn one_entry_batch(index: u64) -> Batch {
    put([entry(index, 1, 500)])
}

/// Submits a batch. Returns whether the first poll reports it durable.
fn submit(log: &mut FileLog, seq: u64, batch: Batch) -> bool {
    log.submit(WriteSeq(seq), batch).unwrap();
    poll(log)
        .map(|durable| assert_eq!(durable.unwrap(), WriteSeq(seq)))
        .is_ready()
}

/// Submits entries from the index `from` until an entry has to wait. Returns the last durable
/// index.
fn fill(log: &mut FileLog, from: u64) -> u64 {
    for index in from.. {
        if !submit(log, index, one_entry_batch(index)) {
            return index - 1;
        }
    }
    unreachable!()
}

#[test]
fn batches_on_full_disk_wait_in_order_until_space() {
    let (disk, plan, mut log) = new_faulty_log(1, inline_config());
    assert_eq!(log.room(), DiskSpace::Enough);
    plan.set_room(Some(40_000));
    let durable = fill(&mut log, 1);
    assert!(durable > 20, "{durable}");
    assert_ne!(log.room(), DiskSpace::Enough);
    assert!(!submit(&mut log, durable + 2, one_entry_batch(durable + 2)));
    assert_eq!(
        read_all(&log).unwrap().len() as u64,
        durable,
        "readers must not see waiting batches"
    );
    plan.set_room(None);
    assert!(matches!(poll(&mut log), Poll::Ready(Ok(seq)) if seq == WriteSeq(durable + 2)));
    assert_eq!(log.room(), DiskSpace::Enough);
    drop(log);
    disk.crash();
    let (log, recovered) = open(&disk, inline_config()).unwrap();
    assert_eq!(
        (recovered.warnings.len(), recovered.outline.last()),
        (0, Index(durable + 2))
    );
    assert_eq!(read_all(&log).unwrap().len() as u64, durable + 2);
}

/// A full disk is reported while the current segment still has space, so a node that stops
/// proposing is never stuck. At scale 1024 the next segment is preallocated gradually, and is half
/// filled when the disk fills up.
#[test]
#[ignore = "takes long"]
fn full_disk_is_reported_while_votes_and_compactions_fit() {
    [1, 1024]
        .into_iter()
        .for_each(check_full_disk_reported_early);
}

fn check_full_disk_reported_early(scale: usize) {
    let one_entry_batch = |index| put([entry(index, 1, 500 * scale)]);
    // An eighth of a segment is reserved. Sector padding may take 512 bytes of the reserve.
    let config = inline_config().segment_bytes(16 * 1024 * scale as u64);
    let (disk, plan, mut log) = new_faulty_log(2, config);
    plan.set_room(Some(80_000 * scale as u64));
    let mut last = 0;
    while log.room() == DiskSpace::Enough {
        last += 1;
        assert!(
            submit(&mut log, last, one_entry_batch(last)),
            "no batch waits while space is ample"
        );
    }
    while log.room() == DiskSpace::Low {
        last += 1;
        assert!(
            submit(&mut log, last, one_entry_batch(last)),
            "no batch waits while space is scarce"
        );
    }
    assert_eq!(log.room(), DiskSpace::Exhausted);
    for round in 0..10 {
        assert!(
            submit(
                &mut log,
                last + 1 + round,
                Batch::from_iter([hard_state(round)])
            ),
            "{round}"
        );
    }
    // The segments that a compaction frees are recycled, although the disk has no free space.
    plan.set_room(Some(0));
    assert!(submit(
        &mut log,
        last + 20,
        Batch::from_iter([compact(last - 1, 1)])
    ));
    for more in 1..8 {
        assert!(
            submit(&mut log, last + 20 + more, one_entry_batch(last + more)),
            "{more}"
        );
    }
    assert_eq!(log.room(), DiskSpace::Enough);
    drop(log);
    let (_, recovered) = open(&disk, inline_config()).unwrap();
    assert_eq!(recovered.outline.last(), Index(last + 7));
    assert_eq!(
        recovered.outline.hard_state.as_deref(),
        Some(&9_u64.to_le_bytes()[..])
    );
}

/// The spare (the next segment file) is partly preallocated. It is deleted, so that the current
/// segment can be extended.
#[test]
fn large_batch_takes_space_of_partial_spare() {
    let (_, plan, mut log) = new_faulty_log(6, inline_config().segment_bytes(16 << 20));
    (1..=5).for_each(|index| assert!(submit(&mut log, index, put([entry(index, 1, 1 << 20)]))));
    plan.set_room(Some(0));
    let large = put((6..20).map(|index| entry(index, 1, 1 << 20)));
    assert!(
        !submit(&mut log, 6, large),
        "the batch does not fit, and the spare is not ready"
    );
    assert!(poll(&mut log).is_ready());
}

/// A node that rejects proposals on a full disk writes nothing, but must still learn that space is
/// available again.
#[test]
fn idle_log_reports_freed_space() {
    for votes in 0..12 {
        let (_, plan, mut log) = new_faulty_log(votes, threaded_config());
        plan.set_room(Some(20_000));
        let mut last = 0;
        while log.room() == DiskSpace::Enough {
            last += 1;
            log.submit(WriteSeq(last), one_entry_batch(last)).unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
        for vote in 1..=votes {
            log.submit(
                WriteSeq(last + vote),
                [hard_state(vote)].into_iter().collect(),
            )
            .unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
        // Give the writer thread time to attempt an end marker.
        std::thread::sleep(Duration::from_millis(50));
        plan.set_room(None);
        let is_reported = (0..1000).any(|_| {
            std::thread::sleep(Duration::from_millis(2));
            log.room() == DiskSpace::Enough
        });
        assert!(is_reported, "after {votes} votes");
    }
}

#[test]
fn threaded_log_resumes_when_space_returns() {
    let (disk, plan, mut log) = new_faulty_log(3, threaded_config());
    plan.set_room(Some(30_000));
    for index in 1..=200 {
        log.submit(WriteSeq(index), one_entry_batch(index)).unwrap();
    }
    eventually_blocking("the disk is full", || log.room() != DiskSpace::Enough);
    plan.set_room(None);
    while durable(&mut log).unwrap() < WriteSeq(200) {}
    drop(log);
    disk.crash();
    assert_eq!(
        open(&disk, threaded_config()).unwrap().1.outline.last(),
        Index(200)
    );
}

#[test]
#[ignore = "takes long"]
fn power_loss_on_full_disk_keeps_acknowledged_prefix() {
    let batches: Vec<Batch> = (1..=60).map(one_entry_batch).collect();
    let mut waited = 0;
    for power_off_at in 1.. {
        let disk = SimulatedDisk::new(power_off_at);
        let plan = FaultPlan::default();
        power_fails_in(&disk, power_off_at);
        let mut acked = 0;
        if let Ok((mut log, _)) = open_faulty(&disk, &plan, inline_config()) {
            plan.set_room(Some(20_000));
            for (seq, batch) in (1..).zip(&batches) {
                if log.submit(WriteSeq(seq), batch.clone()).is_err() {
                    break;
                }
                if seq == 51 {
                    plan.set_room(None);
                }
                match poll(&mut log) {
                    Poll::Ready(Ok(seq)) => acked = seq.0 as usize,
                    Poll::Ready(Err(_)) => break,
                    Poll::Pending => waited += 1,
                }
            }
        }
        let finished = disk.counts().operations < power_off_at;
        disk.crash();
        assert_holds(&disk, &batches, acked, power_off_at);
        if finished {
            assert!(acked == 60 && waited > 100, "{acked} {waited}");
            break;
        }
    }
}

/// btrfs is copy-on-write, so even an overwrite needs free space. Retrying such a write is safe:
/// the same bytes go to the same offset.
#[test]
fn any_write_without_space_is_retried() {
    let batches: Vec<Batch> = (1..=40).map(one_entry_batch).collect();
    for nth in 1.. {
        let (disk, plan, mut log) = new_faulty_log(nth, inline_config());
        let before = plan.count(Operation::Write);
        (nth..nth + 3).for_each(|nth| {
            plan.fail(
                Operation::Write,
                nth,
                Failure::ShortWrite(ErrorKind::StorageFull),
            );
        });
        let mut acked = WriteSeq(0);
        for (seq, batch) in (1..).zip(&batches) {
            log.submit(WriteSeq(seq), batch.clone()).unwrap();
            if let Poll::Ready(durable) = poll(&mut log) {
                acked = durable.unwrap_or_else(|error| panic!("{nth}: {error}"));
            }
            assert_eq!(read_all(&log).unwrap().len() as u64, acked.0, "{nth}");
        }
        while acked < WriteSeq(40) {
            if let Poll::Ready(durable) = poll(&mut log) {
                acked = durable.unwrap();
            }
        }
        let finished = plan.count(Operation::Write) - before < nth;
        disk.crash();
        assert_holds(&disk, &batches, 40, nth);
        if finished {
            assert!(nth > 40, "{nth}");
            break;
        }
    }
}

/// The segment must be extended, for which recycled files cannot be reused. The next segment is
/// ready, so no preallocation would notice the free space.
#[test]
fn oversized_batch_is_written_when_space_returns() {
    for config in [threaded_config(), inline_config()] {
        let (_, plan, mut log) = new_faulty_log(5, config);
        write_entries(&mut log, 1..=60, 500);
        write(&mut log, 61, [compact(60, 1)].into_iter().collect());
        plan.set_room(Some(0));
        assert!(!submit(&mut log, 62, put([entry(61, 1, 100_000)])));
        // Give the writer thread time to hit the full disk and to write an end marker.
        std::thread::sleep(Duration::from_millis(200));
        plan.set_room(None);
        let mut reported = None;
        for _ in 0..1000 {
            if let Poll::Ready(seq) = poll(&mut log) {
                reported = Some(seq.unwrap());
            }
            if reported.is_some() && log.room() == DiskSpace::Enough {
                break;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(
            (reported, log.room()),
            (Some(WriteSeq(62)), DiskSpace::Enough),
            "inline: {}",
            config.inline
        );
    }
}

/// Waits until the submitted batch is durable. Returns `false` if the batch is waiting for disk
/// space.
fn durable_or_full(log: &mut FileLog) -> bool {
    const POLLS_WITHOUT_SPACE_MAX: usize = 400;
    let mut polls_without_space = 0;
    while poll(log).map(Result::unwrap).is_pending() {
        polls_without_space += usize::from(log.room() != DiskSpace::Enough);
        if polls_without_space > POLLS_WITHOUT_SPACE_MAX {
            return false;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    true
}

#[test]
fn full_tmpfs_delays_writes_until_space_returns() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(root.path(), 2 << 20) else {
        return;
    };
    let directory = root.path().join("log");
    let config = FileLogConfig::default().segment_bytes(64 << 10);
    let (mut log, _) = open_at(&directory, config).unwrap();
    let ballast = disk.ballast();
    std::fs::write(&ballast, vec![1; 1 << 20]).unwrap();
    let mut last = 0;
    let mut is_waiting = false;
    while log.room() == DiskSpace::Enough {
        last += 1;
        log.submit(WriteSeq(last), one_entry_batch(last)).unwrap();
        is_waiting = !durable_or_full(&mut log);
    }
    assert!(Path::new(&ballast).exists() && last > 100, "{last}");
    log.submit(WriteSeq(last + 1), [hard_state(7)].into_iter().collect())
        .unwrap();
    // Preallocation runs concurrently. An entry may reach the end of the segment before the full
    // disk is reported, and then blocks all later batches.
    if !is_waiting {
        assert_eq!(
            durable(&mut log).unwrap(),
            WriteSeq(last + 1),
            "votes get through"
        );
    }
    std::fs::remove_file(&ballast).unwrap();
    while is_waiting && durable(&mut log).unwrap() < WriteSeq(last + 1) {}
    eventually_blocking("the disk has space", || log.room() == DiskSpace::Enough);
    for index in last + 1..last + 400 {
        write(&mut log, index + 1, one_entry_batch(index));
    }
    drop(log);
    assert_eq!(
        open_at(&directory, config).unwrap().1.outline.last(),
        Index(last + 399)
    );
}
