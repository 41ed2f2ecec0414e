//! Tests which logs a start rejects, and the recovery modes that accept them.

use std::path::Path;

use quorate_consensus_api::{Identity, LogStorage, Recovered, StorageError, StoreId};
use quorate_storage_file::disk::Volume;
use quorate_storage_file::internal::faulty::FaultPlan;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{CopyId, FileLog, FileLogConfig, RecoveryMode};
use quorate_test_base::files::copy_directory;

use crate::harness::*;
use crate::snapshots;

fn with_mode(mode: RecoveryMode) -> FileLogConfig {
    inline_config().confirmed(mode)
}

/// Returns a log of several segments with damage in a middle segment, and the log's store ID.
fn damaged(seed: u64) -> (SimulatedDisk, StoreId) {
    damaged_after(seed, |_| ())
}

/// Returns a damaged log like [`damaged`], and calls `before` on the open log before damaging it.
fn damaged_after(seed: u64, before: impl FnOnce(&FileLog)) -> (SimulatedDisk, StoreId) {
    let disk = SimulatedDisk::new(seed);
    let (mut log, recovered) = open(&disk, inline_config()).unwrap();
    write_entries(&mut log, 1..=40, 500);
    before(&log);
    drop(log);
    // Offset 5300 is in the entry body of the segment's second batch.
    disk.damage(segment(4), |bytes| bytes[5300] ^= 1);
    (disk, recovered.store)
}

/// Returns the contents of all `*.aside` files.
fn aside_files(disk: &SimulatedDisk) -> Vec<Vec<u8>> {
    let names = disk
        .names(DIRECTORY)
        .into_iter()
        .filter(|name| name.strip_suffix(".aside").is_some());
    names
        .map(|name| disk.bytes(Path::new(DIRECTORY).join(name)).unwrap())
        .collect()
}

#[test]
fn damaged_log_is_replaced_only_with_quarantine() {
    let (disk, store) = damaged(1);
    let refusal = open(&disk, inline_config()).unwrap_err().to_string();
    assert!(
        refusal.contains(&store.to_string()) && refusal.contains("quorate log quarantine"),
        "{refusal}"
    );
    assert_eq!(aside_files(&disk), [] as [Vec<u8>; 0]);
    let (mut log, recovered) = open(&disk, with_mode(RecoveryMode::Quarantine)).unwrap();
    assert!(recovered.store != store && recovered.is_substitute);
    assert_eq!(
        recovered.outline,
        quorate_consensus_api::LogSummary::default()
    );
    assert!(
        recovered.warnings[0].contains("was set aside"),
        "{:?}",
        recovered.warnings
    );
    assert!(aside_files(&disk).len() > 5, "nothing is deleted");
    write(&mut log, 1, put([entry(1, 9, 10)]));
    drop(log);
    // `Quarantine` does not affect an intact log, and `is_substitute` persists without that mode.
    for mode in [RecoveryMode::Quarantine, RecoveryMode::Strict] {
        let (_, again) = open(&disk, with_mode(mode)).unwrap();
        assert_eq!(
            (again.store, again.outline.last()),
            (recovered.store, quorate_consensus_api::Index(1))
        );
        assert!(again.is_substitute);
    }
    // Offset 4100 is the checksum of the segment's first batch.
    disk.damage(segment(2), |bytes| bytes[4100] ^= 1);
    assert_ne!(
        open(&disk, with_mode(RecoveryMode::Quarantine))
            .unwrap()
            .1
            .store,
        recovered.store
    );
}

#[test]
fn new_log_with_quarantine_is_not_a_substitute() {
    let (_, recovered) = open(&SimulatedDisk::new(1), with_mode(RecoveryMode::Quarantine)).unwrap();
    assert!(!recovered.is_substitute);
}

#[test]
fn quarantine_interrupted_by_power_loss_keeps_all_segments() {
    for power_off_at in 1..60 {
        let (disk, store) = damaged(power_off_at);
        assert_fully_set_aside(power_off_at, disk, store);
    }
}

/// A stray file has the name of segment 1, and is set aside with the damaged log. If the power
/// fails while the replacement log is being created, the next quarantine sets aside another segment
/// 1, which must not overwrite the stray file.
#[test]
fn repeated_quarantine_does_not_overwrite_aside_files() {
    for power_off_at in 1..60 {
        let (disk, store) = damaged_after(power_off_at, |log| {
            snapshots::write(log, 1, b"state").unwrap();
        });
        let directory = disk.folder(DIRECTORY);
        let first = directory.create("0000000000000001.wal").unwrap();
        first.write_at(b"from the disk of node 2", 0).unwrap();
        first.sync().unwrap();
        directory.sync().unwrap();
        assert_fully_set_aside(power_off_at, disk, store);
    }
}

