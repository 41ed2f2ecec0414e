//! Tests the scrub and the disk usage in real directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::executor::block_on;
use quorate_consensus_api::health::{Condition, Findings, ProblemKind};
use quorate_consensus_api::{Index, LogStorage, Op, Repair};
use quorate_storage_file::{FileLog, FileLogConfig};
use quorate_test_base::files::{flip_byte, flip_in_segment};
use quorate_test_base::wait::eventually_blocking;
use tempfile::tempdir;

use crate::groups::host::{mark, vote};
use crate::harness::*;

/// Returns a configuration whose scrub runs continuously.
fn scrubbing() -> FileLogConfig {
    threaded_config()
        .scrub_interval(Duration::from_millis(1))
        .scrub_bytes_per_second(u64::MAX)
}

fn findings(log: &FileLog) -> Findings {
    let mut findings = Findings::default();
    log.check_health(&mut findings);
    findings
}

fn wait_for_damage(log: &FileLog, file: &Path) -> Condition {
    let is_of_file = |found: &Condition| found.subject == file.display().to_string();
    let damage = eventually_blocking("the damage", || {
        findings(log).conditions.into_iter().find(is_of_file)
    });
    assert_eq!(damage.kind, ProblemKind::DataDamaged);
    damage
}

fn wait_until_intact(log: &FileLog) {
    eventually_blocking("the damage to clear", || {
        findings(log).conditions.is_empty()
    });
    assert_eq!(log.needed_repair(), Repair::default());
}

fn write_snapshot(log: &FileLog, index: u64, bytes: usize) {
    let mut writer = block_on(log.snapshots().begin(&mark(index))).unwrap();
    block_on(writer.append(Bytes::from(vec![7; bytes]))).unwrap();
    block_on(writer.finish()).unwrap();
}

fn snapshot_file(directory: &Path, index: u64) -> PathBuf {
    directory.join(format!("snapshots/{index:016x}.snap"))
}

#[test]
fn disk_usage_of_idle_log_follows_files() {
    let directory = tempdir().unwrap();
    let (log, _) = open_at(
        directory.path(),
        threaded_config().scrub_bytes_per_second(0),
    )
    .unwrap();
    let usage = eventually_blocking("the disk usage", || findings(&log).disk);
    assert!(
        usage.data_bytes < 1 << 20 && usage.free_bytes <= usage.capacity_bytes,
        "{usage:?}"
    );
    write_snapshot(&log, 1, 1 << 20);
    eventually_blocking("the snapshot to count", || {
        findings(&log)
            .disk
            .filter(|usage| usage.data_bytes > 1 << 20)
    });
}

#[test]
fn scrub_beside_recycling_and_snapshots_reports_nothing() {
    let directory = tempdir().unwrap();
    // At this rate, a segment is often recycled between two reads of the scrub.
    let (mut log, _) = open_at(
        directory.path(),
        scrubbing().scrub_bytes_per_second(512 << 10),
    )
    .unwrap();
    for index in 1..=1500 {
        let mut batch = put([entry(index, 1, 900)]);
        if index % 10 == 0 {
            write_snapshot(&log, index, 1000);
            batch.push(Op::SnapshotMark(mark(index)));
            batch.push(compact(index, 1));
        }
        write(&mut log, index, batch);
        assert_eq!(findings(&log).conditions, []);
    }
}

#[test]
fn damaged_entry_is_reported_until_compacted() {
    // An even entry has the same payload as the next entry, so the damage may hit the entry before
    // `damaged`.
    for damaged in [5, 29] {
        let directory = tempdir().unwrap();
        let (mut log, _) = open_at(directory.path(), scrubbing()).unwrap();
        write_entries(&mut log, 1..=29, 500);
        write(&mut log, 30, vote(7));
        let file = flip_in_segment(directory.path(), &[damaged as u8; 400]);
        assert!(
            wait_for_damage(&log, &file)
                .cause
                .contains(" is damaged at byte ")
        );
        let upto = eventually_blocking("the repair", || {
            Some(log.needed_repair().compact_upto.0).filter(|upto| *upto > 0)
        });
        assert!(upto >= damaged - 1, "{upto}");
        write(&mut log, 31, [compact(upto, 1)].into_iter().collect());
        wait_until_intact(&log);
        assert!(!file.exists());
        drop(log);
        let (log, recovered) = open_at(directory.path(), threaded_config()).unwrap();
        assert_eq!(
            recovered.outline.hard_state.map(Op::HardState),
            Some(hard_state(7))
        );
        assert!(
            read_all(&log)
                .unwrap()
                .iter()
                .all(|entry| entry.index.0 > upto)
        );
    }
}

