//! Tests damage to acknowledged data. Either the log is rejected with the file's name and left
//! unchanged, or all data is intact. Data is never lost silently.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_consensus_api::{Batch, Index, LogReader, LogStorage, StorageError};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::harness::*;

/// Returns a cleanly closed log of several segments, and the batches written to it.
fn written_log() -> (SimulatedDisk, Vec<Batch>) {
    let batches = batches(11, 40);
    let (disk, mut log) = new_log(11, inline_config());
    assert!(write_each(&mut log, 1, &batches).1.is_none());
    drop(log);
    assert!(segments(&disk).len() >= 4);
    (disk, batches)
}

fn files(disk: &SimulatedDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = disk
        .names(DIRECTORY)
        .into_iter()
        .map(|name| Path::new(DIRECTORY).join(name));
    paths
        .map(|path| (path.clone(), disk.bytes(path).unwrap()))
        .collect()
}

/// Outcome of opening a damaged log.
enum Outcome {
    Everything,
    Refused { file: PathBuf, offset: u64 },
}

/// Forks the disk, damages `file` with `how`, and opens the log with [`open_copy`].
fn open_damaged(
    disk: &SimulatedDisk,
    batches: &[Batch],
    file: &Path,
    how: impl FnOnce(&mut Vec<u8>),
) -> Outcome {
    let copy = disk.fork(1);
    copy.damage(file, how);
    open_copy(&copy, batches)
}

/// Opens the log, and asserts that it either holds all `batches` or is rejected without changes.
fn open_copy(copy: &SimulatedDisk, batches: &[Batch]) -> Outcome {
    let before = files(copy);
    match open(copy, inline_config()) {
        Ok((log, recovered)) => {
            assert_eq!(
                check(&log, &recovered, batches, batches.len()),
                Ok(batches.len())
            );
            Outcome::Everything
        }
        Err(StorageError::Corrupt {
            file,
            offset,
            problem,
            ..
        }) => {
            assert_ne!(problem, "");
            assert!(files(copy) == before, "a refused log is not changed");
            Outcome::Refused { file, offset }
        }
        Err(error) => panic!("{error}"),
    }
}

/// Returns the offsets to damage: every byte, but only a sample within runs of equal bytes, which
/// are padding.
fn offsets(bytes: &[u8]) -> impl Iterator<Item = usize> + '_ {
    (0..bytes.len()).filter(|at| *at == 0 || bytes[*at] != bytes[at - 1] || at % 61 == 0)
}

#[test]
#[ignore = "takes long"]
fn bit_flip_at_any_byte_is_rejected_or_harmless() {
    let (disk, batches) = written_log();
    let mut refused = 0;
    for (path, bytes) in files(&disk) {
        for at in offsets(&bytes) {
            let found = open_damaged(&disk, &batches, &path, |bytes| bytes[at] ^= 1 << (at % 8));
            if let Outcome::Refused { file, offset } = found {
                refused += 1;
                assert_eq!(file, path);
                assert!(offset <= at as u64);
            }
        }
    }
    assert!(refused > 1000, "{refused}");
}

#[test]
#[ignore = "takes long"]
fn file_truncated_at_any_byte_is_rejected_or_harmless() {
    let (disk, batches) = written_log();
    let mut refused = 0;
    for (path, bytes) in files(&disk) {
        for len in offsets(&bytes) {
            let found = open_damaged(&disk, &batches, &path, |bytes| bytes.truncate(len));
            refused += usize::from(matches!(found, Outcome::Refused { .. }));
        }
    }
    assert!(refused > 1000, "{refused}");
}

#[test]
fn zeroed_sector_is_rejected_or_harmless() {
    let (disk, batches) = written_log();
    for (path, bytes) in files(&disk) {
        for start in (0..bytes.len()).step_by(512) {
            let end = bytes.len().min(start + 512);
            open_damaged(&disk, &batches, &path, |bytes| bytes[start..end].fill(0));
        }
    }
}

