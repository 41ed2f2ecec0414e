//! Tests the encoding of operations, above all of runs of entries that share one operation.

use bytes::Bytes;
use quorate_consensus_api::record::{self, run};
use quorate_consensus_api::{
    Entry, EntryKind, Generation, Incarnation, Index, LogTime, Membership, NodeId, Op, ProposalId,
};

use crate::format::operation::{self, DecodedOp, EXTENT_BYTES_MAX, Seed};

const SEED: Seed = Seed(7);

/// Returns an entry that can share an operation with its neighbours.
fn entry(index: u64, bytes: usize) -> Entry {
    let proposal = ProposalId {
        node: NodeId(3),
        incarnation: Incarnation(9),
        sequence: index.wrapping_mul(2),
    };
    let body = Bytes::from(vec![index as u8; bytes]);
    let mut entry = Entry::new(
        EntryKind::Commands,
        index as u32 % 5,
        proposal,
        LogTime(index.wrapping_mul(100)),
        body,
    );
    (entry.index, entry.generation) = (Index(index), Generation::new(4, NodeId(3)));
    entry
}

/// Encodes `entries`, asserts that they decode unchanged, and returns the number of operations.
fn operations(entries: &[Entry]) -> usize {
    let ops: Vec<Op> = entries.iter().cloned().map(Op::Put).collect();
    let mut bytes = Vec::new();
    let mut count = 0;
    let mut rest = &ops[..];
    while let Some((first, following)) = rest.split_first() {
        let at = bytes.len();
        let extra_entries = operation::encode(first, following, SEED, &mut bytes);
        assert!(extra_entries == 0 || (bytes.len() - at) as u64 <= EXTENT_BYTES_MAX);
        rest = &following[extra_entries..];
        count += 1;
    }
    let mut found = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let (DecodedOp::Put(entries), taken) = operation::decode(&bytes[at..], SEED).unwrap()
        else {
            panic!()
        };
        let summary = (
            entries.first().index,
            entries.last(),
            entries.record_bytes(),
        );
        let read: Vec<Entry> = entries
            .each(Bytes::copy_from_slice)
            .map(Result::unwrap)
            .collect();
        let record_bytes = read.iter().map(Entry::record_len).sum();
        assert_eq!(
            summary,
            (read[0].index, read[read.len() - 1].index, record_bytes)
        );
        found.extend(read);
        at += taken;
    }
    assert!(found == entries, "the decoded entries differ");
    count
}

#[test]
fn consecutive_entries_share_operation_up_to_extent_size() {
    let operation_count = |count: u64, bytes: usize| {
        operations(&(1..=count).map(|at| entry(at, bytes)).collect::<Vec<_>>())
    };
    assert_eq!(
        (
            operation_count(1, 0),
            operation_count(2, 0),
            operation_count(300, 7),
            operation_count(50, 256)
        ),
        (1, 1, 1, 1)
    );
    assert_eq!(
        (
            operation_count(256, 260),
            operation_count(3, 9000),
            operation_count(2, 70_000)
        ),
        (5, 3, 2)
    );
}

#[test]
fn entry_outside_run_limits_gets_own_operation() {
    let differs = |change: fn(&mut Entry)| {
        let mut entries = [entry(1, 20), entry(2, 20), entry(3, 20)];
        change(&mut entries[1]);
        let Entry {
            kind,
            count,
            proposal,
            time,
            body,
            ..
        } = entries[1].clone();
        entries[1].checksum = Entry::new(kind, count, proposal, time, body).checksum;
        operations(&entries)
    };
    assert_eq!(differs(|_| ()), 1);
    assert_eq!(differs(|entry| entry.count = 70_000), 2);
    assert_eq!(differs(|entry| entry.generation.round = 5), 3);
    assert_eq!(differs(|entry| entry.kind = EntryKind::Sessions), 3);
    assert_eq!(differs(|entry| entry.proposal.node = NodeId(1)), 3);
    assert_eq!(
        differs(|entry| entry.proposal.incarnation = Incarnation(1)),
        3
    );
    assert_eq!(differs(|entry| entry.proposal.sequence = 1), 2);
    assert_eq!(differs(|entry| entry.proposal.sequence = 70_000), 3);
    assert_eq!(differs(|entry| entry.time = LogTime(1)), 2);
    assert_eq!(differs(|entry| entry.time = LogTime(99_999)), 3);
    let hole = [entry(1, 20), entry(3, 20)];
    let repeated = [entry(2, 20), entry(2, 20)];
    let last = [
        entry(u64::MAX - 2, 20),
        entry(u64::MAX - 1, 20),
        entry(u64::MAX - 1, 20),
    ];
    assert_eq!(
        (operations(&hole), operations(&repeated), operations(&last)),
        (2, 2, 2)
    );
}

