//! Tests log cleaning: old segments of a shared log are freed even if groups are idle or never
//! compact.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_consensus_api::{DiskSpace, GroupId, LogStorage};
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use super::host::*;
use crate::harness::*;

/// Group that writes and compacts continuously.
const BUSY: u32 = 100;

/// Lets the busy group write `kibibytes` KiB. Returns the peak number of segments, including the
/// spare (the preallocated next segment).
fn peak_segments(host: &mut Host, disk: &SimulatedDisk, kibibytes: u64) -> usize {
    let counts = (0..kibibytes / 4).map(|_| {
        host.churn(BUSY, 4);
        segments(disk).len()
    });
    counts.max().unwrap()
}

#[test]
fn idle_groups_pin_no_segment() {
    let disk = SimulatedDisk::new(1);
    let mut host = Host::on(&disk);
    let entries_of = |group: u32| vec![entry(1, group.into(), 20), entry(2, group.into(), 30)];
    for group in 0..4 {
        host.write(group, put(entries_of(group)));
        host.write(group, vote(group.into()));
    }
    // A stopped group must not pin a segment either.
    host.running.remove(&3);
    let segments_max = peak_segments(&mut host, &disk, 400);
    assert!(
        segments_max <= 4 && disk.bytes(segment(25)).is_none(),
        "{segments_max}: {:?}",
        segments(&disk)
    );
    assert_eq!(
        host.overdue,
        [],
        "small groups are copied without a snapshot"
    );
    assert!((0..4).all(|group| host.entries(group).unwrap() == entries_of(group)));
    disk.crash();
    let mut host = Host::on(&disk);
    for group in 0..4 {
        assert_eq!(host.entries(group).unwrap(), entries_of(group));
        assert_eq!(
            host.restart(group).outline.hard_state.unwrap()[0],
            group as u8
        );
    }
}

#[test]
fn large_group_is_asked_for_snapshot_until_it_compacts() {
    let disk = SimulatedDisk::new(2);
    let mut host = Host::open_in(
        disk.folder(DIRECTORY),
        small_config().shared_segments_max(8),
    )
    .unwrap();
    host.write(1, put([entry(1, 1, 20)]));
    host.write(2, put((1..=10).map(|index| entry(index, 1, 600))));
    host.churn(BUSY, 60);
    assert_eq!(host.overdue, [], "the segment limit is not reached yet");
    host.churn(BUSY, 40);
    assert!(
        !host.overdue.is_empty() && host.overdue.iter().all(|group| *group == GroupId(2)),
        "{:?}",
        host.overdue
    );
    assert!(
        disk.bytes(segment(2)).is_some(),
        "the segment stays until the group has compacted"
    );
    host.write(2, [compact(10, 1)].into_iter().collect());
    assert!(disk.bytes(segment(2)).is_none());
    host.overdue.clear();
    host.churn(BUSY, 200);
    assert_eq!(host.overdue, []);
}

#[test]
fn simultaneous_compaction_recycles_all_freed_segments() {
    let disk = SimulatedDisk::new(2);
    let mut host = Host::open_in(
        disk.folder(DIRECTORY),
        small_config().shared_segments_max(8),
    )
    .unwrap();
    let mut last = 0;
    while host.overdue.is_empty() {
        last += 1;
        [1, 2]
            .into_iter()
            .for_each(|group| host.write(group, put([entry(last, 1, 700)])));
    }
    let before = segments(&disk).len();
    [1, 2]
        .into_iter()
        .for_each(|group| host.write(group, [compact(last, 1)].into_iter().collect()));
    let recycled = disk
        .names(DIRECTORY)
        .iter()
        .filter(|name| name.ends_with(".recycled.new"))
        .count();
    // The first segment is too short to be recycled.
    assert!(
        recycled >= 7 && recycled + segments(&disk).len() <= before,
        "{recycled} of {before}"
    );
}

#[test]
fn uncompacted_group_with_oversized_entry_is_copied_forward() {
    let disk = SimulatedDisk::new(3);
    let mut host = Host::open_in(
        disk.folder(DIRECTORY),
        small_config().shared_segments_max(4),
    )
    .unwrap();
    let entries: Vec<_> = (1..=12)
        .map(|index| entry(index, 1, if index == 5 { 20_000 } else { 900 }))
        .collect();
    entries
        .chunks(3)
        .for_each(|some| host.write(2, put(some.to_vec())));
    let segments_max = peak_segments(&mut host, &disk, 600);
    assert!(segments_max <= 10, "{segments_max}");
    assert!(host.overdue.contains(&GroupId(2)));
    disk.crash();
    assert_eq!(Host::on(&disk).entries(2).unwrap(), entries);
}

/// Returns the number of segments ever started for a group that keeps 90 entries of `bytes` bytes.
fn segments_begun_for(bytes: usize) -> u64 {
    let disk = SimulatedDisk::new(4);
    let mut host = Host::open_in(
        disk.folder(DIRECTORY),
        small_config()
            .segment_bytes(64 << 10)
            .shared_segments_max(4),
    )
    .unwrap();
    (1..=90).for_each(|index| host.write(2, put([entry(index, 1, bytes)])));
    let newest = segments(&disk).pop().unwrap();
    (1..1000).find(|seq| segment(*seq) == newest).unwrap()
}