/// Interrupts a quarantine with a power failure, and asserts that every original segment ends up in
/// an `*.aside` file.
fn assert_fully_set_aside(power_off_at: u64, disk: SimulatedDisk, store: StoreId) {
    let original: Vec<_> = segments(&disk)
        .iter()
        .map(|path| disk.bytes(path).unwrap())
        .collect();
    power_fails_in(&disk, power_off_at);
    drop(open(&disk, with_mode(RecoveryMode::Quarantine)));
    disk.crash();
    let recovered = match open(&disk, inline_config()) {
        Ok((_, recovered)) => recovered,
        Err(StorageError::Corrupt { .. }) => {
            open(&disk, with_mode(RecoveryMode::Quarantine)).unwrap().1
        }
        Err(error) => panic!("{power_off_at}: {error}"),
    };
    // Without `is_substitute`, the node could bootstrap a new cluster.
    assert!(
        recovered.store != store && recovered.is_substitute,
        "{power_off_at}"
    );
    let aside = aside_files(&disk);
    assert!(
        original.iter().all(|segment| aside.contains(segment)),
        "{power_off_at}: an original segment was lost"
    );
}

#[test]
fn unsafe_truncate_keeps_prefix_and_warns() {
    // The offsets hit the segment header, the first batch's header, the second batch's record
    // header and the third batch's operation header.
    for offset in [50, 4100, 5200, 6200] {
        let (disk, store) = damaged(2);
        disk.damage(segment(4), |bytes| {
            bytes[offset] ^= 1;
            // The segment header is stored twice, so damage its copy too.
            if offset < segment_header::BYTES {
                bytes[offset + segment_header::COPY_AT] ^= 1;
            }
        });
        assert!(matches!(
            open(&disk, inline_config()),
            Err(StorageError::Corrupt { .. })
        ));
        let (log, recovered) = open(&disk, with_mode(RecoveryMode::UnsafeTruncate(store))).unwrap();
        assert_eq!(recovered.store, store);
        assert!(
            recovered
                .warnings
                .iter()
                .any(|note| note.starts_with("UNSAFE")),
            "{:?}",
            recovered.warnings
        );
        let last = recovered.outline.last().0;
        assert!((5..20).contains(&last), "{offset}: {last}");
        assert_eq!(read_all(&log).unwrap().len() as u64, last);
        assert_ne!(aside_files(&disk), [] as [Vec<u8>; 0]);
        drop(log);
        assert_eq!(
            open(&disk, inline_config()).unwrap().1.outline.last().0,
            last
        );
    }
}

#[test]
fn unsafe_truncate_resumes_after_power_loss() {
    for power_off_at in 1..30 {
        let (disk, store) = damaged(power_off_at);
        let original = disk.bytes(segment(4)).unwrap();
        power_fails_in(&disk, power_off_at);
        drop(open(&disk, with_mode(RecoveryMode::UnsafeTruncate(store))));
        disk.crash();
        let again = open(&disk, with_mode(RecoveryMode::UnsafeTruncate(store)));
        let (_, recovered) = again.unwrap_or_else(|error| panic!("{power_off_at}: {error}"));
        assert!(
            (5..20).contains(&recovered.outline.last().0),
            "{power_off_at}"
        );
        assert!(
            aside_files(&disk).contains(&original),
            "{power_off_at}: an original segment was lost"
        );
    }
}

/// Opens the log at `path` with a recovery mode, appends an entry, and closes the log.
pub(crate) fn open_and_append(path: &Path, mode: RecoveryMode) -> Result<Recovered, StorageError> {
    let (mut log, recovered) = open_at(path, with_mode(mode))?;
    write(
        &mut log,
        1,
        put([entry(recovered.outline.last().0 + 1, 1, 50)]),
    );
    Ok(recovered)
}

/// Returns the mode that accepts the copy that `refused` names.
fn accepting(refused: &StorageError) -> RecoveryMode {
    let StorageError::Moved { copy, .. } = refused else {
        panic!("{refused}");
    };
    let text = refused.to_string();
    assert!(text.contains(&format!("copy ID {copy}")), "{text}");
    RecoveryMode::AcceptMoved(*copy)
}

