//! Regression tests for edge cases of recovery.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Entry, EntryKind, Index, LogStorage, LogTime, Op, ProposalId, StorageError, StoreId, WriteSeq,
};
use quorate_storage_file::RecoveryMode;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::fuzz::{fix_checksums, number};
use crate::harness::*;

/// A disk may lose a whole page of 4096 bytes, and both header copies are in one page. The file
/// must not be mistaken for an unused preallocated file and removed.
#[test]
fn segment_with_zeroed_header_page_is_rejected() {
    let disk = SimulatedDisk::new(1);
    write_entries(&mut open(&disk, inline_config()).unwrap().0, 1..=3, 40);
    disk.damage(segment(2), |bytes| bytes[..4096].fill(0));
    let error = open(&disk, inline_config()).unwrap_err();
    assert!(
        matches!(&error, StorageError::Corrupt { file, .. } if *file == segment(2)),
        "{error}"
    );
    assert!(
        error.to_string().contains("its header is zeroed"),
        "{error}"
    );
}

/// No manifest lists the segments, so the seal (a marker at the end) of the previous segment must
/// reveal the loss.
#[test]
fn missing_last_segment_is_rejected() {
    let disk = SimulatedDisk::new(2);
    write_entries(&mut open(&disk, inline_config()).unwrap().0, 1..=30, 500);
    for path in segments(&disk).iter().rev().take(2) {
        disk.folder(DIRECTORY)
            .remove(path.file_name().unwrap().to_str().unwrap())
            .unwrap();
    }
    let error = open(&disk, inline_config()).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
}

/// Recovery must check the extended length of a segment, not only its preallocated length.
#[test]
fn extended_segment_truncated_anywhere_is_rejected() {
    // The entry is larger than a segment, so the segment is extended.
    let (disk, mut log) = new_log(3, inline_config());
    write_entries(&mut log, 1..=1, 20_000);
    disk.kill();
    drop(log);
    let path = segment(2);
    let len = disk.bytes(&path).unwrap().len();
    assert!(len > 24_000);
    for len in (4096..len).step_by(101) {
        let copy = disk.fork(len as u64);
        copy.damage(&path, |bytes| bytes.truncate(len));
        let error = open(&copy, inline_config()).unwrap_err();
        assert!(
            matches!(&error, StorageError::Corrupt { file, .. } if *file == path),
            "{len}: {error}"
        );
    }
}

/// If the disk loses the last sector after a kill, a batch that began in that sector leaves no
/// trace. A start therefore warns about every log without an end marker.
#[test]
fn log_without_end_marker_is_reported() {
    let mut lost = 0;
    for count in 1..=40 {
        let (disk, mut log) = new_log(count, inline_config());
        write_entries(&mut log, 1..=count, 20);
        disk.kill();
        drop(log);
        disk.damage(segment(2), |bytes| {
            let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
            bytes[end / 512 * 512..=end].fill(0);
        });
        let Ok((log, recovered)) = open(&disk, inline_config()) else {
            continue;
        };
        let recovered_count = read_all(&log).unwrap().len() as u64;
        lost += u64::from(recovered_count < count);
        assert!(
            recovered_count == count || !recovered.warnings.is_empty(),
            "{recovered_count} of {count}"
        );
        // At most the last batch is lost, because each other batch is confirmed from another
        // sector.
        assert!(recovered_count + 1 >= count, "{recovered_count} of {count}");
    }
    assert!(lost > 0);
}

/// A segment has up to 64 MiB, of which only the end may not be durable.
#[test]
fn start_rewrites_only_unconfirmed_bytes() {
    let config = inline_config().segment_bytes(1 << 20);
    let (disk, mut log) = new_log(4, config);
    // Write enough that the start does not copy the segment into a new file.
    write_entries(&mut log, 1..=600, 1000);
    disk.kill();
    drop(log);
    let path = segment(2);
    let before = disk.written_bytes(&path);
    let (log, _) = open(&disk, config).unwrap();
    assert_eq!(read_all(&log).unwrap().len(), 600);
    let again = disk.written_bytes(&path) - before;
    assert!((1000..3000).contains(&again), "{again}");
}