/// See "Entries" in `transport-tcp/FORMAT.md`.
#[test]
fn entry_encoding_matches_wire_format() {
    let entries = [entry(1, 300), entry(2, 0), entry(3, 20)];
    let mut on_wire = Vec::new();
    let mut on_disk = Vec::new();
    let extra_entries = run::encode(
        &entries[0],
        &mut entries[1..].iter().peekable(),
        usize::MAX,
        &mut on_wire,
    );
    let ops = entries.map(Op::Put);
    assert_eq!(
        operation::encode(&ops[0], &ops[1..], SEED, &mut on_disk),
        usize::from(extra_entries)
    );
    assert_eq!(
        &on_disk[operation::HEADER_BYTES..][..on_wire.len()],
        on_wire
    );
}

/// A sector that was not written still holds old data, possibly an entry with a valid checksum of
/// its own.
#[test]
fn stale_entry_in_run_fails_joint_checksum() {
    for bytes in [20, 300] {
        let encoded = |content: u8| {
            let second = Entry {
                body: vec![content; bytes].into(),
                ..entry(2, bytes)
            };
            let second = Entry {
                checksum: record::checksum(&second),
                ..second
            };
            let ops = [entry(1, bytes), second].map(Op::Put);
            let mut out = Vec::new();
            assert_eq!(operation::encode(&ops[0], &ops[1..], SEED, &mut out), 1);
            out
        };
        let mut written = encoded(7);
        let earlier = encoded(8);
        let second_at = operation::HEADER_BYTES + record::HEADER_BYTES + bytes;
        written[second_at..].copy_from_slice(&earlier[second_at..]);
        let error = operation::decode(&written, SEED).unwrap_err().to_string();
        assert!(
            error.starts_with("entries 1 to 2 have checksum "),
            "{error}"
        );
        assert_eq!(operation::verified_len(&written, SEED), None);
    }
}

#[test]
fn membership_entry_gets_own_operation() {
    let membership = |index: u64| {
        let body = Membership::of_voters([NodeId(index)]).unwrap().encode();
        let mut entry = Entry::new(
            EntryKind::Membership,
            0,
            ProposalId::default(),
            LogTime(1),
            body,
        );
        entry.index = Index(index);
        entry
    };
    assert_eq!(operations(&[membership(1), membership(2)]), 2);
}

/// The search in a damaged batch tries every offset, also in bytes that a client has chosen. The
/// search must not hash as many bytes as a forged header claims.
#[test]
fn decode_indices_verifies_only_headers() {
    let mut bytes = Vec::new();
    operation::encode(
        &Op::HardState(Bytes::from_static(b"a vote")),
        &[],
        SEED,
        &mut bytes,
    );
    assert!(operation::decode(&bytes, SEED).is_ok());
    assert_eq!(operation::decode_indices(&bytes, SEED), None);
    let ops = [entry(1, 20), entry(2, 20)].map(Op::Put);
    let mut bytes = Vec::new();
    operation::encode(&ops[0], &ops[1..], SEED, &mut bytes);
    // The entries are identified even if their bodies are damaged.
    bytes[16 + 72 + 3] ^= 1;
    let error = operation::decode(&bytes, SEED).unwrap_err().to_string();
    assert!(
        error.starts_with("entries 1 to 2 have checksum "),
        "{error}"
    );
    assert_eq!(
        operation::decode_indices(&bytes, SEED),
        Some(operation::EntryIndices {
            generation: entry(1, 20).generation,
            first: Index(1),
            last: Index(2),
            op_bytes: bytes.len()
        })
    );
}