#[test]
fn mostly_live_log_is_not_copied() {
    // Thirty segments of three entries each, plus segment 1 and the spare.
    assert_eq!(segments_begun_for(16_000), 32);
}

/// Each entry takes less than half of a segment, but no second entry fits.
#[test]
fn badly_packed_entries_are_not_copied_repeatedly() {
    let begun = segments_begun_for(28_000);
    assert!(begun < 4 * 90, "{begun}");
}

/// Segments that cannot be removed must not trigger more and more copies.
#[test]
fn copying_ends_when_segment_removal_fails() {
    let disk = SimulatedDisk::new(5);
    let plan = FaultPlan::default();
    let mut host = Host::open_in(plan.over(disk.folder(DIRECTORY)), small_config()).unwrap();
    let failing = plan.clone();
    plan.listen(move |operation, _| {
        if operation == Operation::Name {
            failing.fail(
                Operation::Name,
                1,
                Failure::Error(std::io::ErrorKind::PermissionDenied),
            );
        }
    });
    (1..=12).for_each(|index| host.write(2, put([entry(index, 1, 3000)])));
    host.churn(BUSY, 200);
    let count = segments(&disk).len();
    assert!(disk.bytes(segment(1)).is_some() && count < 70, "{count}");
}

/// The disk has space for fewer segments than `shared_segments_max`.
#[test]
fn full_disk_frees_segments_pinned_by_idle_groups() {
    let disk = SimulatedDisk::new(6);
    let plan = FaultPlan::default();
    let mut host = Host::open_in(
        plan.over(disk.folder(DIRECTORY)),
        small_config().shared_segments_max(8),
    )
    .unwrap();
    host.write(1, put([entry(1, 1, 20)]));
    plan.set_room(Some(40 << 10));
    host.churn(BUSY, 300);
    host.submit(BUSY, vote(1)).unwrap();
    host.poll_storage().unwrap();
    assert_eq!(host.start(1).unwrap().log.room(), DiskSpace::Enough);
    disk.crash();
    assert_eq!(Host::on(&disk).entries(1).unwrap(), [entry(1, 1, 20)]);
}

#[test]
fn copy_without_space_does_not_block_compaction() {
    let disk = SimulatedDisk::new(7);
    let plan = FaultPlan::default();
    let mut host = Host::open_in(plan.over(disk.folder(DIRECTORY)), small_config()).unwrap();
    host.write(1, put([entry(1, 1, 20_000)]));
    // Fill the disk just when the entry is read for its copy, which needs more than a segment.
    let filling = plan.clone();
    let is_full = Arc::new(AtomicBool::new(false));
    let has_filled = is_full.clone();
    plan.listen(move |operation, _| {
        if operation == Operation::Read {
            is_full.store(true, Relaxed);
            filling.set_room(Some(0));
        }
    });
    let is_copied = (0..300).any(|_| {
        host.churn(BUSY, 1);
        has_filled.load(Relaxed)
    });
    assert!(is_copied);
    host.write(1, [compact(1, 1)].into_iter().collect());
    assert!(disk.bytes(segment(2)).is_none(), "{:?}", segments(&disk));
}

#[test]
fn small_groups_on_full_disk_are_copied_only_if_all_fit() {
    let disk = SimulatedDisk::new(9);
    let plan = FaultPlan::default();
    let config = small_config().shared_segments_max(64);
    let mut host = Host::open_in(plan.over(disk.folder(DIRECTORY)), config).unwrap();
    (1..=6).for_each(|group| host.write(group, put([entry(1, 1, 1_200)])));
    plan.set_room(Some(0));
    while host.start(1).unwrap().log.room() == DiskSpace::Enough {
        host.churn(BUSY, 1);
    }
    assert!(
        (1..=6).all(|group| host.overdue.contains(&GroupId(group))),
        "{:?}",
        host.overdue
    );
    (1..=5).for_each(|group| host.write(group, [compact(1, 1)].into_iter().collect()));
    assert!(disk.bytes(segment(2)).is_none(), "{:?}", segments(&disk));
    assert_eq!(host.entries(6).unwrap(), [entry(1, 1, 1_200)]);
}

/// Each start begins a new segment, because the checkpoint of the groups fills more than half of a
/// segment.
#[test]
fn restarts_do_not_accumulate_shared_segments() {
    let disk = SimulatedDisk::new(8);
    let mut host = Host::on(&disk);
    host.write(1, put([entry(1, 1, 20)]));
    (2..150).for_each(|group| drop(host.submit(group, vote(1))));
    for _ in 0..20 {
        host.poll_storage().unwrap();
        disk.crash();
        host = Host::on(&disk);
    }
    assert!(
        segments(&disk).len() <= 6 && disk.bytes(segment(15)).is_none(),
        "{:?}",
        segments(&disk)
    );
    assert_eq!(host.entries(1).unwrap(), [entry(1, 1, 20)]);
}