/// The truncation discards a compaction, so the remaining segments need older segments that were
/// already removed. The snapshot must replace those segments.
#[test]
fn unsafe_truncate_of_compacted_log_keeps_entries_after_snapshot() {
    for power_off_at in 0..30 {
        let disk = SimulatedDisk::new(power_off_at);
        let (mut log, recovered) = open(&disk, inline_config()).unwrap();
        write_entries(&mut log, 1..=69, 500);
        crate::snapshots::write(&log, 30, b"a state").unwrap();
        write(
            &mut log,
            70,
            [Op::Put(entry(70, 1, 500)), compact(30, 1)]
                .into_iter()
                .collect(),
        );
        write_entries(&mut log, 71..=80, 500);
        drop(log);
        let segments = segments(&disk);
        assert!(segments[0] > segment(5), "{segments:?}");
        disk.damage(&segments[1], |bytes| bytes[5300] ^= 1);
        let confirmed = inline_config().confirmed(RecoveryMode::UnsafeTruncate(recovered.store));
        if power_off_at > 0 {
            power_fails_in(&disk, power_off_at);
            drop(open(&disk, confirmed));
            disk.crash();
        }
        let (log, recovered) =
            open(&disk, confirmed).unwrap_or_else(|error| panic!("{power_off_at}: {error}"));
        let read: Vec<u64> = read_all(&log)
            .unwrap()
            .iter()
            .map(|entry| entry.index.0)
            .collect();
        assert_eq!(
            read,
            [31, 32, 33, 34],
            "{power_off_at}: {:?}",
            recovered.warnings
        );
        drop(log);
        assert_eq!(
            open(&disk, inline_config()).unwrap().1.outline.last(),
            Index(34)
        );
    }
}

/// Otherwise the next start would find entries without their predecessors.
#[test]
fn snapshot_replacing_missing_segments_is_recorded_in_log() {
    let disk = SimulatedDisk::new(23);
    let (mut log, recovered) = open(&disk, inline_config()).unwrap();
    write_entries(&mut log, 1..=60, 500);
    crate::snapshots::write(&log, 40, b"a state").unwrap();
    disk.kill();
    drop(log);
    for path in &segments(&disk)[..4] {
        disk.folder(DIRECTORY)
            .remove(path.file_name().unwrap().to_str().unwrap())
            .unwrap();
    }
    let config = inline_config().segment_bytes(64 << 10);
    let confirmed = config.confirmed(RecoveryMode::UnsafeTruncate(recovered.store));
    assert_eq!(
        open(&disk, confirmed).unwrap().1.outline.compacted,
        Index(40)
    );
    assert_eq!(open(&disk, config).unwrap().1.outline.compacted, Index(40));
}

/// All checksums match, so the batch was written completely and must not be treated as torn.
#[test]
fn undecodable_batch_with_valid_checksums_is_not_truncated() {
    let alone = [40].as_slice();
    let small = [40; 2].as_slice();
    let large = [300; 2].as_slice();
    let entry_kind = (16 + 32, 6);
    let operation_kind = (0, 7);
    let flags = (16 + 33, 1);
    for (what, sizes, (at, to)) in [
        ("entry", alone, entry_kind),
        ("entries", small, entry_kind),
        ("large entries", large, entry_kind),
        ("operation", alone, operation_kind),
        ("flags", alone, flags),
        ("flags of large entries", large, flags),
    ] {
        let (disk, mut log) = new_log(18, inline_config());
        let later_entries = (2..)
            .zip(sizes)
            .map(|(index, bytes)| entry(index, 1, *bytes));
        write_entries(&mut log, 1..=1, 40);
        write(&mut log, 2, put(later_entries));
        disk.kill();
        drop(log);
        disk.damage(segment(2), |bytes| {
            // The first batch is followed by a batch that pads its sector.
            let batch_after = |batch: usize| batch + 48 + number(bytes, batch + 8);
            let second = batch_after(batch_after(4096));
            bytes[second + 48 + at] = to;
            fix_checksums(bytes);
        });
        let refusal = open(&disk, inline_config())
            .map(|(_, recovered)| recovered.warnings)
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("all its checksums are right"),
            "{what}: {refusal}"
        );
        // Quarantine must not apply: after a downgrade, every node of a cluster may have such a
        // log.
        let quarantine = inline_config().confirmed(RecoveryMode::Quarantine);
        assert_eq!(
            open(&disk, quarantine).map(drop).unwrap_err().to_string(),
            refusal,
            "{what}"
        );
    }
}

/// Covers an oversized body, unknown flags, and the index `u64::MAX`.
#[test]
fn unrecoverable_entry_is_not_acknowledged() {
    let large = Bytes::from(vec![7; (64 << 20) + 1]);
    for (index, flags, body) in [
        (1, 0, large),
        (1, 1, Bytes::new()),
        (u64::MAX, 0, Bytes::new()),
    ] {
        let (_, mut log) = new_log(15, inline_config());
        let mut entry = Entry::new(
            EntryKind::Digest,
            0,
            ProposalId::default(),
            LogTime(1),
            body,
        );
        (entry.index, entry.flags) = (Index(index), flags);
        assert!(matches!(
            log.submit(WriteSeq(1), put([entry])),
            Err(StorageError::Poisoned)
        ));
        assert!(durable(&mut log).is_err());
    }
}