#[test]
fn missing_or_swapped_file_is_rejected() {
    let (disk, batches) = written_log();
    let files = files(&disk);
    let segments = segments(&disk);
    // The last file is a spare: a preallocated segment without data. `PLACE` only detects copies.
    // Neither file is required.
    let spare = segments.last();
    let is_required = |path: &&PathBuf| {
        Some(*path) != spare
            && !path.ends_with("PLACE")
            && path.extension().is_none_or(|it| it != "new")
    };
    for path in files.keys().filter(is_required) {
        let copy = disk.fork(2);
        copy.folder(DIRECTORY)
            .remove(path.file_name().unwrap().to_str().unwrap())
            .unwrap();
        match open_copy(&copy, &batches) {
            Outcome::Refused { file, .. } => assert_eq!(file, *path),
            Outcome::Everything => panic!("{}", path.display()),
        }
    }
    for pair in segments.windows(2) {
        let copy = disk.fork(3);
        copy.damage(&pair[0], |bytes| bytes.clone_from(&files[&pair[1]]));
        copy.damage(&pair[1], |bytes| bytes.clone_from(&files[&pair[0]]));
        assert!(matches!(
            open_copy(&copy, &batches),
            Outcome::Refused { .. }
        ));
    }
}

#[test]
fn damage_error_names_affected_entries() {
    let (disk, mut log) = new_log(12, inline_config());
    for first in [1, 4, 7] {
        write(
            &mut log,
            first,
            put((first..first + 3).map(|index| entry(index, 1, 40))),
        );
    }
    drop(log);
    let path = segment(2);
    // Damage the body of entry 5, so that its neighbours can still be identified.
    let bytes = disk.bytes(&path).unwrap();
    let body = entry(5, 1, 40).body;
    let at = bytes
        .windows(body.len())
        .position(|window| window == &body[..])
        .unwrap();
    disk.damage(&path, |bytes| bytes[at] ^= 1);
    let error = open(&disk, inline_config()).unwrap_err().to_string();
    assert!(error.contains("held at least entries 4 to 6"), "{error}");
    assert!(error.contains("reached entry 3"), "{error}");
}

#[test]
fn read_of_entry_damaged_after_open_fails() {
    let (disk, mut log) = new_log(13, inline_config());
    write(&mut log, 1, put((1..=3).map(|index| entry(index, 1, 40))));
    let path = segments(&disk).pop().unwrap();
    let bytes = disk.bytes(&path).unwrap();
    let start = 4096 + 48;
    for at in (start..start + 3 * (16 + 72 + 44)).filter(|at| bytes[*at] != 0) {
        disk.damage(&path, |bytes| bytes[at] ^= 0x10);
        let read = block_on(log.reader().read(Index(1)..Index(4), usize::MAX));
        match read {
            Err(StorageError::Corrupt { file, offset, .. }) => {
                assert_eq!(file, path);
                assert!(offset <= at as u64);
            }
            read => panic!("{at}: {read:?}"),
        }
        disk.damage(&path, |bytes| bytes[at] ^= 0x10);
    }
    assert_eq!(read_all(&log).unwrap().len(), 3);
}

/// Covers the only ambiguous case: no end marker confirms yet that the last write was synced.
#[test]
fn last_write_damaged_is_rejected_only_after_end_marker() {
    for marked in [false, true] {
        let (disk, mut log) = new_log(
            14,
            if marked {
                threaded_config()
            } else {
                inline_config()
            },
        );
        write_entries(&mut log, 1..=1, 40);
        let path = segment(2);
        if marked {
            // Watch the segment's content. Counting writes would not work, because the next segment
            // is preallocated at the same time.
            let last_written_byte = |bytes: Vec<u8>| bytes.iter().rposition(|byte| *byte != 0);
            let end = last_written_byte(disk.bytes(&path).unwrap());
            for _ in 0..1000 {
                if last_written_byte(disk.bytes(&path).unwrap()) != end {
                    break;
                }
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        }
        disk.kill();
        drop(log);
        disk.damage(&path, |bytes| bytes[4096 + 48 + 100] ^= 1);
        match open(&disk, inline_config()) {
            Err(StorageError::Corrupt { .. }) => assert!(marked),
            Ok((_, recovered)) => {
                assert!(!marked);
                assert!(
                    recovered.warnings[0].contains("the last write before"),
                    "{:?}",
                    recovered.warnings
                );
            }
            Err(error) => panic!("{error}"),
        }
    }
}
