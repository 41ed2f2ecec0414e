//! Builds logs byte by byte from `FORMAT.md` and opens them. A failure means that the
//! format has changed and needs a new version.

use bytes::{BufMut, Bytes};
use crc32c::crc32c;
use quorate_consensus_api::{
    Entry, Generation, Index, Membership, NodeId, SnapshotMark, StoreId, record,
};
use quorate_storage_file::RecoveryMode;
use quorate_storage_file::disk::Folder;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::fuzz::put_crc;
use crate::groups::host::{Host, small_config};
use crate::harness::*;

const STORE: u128 = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;
const SALT: u64 = 0xfeed_5a17;

fn file(directory: &dyn Folder, name: &str, bytes: &[u8]) {
    let file = directory.create(name).unwrap();
    file.write_at(bytes, 0).unwrap();
    file.sync().unwrap();
    directory.sync().unwrap();
}

fn identity_file(version: u32) -> Vec<u8> {
    let mut bytes = b"QRMIDENT".to_vec();
    bytes.put_u32_le(version);
    bytes.put_u32_le(0);
    bytes.put_u128_le(STORE);
    bytes.put_u64_le(1);
    for name in ["test", "raft"] {
        bytes.put_u16_le(name.len() as u16);
        bytes.put_slice(name.as_bytes());
    }
    let copy = bytes.clone();
    put_crc(&mut bytes, 12, &[&copy[..12], &copy[16..]]);
    bytes
}

/// Encodes an operation of `kind` with at most one entry.
fn operation(kind: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![kind, 0, 0, 0];
    bytes.put_u32_le(payload.len() as u32);
    bytes.put_u64_le(0);
    let copy = bytes.clone();
    let covered = if kind == 1 { &payload[..72] } else { payload };
    put_crc(&mut bytes, 8, &[&SALT.to_le_bytes(), &copy[..8], covered]);
    bytes.put_slice(payload);
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes
}

/// Encodes two consecutive entries as one operation. Large entries are covered by their own
/// checksums.
fn two_entries(first: &Entry, second: &Entry) -> Vec<u8> {
    let mut payload = Vec::new();
    record::encode(first, &mut payload);
    payload.put_u32_le(second.checksum);
    payload.put_u16_le(second.body.len() as u16);
    payload.put_u16_le(second.count as u16);
    payload.put_u16_le((second.proposal.sequence - first.proposal.sequence) as u16);
    payload.put_u16_le((second.time.0 - first.time.0) as u16);
    payload.put_slice(&second.body);
    let first = first.checksum.to_le_bytes();
    let second = second.checksum.to_le_bytes();
    let is_large = payload.len() / 2 >= 128;
    let covered = if is_large {
        &[first, second].concat()
    } else {
        &payload[72..]
    };
    let mut bytes = vec![1, is_large.into(), 1, 0];
    bytes.put_u32_le(payload.len() as u32);
    bytes.put_u32_le(0);
    bytes.put_u32_le(crc32c(covered));
    let copy = bytes.clone();
    put_crc(
        &mut bytes,
        8,
        &[
            &SALT.to_le_bytes(),
            &copy[..8],
            &payload[..72],
            &copy[12..16],
        ],
    );
    bytes.put_slice(&payload);
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes
}

/// Encodes a batch for `offset`. Returns the bytes and the header's CRC.
fn batch(
    offset: u64,
    seq: u64,
    durable_seq: u64,
    prev: u32,
    operations: &[Vec<u8>],
) -> (Vec<u8>, u32) {
    let magic = if operations.is_empty() {
        b"QEND"
    } else {
        b"QBAT"
    };
    let body = operations.concat();
    let headers: Vec<&[u8]> = operations
        .iter()
        .map(|operation| &operation[..16])
        .collect();
    let mut bytes = magic.to_vec();
    bytes.put_u32_le(0);
    bytes.put_u32_le(body.len() as u32);
    bytes.put_u32_le(operations.len() as u32);
    bytes.put_u32_le(crc32c(&headers.concat()));
    bytes.put_u32_le(8192 / 4096);
    bytes.put_u64_le(seq);
    bytes.put_u64_le(durable_seq);
    bytes.put_u32_le(prev);
    bytes.put_u32_le(1);
    let copy = bytes.clone();
    let checksum = put_crc(
        &mut bytes,
        4,
        &[&SALT.to_le_bytes(), &offset.to_le_bytes(), &copy[8..48]],
    );
    bytes.put_slice(&body);
    (bytes, checksum)
}

