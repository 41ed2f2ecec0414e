//! Tests receiving snapshots from other nodes: a transfer resumes after a crash, and never yields
//! wrong bytes.

use bytes::Bytes;
use quorate_consensus_api::{IncomingSnapshot, LogStorage, SnapshotWriter, StorageError, StoreId};
use quorate_storage_file::FileLog;
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};

use crate::harness::*;
use crate::snapshots::{content, latest, mark, read, snapshot_files};

const BLOCK: usize = 256 << 10;
/// Snapshot length in bytes: two full blocks and a short block.
const LEN: usize = 2 * BLOCK + 1000;

fn incoming(index: u64, store: u128, len: usize) -> IncomingSnapshot {
    IncomingSnapshot {
        mark: mark(index),
        store: StoreId(store),
        len: len as u64,
    }
}

fn receive(log: &FileLog, incoming: &IncomingSnapshot) -> Box<dyn SnapshotWriter> {
    block_on(log.snapshots().receive(incoming)).unwrap()
}

/// Appends `content` from the writer's current length up to the offset `upto`.
fn append(
    writer: &mut dyn SnapshotWriter,
    content: &[u8],
    upto: usize,
) -> Result<(), StorageError> {
    while (writer.len() as usize) < upto {
        let from = writer.len() as usize;
        let chunk = Bytes::copy_from_slice(&content[from..upto.min(from + 100_000)]);
        block_on(writer.append(chunk))?;
    }
    Ok(())
}

/// Returns a disk whose log was closed after receiving the first `upto` bytes of a snapshot.
fn partly_received(
    seed: u64,
    incoming: &IncomingSnapshot,
    content: &[u8],
    upto: usize,
) -> SimulatedDisk {
    let (disk, log) = new_log(seed, inline_config());
    let mut writer = receive(&log, incoming);
    append(&mut *writer, content, upto).unwrap();
    drop((writer, log));
    disk
}

/// Resumes and finishes a transfer, and asserts that the snapshot equals `content`. Returns the
/// offset at which the transfer resumed.
fn receive_rest(log: &FileLog, incoming: &IncomingSnapshot, content: &[u8]) -> usize {
    let mut writer = receive(log, incoming);
    let resumed_at = writer.len() as usize;
    append(&mut *writer, content, content.len()).unwrap();
    block_on(writer.finish()).unwrap();
    let reader = latest(log).unwrap().unwrap();
    assert_eq!(*reader.mark(), incoming.mark);
    assert!(
        read(&*reader).unwrap() == content,
        "{resumed_at} bytes were resumed, and the snapshot is wrong"
    );
    resumed_at
}

#[test]
fn transfer_after_kill_resumes_at_last_block() {
    let bytes = content(9, LEN);
    let incoming = incoming(9, 7, LEN);
    for (received, resumed_bytes) in [
        (0, 0),
        (1000, 0),
        (BLOCK, BLOCK),
        (LEN - 1, 2 * BLOCK),
        (LEN, 2 * BLOCK),
    ] {
        for config in [inline_config(), threaded_config()] {
            let (disk, log) = new_log(1, config);
            let mut writer = receive(&log, &incoming);
            append(&mut *writer, &bytes, received).unwrap();
            disk.kill();
            drop((writer, log));
            let (log, _) = open(&disk, config).unwrap();
            assert!(
                latest(&log).unwrap().is_none(),
                "a partial snapshot must not be visible"
            );
            assert_eq!(receive_rest(&log, &incoming, &bytes), resumed_bytes);
            assert_eq!(snapshot_files(&disk), 1);
        }
    }
}

#[test]
fn transfer_after_clean_stop_resumes_at_last_block() {
    let bytes = content(9, LEN);
    let incoming = incoming(9, 7, LEN);
    let disk = partly_received(2, &incoming, &bytes, BLOCK + 5);
    let (log, _) = open(&disk, inline_config()).unwrap();
    assert_eq!(receive_rest(&log, &incoming, &bytes), BLOCK);
}

