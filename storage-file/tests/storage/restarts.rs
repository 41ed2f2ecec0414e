//! Tests the cost of a start: it does not wait for preallocation, and leaves no extra files.

use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use quorate_consensus_api::{Batch, Index, LogStorage};
use quorate_lock::lock;
use quorate_storage_file::internal::faulty::{FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_test_base::wait::eventually_blocking;

use crate::harness::*;

/// Simulates a member in a crash loop, or a member that is restarted every night.
#[test]
#[ignore = "takes long"]
fn restarts_do_not_accumulate_files() {
    let config = inline_config().segment_bytes(128 << 10);
    let disk = SimulatedDisk::new(31);
    let mut batches: Vec<Batch> = Vec::new();
    let mut written = 0;
    for start in 1..=300_u64 {
        let (mut log, recovered) = open(&disk, config).unwrap();
        assert_eq!(
            check(&log, &recovered, &batches, batches.len()),
            Ok(batches.len())
        );
        let mut batch = put([entry(start, start, 20)]);
        batch.push(hard_state(start));
        written += 200;
        write_next(&mut log, &mut batches, batch);
        match start % 3 {
            0 => drop(log),
            1 => disk.kill(),
            _ => disk.crash(),
        }
    }
    // Each segment is at least half filled before the next segment starts, and a preallocated
    // segment may exist.
    let segments_max = written / (config.segment_bytes / 4) as usize + 3;
    let segments = segments(&disk);
    assert!(
        segments.len() <= segments_max,
        "{} segments, at most {segments_max} expected: {segments:?}",
        segments.len()
    );
}

#[test]
fn log_with_many_segments_keeps_few_files_open() {
    let (disk, mut log) = new_log(32, inline_config());
    let batches: Vec<Batch> = (1..=400).map(|index| put([entry(index, 1, 900)])).collect();
    write_entries(&mut log, 1..=400, 900);
    drop(log);
    let segments = segments(&disk).len();
    let plan = FaultPlan::default();
    let (mut log, recovered) = open_in(plan.over(disk.folder(DIRECTORY)), inline_config()).unwrap();
    assert_eq!(check(&log, &recovered, &batches, 400), Ok(400));
    // Write as many segments again.
    write_entries(&mut log, 401..=800, 900);
    let open = plan.open_files();
    assert!(
        segments > 80 && open < 30,
        "{open} files are open, of {segments} segments and as many new ones"
    );
    assert_eq!(
        read(&log, Index(1)..Index(801), usize::MAX).unwrap().len(),
        800
    );
}

/// A node reads its newest snapshot during startup.
#[test]
fn start_does_not_wait_for_preallocation() {
    let disk = SimulatedDisk::new(33);
    let (release, blocked) = mpsc::channel::<()>();
    let blocked = Mutex::new(blocked);
    let directory = with_listener(&disk, move |operation, name| {
        // Segment 2 is preallocated before the log opens. Block the preallocation of segment 3.
        if operation == Operation::Write && name == "0000000000000003.new" {
            let _ = lock(&blocked).recv();
        }
    });
    let (mut log, _) = open_in(directory, threaded_config()).unwrap();
    let snapshots = log.snapshots();
    let (sender, found) = mpsc::channel();
    std::thread::spawn(move || sender.send(block_on(snapshots.latest()).unwrap().is_none()));
    let found = found.recv_timeout(Duration::from_secs(20));
    write_entries(&mut log, 1..=1, 50);
    drop(release);
    assert_eq!(
        found,
        Ok(true),
        "a snapshot lookup must not wait for the preallocation"
    );
}

/// The next segment is also the log's space reserve, so even an idle log must preallocate it.
#[test]
fn idle_log_preallocates_only_after_startup_phase() {
    let began = Instant::now();
    let (disk, mut log) = new_log(35, threaded_config().segment_bytes(16 << 20));
    write_entries(&mut log, 1..=1, 50);
    eventually_blocking("the next segment is filled", || {
        segments(&disk).contains(&segment(3))
    });
    assert!(
        began.elapsed() >= Duration::from_millis(500),
        "the next segment was filled during the startup phase"
    );
}

/// Even a log with a single segment must renew the copy guard (the file `PLACE`, which detects
/// copies) at once. Otherwise a directory that was accepted as moved would be rejected again at the
/// next start.
#[test]
fn start_renews_copy_guard_immediately() {
    let config = inline_config().segment_bytes(64 << 10);
    let (disk, mut log) = new_log(34, config);
    write(&mut log, 1, put([entry(1, 1, 50)]));
    write(&mut log, 2, [compact(1, 1)].into_iter().collect());
    drop(log);
    let guard_file_number = || disk.folder(DIRECTORY).file_number("PLACE").unwrap();
    for _ in 0..3 {
        let before = guard_file_number();
        let opened = open(&disk, config).unwrap();
        disk.kill();
        drop(opened);
        assert_ne!(guard_file_number(), before);
    }
}

/// The power fails during a rotation, and only the new segment's header reaches the disk. The vote
/// is then only in older segments.
#[test]
fn vote_survives_segment_with_torn_checkpoint() {
    let (disk, mut log) = new_log(36, inline_config());
    write(
        &mut log,
        1,
        [
            hard_state(7),
            quorate_consensus_api::Op::Put(entry(1, 1, 2000)),
        ]
        .into_iter()
        .collect(),
    );
    write_entries(&mut log, 2..=2, 2000);
    disk.kill();
    drop(log);
    assert!(
        disk.bytes(segment(3)).unwrap().starts_with(b"QRMWAL"),
        "the second entry began a segment"
    );
    disk.damage(segment(3), |bytes| bytes[4096..].fill(0));
    let (mut log, recovered) = open(&disk, inline_config()).unwrap();
    assert_eq!(recovered.outline.last(), Index(1));
    write(&mut log, 1, [compact(1, 1)].into_iter().collect());
    // Kill instead of closing, because closing would start another segment.
    disk.kill();
    drop(log);
    assert!(disk.bytes(segment(2)).is_none());
    assert_eq!(
        open(&disk, inline_config())
            .unwrap()
            .1
            .outline
            .hard_state
            .as_deref(),
        Some(&7_u64.to_le_bytes()[..])
    );
}