/// The padding of an end marker has no checksum. Both recovery and readers must skip it.
#[test]
fn bit_flip_in_end_marker_padding_is_harmless() {
    let (disk, mut log) = new_log(14, threaded_config());
    for index in 1..=2 {
        write_entries(&mut log, index..=index, 40);
        std::thread::sleep(Duration::from_millis(200));
    }
    drop(log);
    // The first batch takes 48 + 16 + 72 + 44 + 4 bytes, and the next batch header 48.
    disk.damage(segment(2), |bytes| bytes[4096 + 184 + 48 + 20] ^= 1);
    let (log, recovered) = open(&disk, inline_config()).unwrap();
    assert_eq!(recovered.outline.last(), Index(2));
    assert_eq!(read_all(&log).unwrap().len(), 2);
}

/// Returns a log with an entry that was corrupted in memory before it was written, and the log's
/// store ID.
fn log_with_corrupted_entry(bytes: usize) -> (SimulatedDisk, StoreId) {
    let disk = SimulatedDisk::new(19);
    let (mut log, recovered) = open(&disk, inline_config()).unwrap();
    let mut changed = entry(2, 1, bytes);
    changed.checksum ^= 1;
    write(&mut log, 1, put([entry(1, 1, bytes), changed]));
    (disk, recovered.store)
}

/// Recovery verifies the individual checksums of large entries.
#[test]
fn large_entry_corrupted_in_memory_is_rejected_at_start() {
    let (disk, store) = log_with_corrupted_entry(300);
    let refusal = open(&disk, inline_config()).unwrap_err().to_string();
    assert!(
        refusal.contains("entries 1 to 2: checksum ") && refusal.contains(&store.to_string()),
        "{refusal}"
    );
}

/// Recovery normally skips the checksums of small entries. With `Quarantine` it must verify them,
/// or the log would never be set aside.
#[test]
fn small_entry_corrupted_in_memory_triggers_quarantine() {
    let (disk, store) = log_with_corrupted_entry(40);
    let (log, _) = open(&disk, inline_config()).unwrap();
    let refusal = read_all(&log).unwrap_err().to_string();
    assert!(
        refusal.contains("quorate log quarantine") && refusal.contains(&store.to_string()),
        "{refusal}"
    );
    drop(log);
    let confirmed = RecoveryMode::Quarantine;
    let (_, replacement) = open(&disk, inline_config().confirmed(confirmed)).unwrap();
    assert_ne!(
        replacement.store, store,
        "the unreadable log was not set aside: {refusal}"
    );
}

/// The entries in the damaged operation cannot be identified, so the message says "at least" for
/// the intact entries.
#[test]
fn damage_error_gives_entry_range_as_lower_bound() {
    let config = inline_config().segment_bytes(1 << 20);
    let (disk, mut log) = new_log(22, config);
    write(&mut log, 1, put((1..=2000).map(|index| entry(index, 1, 8))));
    drop(log);
    disk.damage(segment(2), |bytes| bytes[4096 + 48 + 20] ^= 1);
    let error = open(&disk, config).unwrap_err().to_string();
    assert!(
        error.contains("the batch held at least entries 680 to 2000"),
        "{error}"
    );
}

/// The next batch number must not be derived from that header, because the number would be invalid.
#[test]
fn torn_header_with_maximum_batch_number_is_ignored() {
    let (disk, mut log) = new_log(16, inline_config());
    write_entries(&mut log, 1..=1, 40);
    disk.kill();
    drop(log);
    disk.damage(segment(2), |bytes| {
        let at = 6144;
        let mut header = [0; 48];
        header[..4].copy_from_slice(b"QBAT");
        header[24..32].copy_from_slice(&(u64::MAX >> 1).to_le_bytes());
        let covered = [&bytes[40..48], &(at as u64).to_le_bytes(), &header[8..]].concat();
        header[4..8].copy_from_slice(&crc32c::crc32c(&covered).to_le_bytes());
        bytes[at..at + 48].copy_from_slice(&header);
    });
    let (mut log, _) = open(&disk, inline_config()).unwrap();
    write_entries(&mut log, 2..=2, 40);
    drop(log);
    assert_eq!(
        open(&disk, inline_config()).unwrap().1.outline.last(),
        Index(2)
    );
}