/// Index, sender and length are equal, but another generation means other bytes.
#[test]
fn partial_snapshot_of_other_generation_is_not_resumed() {
    let bytes = content(9, LEN);
    let other = content(10, LEN);
    let mut newer = incoming(9, 7, LEN);
    let disk = partly_received(4, &newer, &bytes, 2 * BLOCK);
    newer.mark.generation.round += 1;
    let (log, _) = open(&disk, inline_config()).unwrap();
    assert_eq!(receive_rest(&log, &newer, &other), 0);
}

/// The power fails at every operation of the transfer, and again during the resumed transfer.
#[test]
fn transfer_after_power_loss_yields_correct_bytes() {
    let bytes = content(9, LEN);
    let incoming = incoming(9, 7, LEN);
    let mut resumed = 0;
    for seed in 0..6 {
        for power_off_at in 1.. {
            let (disk, log) = new_log(seed << 32 | power_off_at, inline_config());
            let at = power_fails_in(&disk, power_off_at);
            let attempt = |log: &FileLog| {
                let mut writer = block_on(log.snapshots().receive(&incoming))?;
                append(&mut *writer, &bytes, LEN)?;
                block_on(writer.finish())
            };
            let done = attempt(&log).is_ok() && disk.counts().operations < at;
            disk.crash();
            drop(log);
            let (log, _) = open(&disk, inline_config()).unwrap();
            power_fails_in(&disk, 1 + seed);
            let _ = attempt(&log);
            disk.crash();
            drop(log);
            let (log, _) = open(&disk, inline_config()).unwrap();
            match latest(&log).unwrap() {
                Some(whole) => assert!(read(&*whole).unwrap() == bytes),
                None => resumed += usize::from(receive_rest(&log, &incoming, &bytes) > 0),
            }
            if done {
                break;
            }
        }
    }
    assert!(resumed > 0, "no run resumed a transfer");
}

#[test]
fn damaged_partial_snapshot_resumes_before_damage() {
    let bytes = content(9, LEN);
    let incoming = incoming(9, 7, LEN);
    let disk = partly_received(3, &incoming, &bytes, LEN);
    let name = disk
        .names(format!("{DIRECTORY}/snapshots"))
        .into_iter()
        .find(|name| name.contains(".part"));
    let path = format!("{DIRECTORY}/snapshots/{}", name.unwrap());
    let size = disk.bytes(&path).unwrap().len();
    let header = disk.bytes(&path).unwrap().len() - 2 * (BLOCK + 8);
    let offsets = (0..header + 16).chain([header + BLOCK, header + BLOCK + 8, size - 1]);
    for at in offsets {
        let damaged = disk.fork(at as u64);
        damaged.damage(&path, |bytes| bytes[at] ^= 1 << (at % 8));
        let (log, _) = open(&damaged, inline_config()).unwrap();
        let resumed_at = receive_rest(&log, &incoming, &bytes);
        // A damaged header invalidates the whole file: the header is verified as a whole, and its
        // salt seeds all blocks.
        let intact_bytes = if at < header {
            0
        } else {
            (at - header) / (BLOCK + 8) * BLOCK
        };
        assert_eq!(resumed_at, intact_bytes, "damaged at {at}");
    }
    for (cut, intact_bytes) in [
        (0, 0),
        (header - 1, 0),
        (header + BLOCK + 7, 0),
        (header + BLOCK + 8, BLOCK),
    ] {
        let damaged = disk.fork(cut as u64);
        damaged.damage(&path, |bytes| bytes.truncate(cut));
        let (log, _) = open(&damaged, inline_config()).unwrap();
        assert_eq!(
            receive_rest(&log, &incoming, &bytes),
            intact_bytes,
            "cut at {cut}"
        );
    }
    let longer = disk.fork(1);
    longer.damage(&path, |bytes| bytes.resize(bytes.len() + (1 << 20), 7));
    let (log, _) = open(&longer, inline_config()).unwrap();
    assert_eq!(
        receive_rest(&log, &incoming, &bytes),
        2 * BLOCK,
        "trailing bytes are truncated"
    );
}