/// Encodes a segment with `batches`, followed by the batch that closes the log.
fn segment_of(version: u16, batches: &[&[Vec<u8>]]) -> Vec<u8> {
    let mut header = b"QRMWAL\r\n".to_vec();
    header.put_u16_le(version);
    header.put_u16_le(version);
    header.put_u32_le(0);
    header.put_u128_le(STORE);
    for number in [1, SALT, 8192, 0, 0, 1, 1] {
        header.put_u64_le(number);
    }
    let copy = header.clone();
    let mut checksum = put_crc(&mut header, 12, &[&copy[..12], &copy[16..88]]);
    let mut bytes = vec![0; 4096];
    bytes[..88].copy_from_slice(&header);
    bytes[2048..2136].copy_from_slice(&header);
    for (seq, operations) in (1..).zip(batches.iter().chain([&&[][..]])) {
        let (encoded, header_checksum) =
            batch(bytes.len() as u64, seq, seq - 1, checksum, operations);
        bytes.extend(encoded);
        checksum = header_checksum;
    }
    bytes.resize(8192, 0xaa);
    bytes
}

fn segment_file() -> Vec<u8> {
    let number = |number: u64| number.to_le_bytes().to_vec();
    let position =
        |index: u64, round: u64, node: u64| [number(index), number(round), number(node)].concat();
    let records = (1..=2).map(|index| {
        let mut bytes = Vec::new();
        record::encode(&entry(index, 3, 21), &mut bytes);
        operation(1, &bytes)
    });
    let records = records.chain([3, 5].map(|index| {
        let bytes = if index == 5 { 300 } else { 21 };
        two_entries(&entry(index, 3, bytes), &entry(index + 1, 3, bytes))
    }));
    let membership = [vec![1, 1, 0, 0, 0], number(7), vec![0; 12]].concat();
    let first = [operation(2, b"a vote")]
        .into_iter()
        .chain(records)
        .collect::<Vec<_>>();
    let second = [
        operation(3, &number(6)),
        operation(5, &[position(1, 3, 1), membership].concat()),
        operation(4, &position(1, 3, 1)),
        operation(6, &number(2)),
    ];
    segment_of(5, &[&first, &second])
}

/// Returns a spare: a preallocated segment file whose header is not written yet.
fn spare_file() -> Vec<u8> {
    let mut bytes = vec![0xaa; 8192];
    bytes[..4096].fill(0);
    for at in [0, 2048] {
        bytes[at..at + 16].copy_from_slice(b"QRM SPARE FILE\r\n");
    }
    bytes
}

#[test]
fn log_built_from_specification_is_read() {
    let disk = SimulatedDisk::new(1);
    let directory = disk.folder(DIRECTORY);
    file(&*directory, "IDENTITY", &identity_file(1));
    file(&*directory, "0000000000000001.wal", &segment_file());
    file(&*directory, "0000000000000002.wal", &spare_file());
    let (log, recovered) = open(&disk, inline_config()).unwrap();
    assert_eq!(recovered.warnings, Vec::<String>::new());
    assert_eq!(
        (recovered.store, recovered.is_substitute),
        (StoreId(STORE), false)
    );
    let summary = recovered.outline;
    assert_eq!(summary.hard_state, Some(Bytes::from_static(b"a vote")));
    assert_eq!(
        (summary.compacted, summary.watermark, summary.last()),
        (Index(1), Index(2), Index(5))
    );
    let generation = Generation::new(3, NodeId(1));
    let membership =
        Membership::of_voters([NodeId(7)]).expect("the membership is within the size limit");
    assert_eq!(
        summary.snapshot,
        Some(SnapshotMark {
            index: Index(1),
            generation,
            membership
        })
    );
    assert_eq!(
        read_all(&log).unwrap(),
        [
            entry(2, 3, 21),
            entry(3, 3, 21),
            entry(4, 3, 21),
            entry(5, 3, 300)
        ]
    );
}

#[test]
fn identity_version_2_marks_replacement_log() {
    let disk = SimulatedDisk::new(1);
    file(&*disk.folder(DIRECTORY), "IDENTITY", &identity_file(2));
    file(
        &*disk.folder(DIRECTORY),
        "0000000000000001.wal",
        &segment_file(),
    );
    assert!(open(&disk, inline_config()).unwrap().1.is_substitute);
}