/// The confirmation stays in a unit file, and a backup is later restored to the same path.
#[test]
fn confirmation_admits_no_later_copy() {
    let dir = tempfile::tempdir().unwrap();
    let [original, moved, backup] = ["a", "b", "c"].map(|name| dir.path().join(name));
    open_and_append(&original, RecoveryMode::Strict).unwrap();
    copy_directory(&original, &moved);
    let mode = accepting(&open_and_append(&moved, RecoveryMode::Strict).unwrap_err());
    open_and_append(&moved, mode).unwrap();
    copy_directory(&moved, &backup);
    open_and_append(&moved, mode).unwrap();
    for (number, outdated) in [backup, original].iter().enumerate() {
        // The earlier files stay, so that no inode number is used again.
        std::fs::rename(&moved, dir.path().join(number.to_string())).unwrap();
        copy_directory(outdated, &moved);
        let refused = open_and_append(&moved, mode).unwrap_err();
        assert_ne!(accepting(&refused), mode);
    }
}

#[test]
fn copied_directory_is_rejected_unless_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let original = dir.path().join("a");
    let copied = dir.path().join("b");
    open_and_append(&original, RecoveryMode::Strict).unwrap();
    copy_directory(&original, &copied);
    open_and_append(&original, RecoveryMode::Strict).unwrap();
    let refused = open_and_append(&copied, RecoveryMode::Strict).unwrap_err();
    assert!(
        matches!(
            refused,
            StorageError::Moved {
                property: "file number",
                ..
            }
        ),
        "{refused}"
    );
    assert!(refused.to_string().contains("copied or moved"), "{refused}");
    let moved = open_and_append(&copied, accepting(&refused)).unwrap();
    assert_eq!(moved.outline.last().0, 1);
    open_and_append(&copied, RecoveryMode::Strict).unwrap();
    // Renaming a directory keeps its inodes, so the log is accepted.
    std::fs::rename(&copied, dir.path().join("c")).unwrap();
    open_and_append(&dir.path().join("c"), RecoveryMode::Strict).unwrap();
}

/// The backup is restored either into new files, which may reuse the old inode numbers, or over the
/// newer files, which keep their inodes. In both cases the node must not lose what it acknowledged
/// since the backup.
#[test]
fn restored_backup_is_rejected_unless_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let backup = dir.path().join("backup");
    for is_written_over in [false, true] {
        for is_open in [false, true] {
            let what = format!("written over {is_written_over}, copied while open {is_open}");
            let _ = std::fs::remove_dir_all(&backup);
            let config = threaded_config().segment_bytes(1 << 20);
            let (mut open, recovered) = open_at(&log, config).unwrap();
            let last = recovered.outline.last().0;
            if is_open {
                // Wait for the background jobs of the start.
                snapshots::latest(&open).unwrap();
                copy_directory(&log, &backup);
            }
            write(&mut open, 1, put([entry(last + 1, 1, 50)]));
            drop(open);
            if !is_open {
                copy_directory(&log, &backup);
                open_and_append(&log, RecoveryMode::Strict).unwrap();
            }
            for item in std::fs::read_dir(&log).unwrap().map(Result::unwrap) {
                let is_newer = !backup.join(item.file_name()).exists();
                if item.path().is_file() && (is_newer || !is_written_over) {
                    std::fs::remove_file(item.path()).unwrap();
                }
            }
            copy_directory(&backup, &log);
            let refused = open_and_append(&log, RecoveryMode::Strict).expect_err(&what);
            assert!(
                refused.to_string().contains("brought back from a copy"),
                "{what}: {refused}"
            );
            open_and_append(&log, accepting(&refused)).expect(&what);
        }
    }
}

/// Checks that the storage rejects `SimulatedDisk::copied`, which simulations use as an older copy.
#[test]
fn restored_older_copy_on_simulated_disk_is_rejected() {
    let (disk, mut log) = new_log(7, inline_config());
    write_entries(&mut log, 1..=1, 50);
    let older = disk.copied(8);
    write_entries(&mut log, 2..=2, 50);
    drop(log);
    let (_, from_image) = open(&disk.fork(9), inline_config()).unwrap();
    assert_eq!(
        from_image.outline.last().0,
        2,
        "a disk image is accepted as the original"
    );
    let refused = open(&older, inline_config()).unwrap_err();
    assert!(
        matches!(
            refused,
            StorageError::Moved {
                property: "file number",
                ..
            }
        ),
        "{refused}"
    );
}