#[test]
fn different_snapshot_replaces_partial_file() {
    let bytes = content(9, LEN);
    let others = [
        incoming(10, 7, LEN),
        incoming(9, 7, LEN - 1),
        incoming(8, 7, LEN),
    ];
    for other in others {
        let (disk, log) = new_log(4, inline_config());
        append(&mut *receive(&log, &incoming(9, 7, LEN)), &bytes, BLOCK).unwrap();
        assert_eq!(snapshot_files(&disk), 1, "the partial file is kept");
        assert_eq!(
            receive_rest(&log, &other, &content(5, other.len as usize)),
            0
        );
        assert_eq!(snapshot_files(&disk), 1);
    }
    // Transfers from two senders use separate files, because their bytes may differ.
    let (disk, log) = new_log(5, inline_config());
    append(&mut *receive(&log, &incoming(9, 7, LEN)), &bytes, BLOCK).unwrap();
    let mut second = receive(&log, &incoming(9, 8, LEN));
    assert_eq!(second.len(), 0);
    append(&mut *second, &content(5, LEN), BLOCK).unwrap();
    assert_eq!(snapshot_files(&disk), 2);
    drop(second);
    assert_eq!(receive_rest(&log, &incoming(9, 7, LEN), &bytes), BLOCK);
    assert_eq!(
        snapshot_files(&disk),
        1,
        "the obsolete partial file is removed"
    );
}

/// A transfer in progress is not disturbed by the removal of its file.
#[test]
fn partial_snapshot_is_removed_once_local_snapshot_is_as_new() {
    let bytes = content(9, LEN);
    for (local_index, left) in [(8, 2), (9, 1), (10, 1)] {
        let (disk, log) = new_log(8, inline_config());
        append(&mut *receive(&log, &incoming(9, 7, LEN)), &bytes, BLOCK).unwrap();
        crate::snapshots::write(&log, local_index, b"own").unwrap();
        assert_eq!(
            snapshot_files(&disk),
            left,
            "a local snapshot of entry {local_index}"
        );
    }
    let (disk, log) = new_log(9, inline_config());
    let mut in_flight = receive(&log, &incoming(9, 7, LEN));
    append(&mut *in_flight, &bytes, BLOCK).unwrap();
    crate::snapshots::write(&log, 10, b"own").unwrap();
    assert_eq!(snapshot_files(&disk), 1);
    append(&mut *in_flight, &bytes, LEN).unwrap();
    block_on(in_flight.finish()).unwrap();
    assert_eq!(latest(&log).unwrap().unwrap().mark().index.0, 10);
    assert_eq!(snapshot_files(&disk), 1);
}

#[test]
fn transfer_after_write_error_starts_over() {
    let bytes = content(9, LEN);
    let incoming = incoming(9, 7, LEN);
    for after in 1..6 {
        let (disk, log) = new_log(6, inline_config());
        let at = disk.counts().operations + after;
        disk.set_faults(Faults {
            fail_at: Some((at, std::io::ErrorKind::Other)),
            ..Faults::default()
        });
        let attempt = || {
            let mut writer = block_on(log.snapshots().receive(&incoming))?;
            append(&mut *writer, &bytes, LEN)?;
            block_on(writer.finish())
        };
        assert!(attempt().is_err(), "operation {after}");
        disk.set_faults(Faults::default());
        assert_eq!(
            receive_rest(&log, &incoming, &bytes),
            0,
            "operation {after}"
        );
        disk.crash();
        drop(log);
        let (log, _) = open(&disk, inline_config()).unwrap();
        assert!(read(&*latest(&log).unwrap().unwrap()).unwrap() == bytes);
    }
}

/// Otherwise a receiver that has a part of the first snapshot would get the rest of the second
/// snapshot.
#[test]
fn second_snapshot_with_same_mark_is_discarded() {
    let (disk, log) = new_log(7, inline_config());
    crate::snapshots::write(&log, 9, b"first").unwrap();
    crate::snapshots::write(&log, 9, b"second").unwrap();
    assert_eq!(read(&*latest(&log).unwrap().unwrap()).unwrap(), b"first");
    assert_eq!(snapshot_files(&disk), 1);
}