#[test]
fn damaged_vote_in_current_segment_is_written_again() {
    const NUMBER: u64 = 0x1122_3344_5566_7788;
    let directory = tempdir().unwrap();
    let (mut log, _) = open_at(directory.path(), scrubbing()).unwrap();
    write(&mut log, 1, vote(NUMBER));
    let file = flip_in_segment(directory.path(), &NUMBER.to_le_bytes());
    eventually_blocking("the segment to be removed", || !file.exists());
    wait_until_intact(&log);
    drop(log);
    let (_, recovered) = open_at(directory.path(), threaded_config()).unwrap();
    assert_eq!(
        recovered.outline.hard_state.map(Op::HardState),
        Some(hard_state(NUMBER))
    );
}

#[test]
fn damaged_snapshot_is_reported_until_newer_snapshot() {
    let directory = tempdir().unwrap();
    let (mut log, _) = open_at(directory.path(), scrubbing()).unwrap();
    let cut_short = |file: &Path| {
        fs::File::options()
            .write(true)
            .open(file)
            .unwrap()
            .set_len(1000)
            .unwrap();
    };
    let damages: [(fn(&Path), _); 4] = [
        (
            |file| flip_byte(file, 30),
            "at byte 0: its header is invalid",
        ),
        (|file| flip_byte(file, 300_000), "a block is invalid"),
        (cut_short, "its end marker is invalid"),
        (|file| fs::remove_file(file).unwrap(), "the file is missing"),
    ];
    for (index, (damage, cause)) in (1..).zip(damages) {
        write_snapshot(&log, index, 400_000);
        write(
            &mut log,
            index,
            [Op::SnapshotMark(mark(index))].into_iter().collect(),
        );
        wait_until_intact(&log);
        let file = snapshot_file(directory.path(), index);
        damage(&file);
        // A pass that had the file open may see the damage in another way first.
        eventually_blocking(cause, || wait_for_damage(&log, &file).cause.contains(cause));
        assert_eq!(log.needed_repair().damaged_snapshot, Some(Index(index)));
    }
}

#[test]
fn snapshot_reader_without_scrub_reports_damage() {
    let directory = tempdir().unwrap();
    let (log, _) = open_at(
        directory.path(),
        threaded_config().scrub_bytes_per_second(0),
    )
    .unwrap();
    write_snapshot(&log, 1, 1000);
    let reader = block_on(log.snapshots().latest()).unwrap().unwrap();
    flip_byte(&snapshot_file(directory.path(), 1), 500);
    assert!(block_on(reader.read_at(0, 1000)).is_err());
    assert_eq!(log.needed_repair().damaged_snapshot, Some(Index(1)));
    write_snapshot(&log, 2, 1000);
    assert!(block_on(reader.read_at(0, 1000)).is_err());
    assert_eq!(
        findings(&log).conditions,
        [],
        "the damaged snapshot is obsolete"
    );
}

#[test]
fn damaged_identity_is_reported_until_overwritten() {
    let directory = tempdir().unwrap();
    let (log, _) = open_at(directory.path(), scrubbing()).unwrap();
    let file = directory.path().join("IDENTITY");
    flip_byte(&file, 20);
    assert!(
        wait_for_damage(&log, &file)
            .remedy
            .contains("snapshots/IDENTITY")
    );
    fs::copy(directory.path().join("snapshots/IDENTITY"), &file).unwrap();
    wait_until_intact(&log);
    drop(log);
    open_at(directory.path(), threaded_config()).unwrap();
}

#[test]
fn closing_log_interrupts_slow_scrub() {
    let directory = tempdir().unwrap();
    // Each read of the scrub waits for hours.
    let (mut log, _) = open_at(directory.path(), scrubbing().scrub_bytes_per_second(1)).unwrap();
    write_entries(&mut log, 1..=50, 500);
    let started = Instant::now();
    drop(log);
    assert!(started.elapsed() < Duration::from_secs(60));
}
