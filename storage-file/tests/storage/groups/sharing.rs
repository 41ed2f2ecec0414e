//! Tests that groups share writes, syncs and failures, and that their entries stay separate.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::task::Poll;

use futures::FutureExt;
use quorate_consensus_api::{Batch, DiskSpace, GroupStorage, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::FileLogConfig;
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use super::host::*;
use crate::harness::*;

#[test]
fn one_write_and_one_sync_serve_all_groups() {
    let disk = SimulatedDisk::new(1);
    let mut host = Host::open_in(
        disk.folder(DIRECTORY),
        small_config().segment_bytes(256 << 10),
    )
    .unwrap();
    let before = disk.counts();
    (0..200).for_each(|group| drop(host.submit(group, put([entry(1, group.into(), 50)]))));
    assert_eq!(host.durable(7).unwrap(), 0);
    host.poll_storage().unwrap();
    assert!((0..200).all(|group| host.durable(group).unwrap() == 1));
    host.write(7, Batch::new());
    assert_eq!(
        (
            disk.counts().writes - before.writes,
            disk.counts().syncs - before.syncs
        ),
        (1, 1)
    );
}

#[test]
fn batch_with_sequence_number_0_is_reported_durable() {
    let mut host = Host::on(&SimulatedDisk::new(1));
    host.start(1)
        .unwrap()
        .log
        .submit(WriteSeq(0), vote(1))
        .unwrap();
    host.poll_storage().unwrap();
    assert!(matches!(
        host.start(1).unwrap().log.poll_durable(&mut no_waker()),
        Poll::Ready(Ok(WriteSeq(0)))
    ));
}

#[test]
fn interleaved_groups_with_same_indices_stay_separate() {
    let disk = SimulatedDisk::new(2);
    let mut host = Host::on(&disk);
    let entries_of = |group: u32| {
        (1..=5)
            .map(|index| entry(index, group.into(), 10))
            .collect::<Vec<_>>()
    };
    for at in 0..5 {
        (0..3).for_each(|group| drop(host.submit(group, put([entries_of(group)[at].clone()]))));
    }
    host.poll_storage().unwrap();
    // Check three states: as written, as recovered, and as rewritten by the first start.
    for _ in 0..3 {
        assert!((0..3).all(|group| host.entries(group).unwrap() == entries_of(group)));
        disk.crash();
        host = Host::on(&disk);
    }
}

#[test]
fn batch_waiting_for_space_is_not_reported_durable() {
    let disk = SimulatedDisk::new(3);
    let plan = FaultPlan::default();
    let mut host = Host::open_in(plan.over(disk.folder(DIRECTORY)), small_config()).unwrap();
    plan.set_room(Some(0));
    host.submit(1, vote(1)).unwrap();
    host.submit(2, put([entry(1, 1, 100_000)])).unwrap();
    host.poll_storage().unwrap();
    assert_eq!((host.durable(1).unwrap(), host.durable(2).unwrap()), (1, 0));
    assert_ne!(
        host.start(3).unwrap().log.room(),
        DiskSpace::Enough,
        "the disk is full for all"
    );
    host.running.remove(&2);
    assert!(
        matches!(host.start(2), Err(StorageError::Full { .. })),
        "a log cannot be reopened before its queued batches are written"
    );
    plan.set_room(None);
    assert_eq!(host.entries(2).unwrap(), [entry(1, 1, 100_000)]);
}

#[test]
fn failed_sync_fails_every_group_with_original_error() {
    let disk = SimulatedDisk::new(4);
    let plan = FaultPlan::default();
    let mut host = Host::open_in(plan.over(disk.folder(DIRECTORY)), small_config()).unwrap();
    (1..=3).for_each(|group| host.write(group, vote(1)));
    plan.fail(Operation::Sync, 1, Failure::Error(ErrorKind::Other));
    host.submit(1, vote(2)).unwrap();
    host.running.remove(&3);
    let removal = host.logs.remove(3.into());
    for failure in [
        host.poll_storage().err(),
        host.durable(1).err(),
        host.durable(2).err(),
        host.start(4).err(),
    ] {
        assert!(failure.unwrap().to_string().contains("cannot sync"));
    }
    assert!(removal.now_or_never().unwrap().is_err());
}

/// The groups and the storage run on different threads and poll only when woken, so a lost wake-up
/// hangs the test.
#[test]
fn groups_on_separate_threads_are_woken_and_lose_nothing() {
    let disk = SimulatedDisk::new(5);
    let mut host = Host::open_in(disk.folder(DIRECTORY), small_config().inline(false)).unwrap();
    host.submit(9, put([entry(1, 9, 20)])).unwrap();
    let mut writers = Vec::new();
    for group in 0..4 {
        host.start(group).unwrap();
        let mut log = host.running.remove(&group).unwrap().log;
        let (done, is_done) = futures::channel::oneshot::channel();
        writers.push(is_done);
        std::thread::spawn(move || {
            for index in 1..=100 {
                let mut batch = put([entry(index, group.into(), 300)]);
                batch.push(compact(index - 1, 1));
                log.submit(WriteSeq(index), batch).unwrap();
                assert_eq!(
                    block_on(poll_fn(|cx| log.poll_durable(cx))).unwrap(),
                    WriteSeq(index)
                );
            }
            drop(log);
            done.send(()).unwrap();
        });
    }
    let mut all = futures::future::try_join_all(writers);
    let driven = poll_fn(|cx| {
        host.logs.poll_work(cx, &mut host.overdue).unwrap();
        all.poll_unpin(cx)
    });
    block_on(driven).unwrap();
    drop(host);
    let mut host = Host::on(&disk);
    assert!((0..4).all(|group| host.entries(group).unwrap() == [entry(100, group.into(), 300)]));
    assert_eq!(host.entries(9).unwrap(), [entry(1, 9, 20)]);
}

/// The checkpoint of all groups is larger than the short segment that follows a start.
#[test]
fn ten_thousand_groups_share_a_few_files() {
    const GROUPS: u32 = 10_000;
    let disk = SimulatedDisk::new(6);
    let plan = FaultPlan::default();
    let config = FileLogConfig::default()
        .segment_bytes(4 << 20)
        .shared_segments_max(2)
        .inline(true);
    let mut host = Host::open_in(plan.over(disk.folder(DIRECTORY)), config).unwrap();
    for group in 1..=GROUPS {
        let mut batch = put([entry(2, group.into(), 1)]);
        [
            hard_state(group.into()),
            compact(1, 1),
            quorate_consensus_api::Op::Watermark(quorate_consensus_api::Index(2)),
        ]
        .into_iter()
        .for_each(|op| batch.push(op));
        host.submit(group, batch).unwrap();
    }
    host.poll_storage().unwrap();
    for index in 1..=56 {
        let mut batch = put([entry(index, 1, 256 << 10)]);
        batch.push(compact(index, 1));
        host.write(0, batch);
    }
    assert!(
        disk.bytes(segment(3)).is_none() && segments(&disk).len() <= 6,
        "{:?}",
        segments(&disk)
    );
    assert!(plan.open_files() <= 6 && snapshot_directories(&disk).is_empty());
    assert!(disk.counts().syncs < 200, "{:?}", disk.counts());
    disk.crash();
    let mut host = Host::open_in(disk.folder(DIRECTORY), config).unwrap();
    assert!(host.groups().into_iter().eq(0..=GROUPS));
    for group in 1..=GROUPS {
        assert_eq!(
            host.restart(group).outline.hard_state.unwrap()[..4],
            group.to_le_bytes()
        );
        assert_eq!(host.entries(group).unwrap(), [entry(2, group.into(), 1)]);
    }
}
