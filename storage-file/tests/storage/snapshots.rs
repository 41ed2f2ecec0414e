//! Tests snapshot files: they appear atomically, the newest wins, and damage is an error.

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Generation, Index, LogStorage, Membership, NodeId, SnapshotMark, SnapshotReader,
    StorageError,
};
use quorate_storage_file::FileLog;
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};

use crate::harness::*;

pub(crate) fn mark(index: u64) -> SnapshotMark {
    let membership = Membership::new([NodeId(1), NodeId(2)], [NodeId(3)], [NodeId(index)])
        .expect("the membership is within the size limit");
    SnapshotMark {
        index: Index(index),
        generation: Generation::new(index, NodeId(1)),
        membership,
    }
}

/// Returns `len` pseudo-random bytes, seeded with `index`.
pub(crate) fn content(index: u64, len: usize) -> Vec<u8> {
    let mut prng = Prng(index);
    (0..len).map(|_| prng.below(256) as u8).collect()
}

pub(crate) fn write(log: &FileLog, index: u64, content: &[u8]) -> Result<(), StorageError> {
    let snapshots = log.snapshots();
    let mut writer = block_on(snapshots.begin(&mark(index)))?;
    for chunk in content.chunks(100_000) {
        block_on(writer.append(Bytes::copy_from_slice(chunk)))?;
    }
    assert_eq!(writer.len(), content.len() as u64);
    block_on(writer.finish())
}

/// For each slice of batches, opens the log, writes the batches, and takes a snapshot.
pub(crate) fn write_incarnations<'a>(
    batches: impl Iterator<Item = &'a [Batch]>,
    open: impl Fn() -> Opened,
) {
    for batches in batches {
        let (mut log, recovered) = open().unwrap();
        assert!(write_each(&mut log, 1, batches).1.is_none());
        let upto = recovered.outline.compacted.next().0;
        write(&log, upto, &vec![7; 999 + upto as usize]).unwrap();
    }
}

pub(crate) fn latest(log: &FileLog) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
    block_on(log.snapshots().latest())
}

pub(crate) fn read(reader: &dyn SnapshotReader) -> Result<Vec<u8>, StorageError> {
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < reader.len() {
        let piece = block_on(reader.read_at(bytes.len() as u64, 70_000))?;
        assert!(!piece.is_empty() && piece.len() <= 70_000);
        bytes.extend_from_slice(&piece);
    }
    assert!(block_on(reader.read_at(reader.len(), 1))?.is_empty());
    Ok(bytes)
}

#[test]
fn snapshot_round_trips_and_older_reader_stays_valid() {
    for config in [inline_config(), threaded_config()] {
        let (disk, log) = new_log(1, config);
        assert!(latest(&log).unwrap().is_none());
        for len in [0, 1, 100, 262_144, 600_000] {
            let index = len as u64 + 1;
            let before = latest(&log).unwrap();
            write(&log, index, &content(index, len)).unwrap();
            let reader = latest(&log).unwrap().unwrap();
            assert_eq!(*reader.mark(), mark(index));
            assert_eq!(read(&*reader).unwrap(), content(index, len));
            if let Some(before) = before {
                let index = before.mark().index.0;
                assert_eq!(
                    read(&*before).unwrap(),
                    content(index, before.len() as usize)
                );
            }
        }
        write(&log, 5, b"an older one does not win").unwrap();
        assert_eq!(latest(&log).unwrap().unwrap().mark().index, Index(600_001));
        assert_eq!(snapshot_files(&disk), 1);
        let abandoned = block_on(log.snapshots().begin(&mark(1_000_000))).unwrap();
        drop(abandoned);
        // `latest` runs on the same I/O thread as the removal, and after it.
        latest(&log).unwrap();
        assert_eq!(snapshot_files(&disk), 1);
    }
}

#[test]
fn power_loss_leaves_old_or_new_snapshot_intact() {
    let old = content(1, 1000);
    let new = content(2, 300_000);
    for seed in 0..8 {
        for power_off_at in 1.. {
            let (disk, log) = new_log(seed << 32 | power_off_at, inline_config());
            write(&log, 1, &old).unwrap();
            let at = power_fails_in(&disk, power_off_at);
            let finished = write(&log, 2, &new).is_ok();
            let done = disk.counts().operations < at;
            disk.crash();
            drop(log);
            let (log, _) = open(&disk, inline_config()).unwrap();
            let reader = latest(&log).unwrap().unwrap();
            let found = read(&*reader).unwrap();
            match reader.mark().index.0 {
                1 => assert!(!finished && found == old),
                _ => assert!(found == new),
            }
            assert_eq!(snapshot_files(&disk), 1, "leftovers are removed");
            if done {
                break;
            }
        }
    }
}

#[test]
fn damaged_snapshot_never_returns_wrong_bytes() {
    let (disk, log) = new_log(3, inline_config());
    let bytes = content(7, 400);
    write(&log, 7, &bytes).unwrap();
    let path = format!("{DIRECTORY}/snapshots/0000000000000007.snap");
    let len = disk.bytes(&path).unwrap().len();
    let check = || match latest(&log).and_then(|reader| read(&*reader.unwrap())) {
        Ok(read) => assert_eq!(read, bytes),
        Err(StorageError::Corrupt { file, .. }) => assert_eq!(file.to_str(), Some(&*path)),
        Err(error) => panic!("{error}"),
    };
    for at in 0..len {
        for bit in 0..8 {
            disk.damage(&path, |bytes| bytes[at] ^= 1 << bit);
            check();
            disk.damage(&path, |bytes| bytes[at] ^= 1 << bit);
        }
    }
    let whole = disk.bytes(&path).unwrap();
    for cut in 0..len {
        disk.damage(&path, |bytes| bytes.truncate(cut));
        assert!(latest(&log).is_err());
        disk.damage(&path, |bytes| bytes.clone_from(&whole));
    }
    check();
}

#[test]
fn failed_snapshot_write_keeps_previous_snapshot() {
    let (disk, log) = new_log(4, inline_config());
    write(&log, 1, b"first").unwrap();
    for after in 1..=7 {
        let at = disk.counts().operations + after;
        disk.set_faults(Faults {
            fail_at: Some((at, std::io::ErrorKind::StorageFull)),
            ..Faults::default()
        });
        let failed = write(&log, 2, b"second");
        assert!(
            matches!(failed, Err(StorageError::Full { .. })),
            "{failed:?}"
        );
        assert_eq!(
            read(&*latest(&log).unwrap().unwrap()).unwrap(),
            if after < 7 { &b"first"[..] } else { b"second" }
        );
    }
    write(&log, 3, b"third").unwrap();
    assert_eq!(read(&*latest(&log).unwrap().unwrap()).unwrap(), b"third");
}

/// Returns the number of files in the snapshot directory, without `IDENTITY`.
pub(crate) fn snapshot_files(disk: &SimulatedDisk) -> usize {
    disk.names(format!("{DIRECTORY}/snapshots"))
        .iter()
        .filter(|name| *name != "IDENTITY")
        .count()
}
