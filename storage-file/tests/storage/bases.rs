//! Tests the older snapshots that a log keeps for a replay.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_consensus_api::{Index, LogStorage, Op};
use quorate_storage_file::{FileLog, FileLogConfig};
use quorate_test_base::small_disk::SmallDisk;
use quorate_test_base::wait::eventually_blocking;
use tempfile::tempdir;

use crate::harness::*;
use crate::snapshots::{self, mark};

/// Opens a new log with the entries 1 to 9, which keeps all bases.
fn log_with_entries(path: &Path, config: FileLogConfig) -> FileLog {
    let (mut log, _) = open_at(path, config).unwrap();
    let entries = (1..=9).map(|index| Op::Put(entry(index, 1, 10)));
    let ops = [Op::SnapshotMark(mark(0))].into_iter().chain(entries);
    write(&mut log, 1, ops.collect());
    log.snapshots().keep_bases(Some(Index::ZERO));
    log
}

fn bases(log: &FileLog) -> Vec<u64> {
    let bases = log.snapshots().bases();
    bases.into_iter().map(|index| index.0).collect()
}

/// Returns the number of snapshot files, including `BEGINNING`.
fn count_files(path: &Path) -> usize {
    let files = fs::read_dir(path.join("snapshots")).unwrap();
    let names = files.map(|file| file.unwrap().file_name());
    names.filter(|name| name != "IDENTITY").count()
}

#[test]
fn oldest_two_bases_stay_until_log_is_compacted() {
    let root = tempdir().unwrap();
    let path = root.path();
    let mut log = log_with_entries(path, inline_config());
    for index in 2..=5 {
        snapshots::write(&log, index, &[index as u8]).unwrap();
    }
    assert_eq!((bases(&log), count_files(path)), (vec![0, 2], 3));
    let open = |index| block_on(log.snapshots().open_base(Index(index))).unwrap();
    let beginning = open(0).unwrap();
    assert_eq!((beginning.mark(), beginning.len()), (&mark(0), 0));
    assert_eq!(block_on(open(2).unwrap().read_at(0, 9)).unwrap(), [2][..]);
    assert!(open(3).is_none());

    // The start removes a base that the node has not released before it stopped.
    let ops = [Op::SnapshotMark(mark(5)), compact(2, 1)];
    write(&mut log, 2, ops.into_iter().collect());
    drop(log);
    let (log, _) = open_at(path, inline_config()).unwrap();
    assert_eq!((bases(&log), count_files(path)), (vec![2], 2));
    log.snapshots().keep_bases(Some(Index(2)));
    snapshots::write(&log, 6, &[6]).unwrap();
    assert_eq!(bases(&log), [2, 5]);
    log.snapshots().keep_bases(Some(Index(3)));
    assert_eq!((bases(&log), count_files(path)), (vec![5], 2));
    log.snapshots().keep_bases(None);
    assert_eq!((bases(&log), count_files(path)), (vec![], 1));
}

#[test]
fn damaged_base_is_removed_and_needs_no_repair() {
    let root = tempdir().unwrap();
    let config = threaded_config()
        .scrub_interval(Duration::from_millis(1))
        .scrub_bytes_per_second(u64::MAX);
    let log = log_with_entries(root.path(), config);
    for index in [2, 3] {
        snapshots::write(&log, index, &[7; 100]).unwrap();
    }
    assert_eq!(bases(&log), [0, 2]);
    let file = root.path().join("snapshots/0000000000000002.snap");
    let mut bytes = fs::read(&file).unwrap();
    let in_block = bytes.len() - 50;
    bytes[in_block] ^= 1;
    fs::write(&file, bytes).unwrap();
    eventually_blocking("the removal", || !file.exists());
    assert_eq!(bases(&log), [0]);
    assert_eq!(log.needed_repair().damaged_snapshot, None);
}

#[test]
fn bases_are_removed_before_reserve_is_touched() {
    for is_inline in [true, false] {
        // The reserve is 400 KiB.
        let root = tempdir().unwrap();
        let Some(disk) = SmallDisk::mount(root.path(), 4000 << 10) else {
            return;
        };
        let path = root.path().join("log");
        let config = FileLogConfig::default().segment_bytes(128 << 10);
        let log = log_with_entries(&path, config.inline(is_inline));
        for index in [2, 3] {
            snapshots::write(&log, index, &vec![7; 700 << 10]).unwrap();
        }
        assert_eq!(bases(&log), [0, 2]);
        disk.leave_free(600 << 10);
        if is_inline {
            // This snapshot fits only in the place of the base.
            snapshots::write(&log, 4, &vec![7; 700 << 10]).unwrap();
        }
        let base = path.join("snapshots/0000000000000002.snap");
        eventually_blocking("the removal", || !base.exists());
    }
}