/// Encodes a select (kind 7) or remove (kind 8) operation.
fn log_op(kind: u8, group: u32, number: u64) -> Vec<u8> {
    operation(
        kind,
        &[&group.to_le_bytes()[..], &number.to_le_bytes()].concat(),
    )
}

fn shared_log_disk(batches: &[&[Vec<u8>]]) -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    file(&*disk.folder(DIRECTORY), "IDENTITY", &identity_file(1));
    file(
        &*disk.folder(DIRECTORY),
        "0000000000000001.wal",
        &segment_of(6, batches),
    );
    disk
}

#[test]
fn shared_log_built_from_specification_is_read() {
    let vote = |text: &str| operation(2, text.as_bytes());
    let entries = two_entries(&entry(1, 3, 21), &entry(2, 3, 21));
    let mut host = Host::on(&shared_log_disk(&[
        &[
            log_op(7, 5, 0),
            vote("of 5"),
            entries.clone(),
            log_op(7, 6, 0),
            vote("removed"),
            entries,
        ],
        &[vote("overwritten")],
        &[log_op(8, 6, 1), vote("of 0")],
        &[
            log_op(7, 6, 1),
            log_op(7, 0, 0),
            operation(6, &9_u64.to_le_bytes()),
        ],
        &[log_op(8, 0, 4)],
    ]));
    assert_eq!(host.groups(), [0, 5, 6]);
    for (group, number, vote) in [
        (0, 0, Some("of 0")),
        (5, 0, Some("of 5")),
        (6, 1, None),
        (7, 4, None),
    ] {
        let recovered = host.restart(group);
        assert_eq!(
            recovered.store,
            StoreId(STORE ^ (number << 32 | u128::from(group)))
        );
        assert_eq!(
            recovered.outline.hard_state.as_deref(),
            vote.map(str::as_bytes)
        );
        assert_eq!(
            recovered.outline.watermark,
            Index(if group == 0 { 9 } else { 0 })
        );
        assert_eq!(
            host.entries(group).unwrap().len(),
            if group == 5 { 2 } else { 0 }
        );
    }
}

/// The writer never reuses a log number, but even then the index must not keep entries that the
/// summary lacks.
#[test]
fn log_removed_and_reselected_is_empty() {
    let entries = two_entries(&entry(1, 3, 21), &entry(2, 3, 21));
    let mut host = Host::on(&shared_log_disk(&[&[
        log_op(7, 5, 0),
        entries,
        log_op(8, 5, 1),
        log_op(7, 5, 0),
    ]]));
    assert_eq!(
        (host.restart(5).outline.last(), host.entries(5).unwrap()),
        (Index::ZERO, Vec::new())
    );
}

#[test]
fn invalid_log_operations_are_rejected() {
    for (wrong, words) in [
        (log_op(7, 0, 1), "no log of group 0 has the number 1"),
        (log_op(7, 5, 1 << 63), "no log of group 5 has the number"),
        (log_op(8, 5, u64::MAX), "no log of group 5 has the number"),
        (operation(7, &[0; 11]), "shorter than its kind requires"),
        (operation(8, &[0; 13]), "longer than its kind allows"),
        (operation(9, &[0; 12]), "written by a newer version"),
    ] {
        let refusal = Host::open_in(
            shared_log_disk(&[&[wrong]]).folder(DIRECTORY),
            small_config(),
        )
        .err()
        .unwrap();
        assert!(refusal.to_string().contains(words), "{refusal}");
    }
}

/// Encodes an entry whose record header has `value` at the offset `at`.
fn entry_with_header_byte(at: usize, value: u8) -> Vec<u8> {
    let mut payload = Vec::new();
    record::encode(&entry(1, 3, 21), &mut payload);
    payload[at] = value;
    operation(1, &payload)
}

/// If every member quarantined its log after a downgrade, the cluster would lose all data.
#[test]
fn log_of_newer_version_is_not_quarantined() {
    let unknown_operation = operation(9, &[0; 12]);
    let unknown_entry_kind = entry_with_header_byte(32, 0xff);
    let unknown_entry_flag = entry_with_header_byte(33, 1);
    for newer in [unknown_operation, unknown_entry_kind, unknown_entry_flag] {
        let disk = shared_log_disk(&[&[newer]]);
        let config = inline_config().confirmed(RecoveryMode::Quarantine);
        let refusal = open(&disk, config).expect_err("the log is refused");
        assert!(
            refusal.to_string().contains("written by a newer version"),
            "{refusal}"
        );
    }
}
