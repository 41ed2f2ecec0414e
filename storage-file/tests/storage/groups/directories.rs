//! Tests which data directories `FileLog` and `SharedFileLog` accept, and the recovery modes on a
//! shared log.

use std::collections::BTreeSet;

use quorate_consensus_api::{LogSummary, StorageError};
use quorate_storage_file::RecoveryMode;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use super::host::*;
use crate::harness::*;

/// Returns the minimum reader versions in the segment headers.
fn versions(disk: &SimulatedDisk) -> BTreeSet<u8> {
    let files = segments(disk)
        .into_iter()
        .filter_map(|path| disk.bytes(path));
    files
        .filter(|bytes| bytes.starts_with(b"QRMWAL"))
        .map(|bytes| bytes[10])
        .collect()
}

fn contents(disk: &SimulatedDisk) -> Vec<Option<Vec<u8>>> {
    disk.names(DIRECTORY)
        .iter()
        .map(|name| disk.bytes(format!("{DIRECTORY}/{name}")))
        .collect()
}

#[test]
fn directory_with_only_group_0_opens_as_file_log() {
    let disk = SimulatedDisk::new(1);
    let batches = batches(1, 120);
    for some in batches.chunks(40) {
        let mut host = Host::on(&disk);
        some.iter().for_each(|batch| host.write(0, batch.clone()));
        host.take_snapshot(0, 5, b"state").unwrap();
        host.remove(7);
        assert_eq!(host.overdue, []);
    }
    assert_eq!(versions(&disk), [5].into());
    assert_holds(&disk, &batches, batches.len(), "as a single node");
    assert!(
        crate::snapshots::latest(&open(&disk, inline_config()).unwrap().0)
            .unwrap()
            .is_some()
    );
}

#[test]
fn file_log_rejects_shared_directory_without_changes() {
    let disk = SimulatedDisk::new(2);
    let is_refused = || {
        let before = contents(&disk);
        for confirmed in [RecoveryMode::Strict, RecoveryMode::Quarantine] {
            let refusal = open(&disk, inline_config().confirmed(confirmed)).unwrap_err();
            assert!(
                matches!(refusal, StorageError::DirectoryOfHost { .. }),
                "{refusal}"
            );
            let words = "belongs to a host with several groups, not a single node; only the program that runs";
            assert!(refusal.to_string().contains(words), "{refusal}");
        }
        assert!(contents(&disk) == before, "a file has changed");
    };
    Host::on(&disk).write(7, vote(1));
    is_refused();
    // The directory stays rejected after the group is removed, because a single node would lose the
    // removal counter.
    let mut host = Host::on(&disk);
    host.remove(7);
    host.churn(0, 80);
    drop(host);
    assert_eq!(versions(&disk), [6].into());
    is_refused();
}

/// Writes entries and a snapshot for the groups 0 to 2. Returns the offset in segment 2 of a byte
/// in an entry of group 2.
fn three_groups(disk: &SimulatedDisk) -> usize {
    let mut host = Host::on(disk);
    for group in 0..3 {
        host.write(
            group,
            put([entry(1, 1, 10), entry(2, 1, 10 + group as usize * 20)]),
        );
        host.take_snapshot(group, 1, b"state").unwrap();
    }
    drop(host);
    disk.bytes(segment(2))
        .unwrap()
        .windows(50)
        .position(|bytes| bytes == [3; 50])
        .unwrap()
}

#[test]
fn quarantine_after_damage_gives_every_group_a_new_log() {
    let disk = SimulatedDisk::new(3);
    let at = three_groups(&disk);
    let mut before = Host::on(&disk.fork(1));
    disk.damage(segment(2), |bytes| bytes[at] ^= 1);
    assert!(matches!(
        Host::open_in(disk.folder(DIRECTORY), small_config()),
        Err(StorageError::Corrupt { .. })
    ));
    let config = small_config().confirmed(RecoveryMode::Quarantine);
    let mut host = Host::open_in(disk.folder(DIRECTORY), config).unwrap();
    assert!(host.recovered.warnings.concat().contains("was set aside"));
    assert_eq!(host.groups(), [0; 0]);
    for group in 0..3 {
        let old = before.restart(group);
        let new = host.restart(group);
        assert!(new.is_substitute && !old.is_substitute && new.store != old.store);
        assert_eq!(new.outline, LogSummary::default());
        assert_eq!(host.snapshot(group).unwrap().is_some(), group == 0);
        host.write(group, vote(5));
    }
    assert_eq!(snapshot_directories(&disk).len(), 2, "nothing is deleted");
    disk.crash();
    let mut host = Host::open_in(disk.folder(DIRECTORY), config).unwrap();
    assert!(host.restart(2).outline.hard_state.is_some());
    assert_eq!(
        [0, 2, 3].map(|group| host.restart(group).is_substitute),
        [true, false, false],
        "in a later process"
    );
}

#[test]
fn unsafe_truncate_keeps_all_groups_up_to_damage() {
    let disk = SimulatedDisk::new(4);
    let at = three_groups(&disk);
    let store = Host::on(&disk.fork(1)).recovered.store;
    disk.damage(segment(2), |bytes| bytes[at] ^= 1);
    let config = small_config().confirmed(RecoveryMode::UnsafeTruncate(store));
    let mut host = Host::open_in(disk.folder(DIRECTORY), config).unwrap();
    assert_eq!(
        [0, 1, 2].map(|group| host.entries(group).unwrap().len()),
        [2, 2, 0]
    );
    assert_eq!(host.snapshot(2).unwrap().unwrap(), b"state");
    let warnings = host.recovered.warnings.concat();
    assert!(
        warnings.contains("cut off") && !warnings.contains("Nothing was changed"),
        "{warnings}"
    );
}

/// Before the damage, the log still needs a segment that a later compaction has removed.
#[test]
fn unsafe_truncate_that_needs_missing_segment_changes_nothing() {
    let disk = SimulatedDisk::new(5);
    let mut host = Host::open_in(
        disk.folder(DIRECTORY),
        small_config().shared_segments_max(100),
    )
    .unwrap();
    let store = host.recovered.store;
    for index in 1..=40 {
        host.write(1, put([entry(index, 1, 700)]));
    }
    host.write(1, [compact(20, 1)].into_iter().collect());
    host.write(1, put([entry(41, 1, 700)]));
    drop(host);
    let remaining = segments(&disk);
    assert!(remaining[0] > segment(2), "{remaining:?}");
    disk.damage(&remaining[1], |bytes| bytes[4100] ^= 1);
    let before = contents(&disk);
    let config = small_config().confirmed(RecoveryMode::UnsafeTruncate(store));
    let refusal = Host::open_in(disk.folder(DIRECTORY), config).map(drop);
    let refusal = refusal.unwrap_err().to_string();
    assert!(contents(&disk) == before, "{refusal}");
    assert!(
        refusal.contains("cannot be truncated") && refusal.contains("is missing"),
        "{refusal}"
    );
    assert!(!refusal.contains("log truncate"), "{refusal}");
}