/// A file system snapshot has the same inodes and birth times, but on some file systems another
/// file system ID.
#[test]
fn restored_file_system_snapshot_with_new_id_is_rejected() {
    let disk = SimulatedDisk::new(17);
    let open_on = |disk: &SimulatedDisk, number: Option<u64>, mode| {
        let plan = FaultPlan::default();
        let mut volume = Volume::default();
        volume.number = number;
        plan.set_volume(volume);
        open_in(plan.over(disk.folder(DIRECTORY)), with_mode(mode))
    };
    drop(open_on(&disk, Some(1), RecoveryMode::Strict).unwrap());
    let snapshot = disk.fork(18);
    drop(open_on(&disk, Some(1), RecoveryMode::Strict).unwrap());
    let refused = open_on(&snapshot, Some(2), RecoveryMode::Strict).unwrap_err();
    assert!(
        matches!(
            refused,
            StorageError::Moved {
                property: "volume",
                ..
            }
        ),
        "{refused}"
    );
    assert!(
        refused
            .to_string()
            .contains("a snapshot of its file system was brought back"),
        "{refused}"
    );
    drop(open_on(&snapshot, Some(2), accepting(&refused)).unwrap());
    drop(open_on(&snapshot, Some(2), RecoveryMode::Strict).unwrap());
    // A file system without such an ID rejects nothing.
    drop(open_on(&disk, None, RecoveryMode::Strict).unwrap());
    drop(open_on(&disk, Some(3), RecoveryMode::Strict).unwrap());
}

/// FAT renumbers files, and the error must give that as the reason.
#[test]
fn renumbering_file_system_is_named_in_error() {
    let (disk, _) = new_log(19, inline_config());
    let plan = FaultPlan::default();
    let mut volume = Volume::default();
    volume.renumbers = true;
    plan.set_volume(volume);
    let directory = plan.over(disk.copied(20).folder(DIRECTORY));
    let attach = |config| {
        let mut log = FileLog::open_in_with_config(directory.clone(), config)?;
        log.attach(&identity())
    };
    let config = inline_config();
    let refused = attach(config).unwrap_err().to_string();
    let is_reported =
        ["other numbers at any time", "quorate log accept-moved"].map(|it| refused.contains(it));
    assert_eq!(is_reported, [true; 2], "{refused}");
    attach(config.files_renumbered(true)).unwrap();
}

/// Preallocating such a segment would fill the disk with zeros.
#[test]
fn segment_size_out_of_range_is_rejected() {
    let config = inline_config().segment_bytes(u64::MAX);
    let refused = FileLog::open_in_with_config(SimulatedDisk::new(1).folder(DIRECTORY), config)
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("segment_bytes") && refused.contains("64 GiB"),
        "{refused}"
    );
}

#[test]
fn deleted_log_with_remaining_snapshots_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_and_append(dir.path(), RecoveryMode::Strict)
        .unwrap()
        .store;
    for item in std::fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
        if item.path().is_file() {
            std::fs::remove_file(item.path()).unwrap();
        }
    }
    let refused = open_and_append(dir.path(), RecoveryMode::Strict)
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("though the snapshots of store") && refused.contains(&store.to_string()),
        "{refused}"
    );
    let replacement = open_and_append(dir.path(), RecoveryMode::Quarantine).unwrap();
    assert!(replacement.store != store && replacement.is_substitute);
    open_and_append(dir.path(), RecoveryMode::Strict).unwrap();
}

#[test]
fn log_of_other_node_is_rejected_in_every_recovery_mode() {
    let disk = SimulatedDisk::new(5);
    let store = open(&disk, inline_config()).unwrap().1.store;
    for mode in [
        RecoveryMode::AcceptMoved(CopyId(0)),
        RecoveryMode::Quarantine,
        RecoveryMode::UnsafeTruncate(store),
    ] {
        let mut log =
            FileLog::open_in_with_config(disk.folder(DIRECTORY), with_mode(mode)).unwrap();
        let another = Identity {
            node: quorate_consensus_api::NodeId(9),
            ..identity()
        };
        assert!(matches!(
            log.attach(&another),
            Err(StorageError::Foreign { field: "node", .. })
        ));
    }
}
