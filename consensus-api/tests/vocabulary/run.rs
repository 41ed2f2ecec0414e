//! Tests of the compact encoding of consecutive entries (`record::run`): round trips, corruption
//! and malformed runs.

use bytes::Bytes;
use quorate_consensus_api::record::run::{self, Joint, Run};
use quorate_consensus_api::record::{HEADER_BYTES, RecordError};
use quorate_consensus_api::{
    Entry, EntryKind, Generation, Incarnation, Index, LogTime, NodeId, ProposalId,
};

/// Returns an entry with a body of `bytes` bytes that can share a run with the entries at
/// neighbouring indices.
fn entry(index: u64, bytes: usize) -> Entry {
    let proposal = ProposalId {
        node: NodeId(3),
        incarnation: Incarnation(9),
        sequence: index * 2,
    };
    let body = Bytes::from(vec![index as u8; bytes]);
    let mut entry = Entry::new(EntryKind::Commands, 1, proposal, LogTime(index * 100), body);
    (entry.index, entry.generation) = (Index(index), Generation::new(4, NodeId(3)));
    entry
}

fn encoded(entries: &[Entry], bytes_max: usize) -> (Vec<u8>, u16) {
    let mut out = Vec::new();
    let mut following = entries[1..].iter().peekable();
    let delta_count = run::encode(&entries[0], &mut following, bytes_max, &mut out);
    assert_eq!(
        following.count(),
        entries.len() - 1 - usize::from(delta_count),
        "entries that do not fit stay in the iterator"
    );
    (out, delta_count)
}

fn decoded(bytes: &[u8], delta_count: u16) -> Result<Vec<Entry>, RecordError> {
    Run::decode(bytes, delta_count)?
        .each(Bytes::copy_from_slice)
        .collect()
}

#[test]
fn run_round_trips_up_to_byte_limit() {
    let entries = [entry(5, 20), entry(6, 0), entry(7, 300), entry(8, 1)];
    let (bytes, delta_count) = encoded(&entries, usize::MAX);
    assert_eq!((bytes.len(), delta_count), (HEADER_BYTES + 3 * 12 + 321, 3));
    assert_eq!(decoded(&bytes, delta_count).as_deref(), Ok(&entries[..]));
    let (fewer, delta_count) = encoded(&entries, bytes.len() - 1);
    assert_eq!(decoded(&fewer, delta_count).as_deref(), Ok(&entries[..3]));
    // The first entry is always encoded, as an ordinary record.
    let (first, delta_count) = encoded(&entries, 0);
    assert_eq!((first.len(), delta_count), (entries[0].record_len(), 0));
    assert_eq!(decoded(&first, 0).as_deref(), Ok(&entries[..1]));
}

#[test]
fn bit_flip_in_run_never_changes_proposed_content() {
    let entries = [entry(5, 20), entry(6, 3)];
    let (bytes, delta_count) = encoded(&entries, usize::MAX);
    let fixed = |entry: &Entry| {
        (
            entry.checksum,
            entry.body.clone(),
            entry.proposal,
            entry.time,
        )
    };
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        // The transport or storage that holds the run covers generation and index.
        let is_covered = !(8..32).contains(&(bit / 8));
        assert_eq!(
            run::check(&damaged, delta_count).is_err(),
            is_covered,
            "bit {bit}"
        );
        if let Ok(read) = decoded(&damaged, delta_count) {
            assert!(!is_covered, "bit {bit} flipped without detection");
            assert!(read.iter().map(fixed).eq(entries.iter().map(fixed)));
        }
    }
}

#[test]
fn check_verifies_runs_even_of_unknown_kind() {
    let entries_upto = |count: u64| {
        (1..=count)
            .map(|index| entry(index, index as usize % 30))
            .collect::<Vec<_>>()
    };
    for entries in [
        entries_upto(1),
        entries_upto(63),
        entries_upto(64),
        entries_upto(200),
    ] {
        let (mut bytes, delta_count) = encoded(&entries, usize::MAX);
        let mut joint = Joint::default();
        entries.iter().for_each(|entry| joint.push(entry.checksum));
        assert_eq!(run::check(&bytes, delta_count), Ok(joint.get()));
        assert!(run::check(&bytes, delta_count + 1).is_err());
        assert!(run::check(&bytes[..bytes.len() - 1], delta_count).is_err());
        bytes.push(0);
        assert!(run::check(&bytes, delta_count).is_err());
    }
    let checksums: Vec<u8> = entries_upto(200)
        .iter()
        .flat_map(|entry| entry.checksum.to_le_bytes())
        .collect();
    let (bytes, delta_count) = encoded(&entries_upto(200), usize::MAX);
    assert_eq!(
        run::check(&bytes, delta_count),
        Ok(crc32c::crc32c(&checksums))
    );
    // An entry of an unknown kind does not decode, but its checksum can still be verified.
    let (mut newer, _) = encoded(&entries_upto(1), usize::MAX);
    newer[32] = 99;
    let checksum = crc32c::crc32c(&newer[32..]).to_le_bytes();
    newer[4..8].copy_from_slice(&checksum);
    assert!(decoded(&newer, 0).is_err());
    assert!(run::check(&newer, 0).is_ok());
}

#[test]
fn decode_malformed_run_reports_reason() {
    let (bytes, _) = encoded(&[entry(1, 20), entry(2, 20), entry(3, 20)], usize::MAX);
    let refused = |bytes: &[u8], delta_count| decoded(bytes, delta_count).unwrap_err().to_string();
    let shorter = "entries that follow each other are cut short";
    let longer = "entries that follow each other have bytes left over behind them";
    assert_eq!(refused(&bytes[..bytes.len() - 1], 2), shorter);
    assert_eq!(refused(&bytes[..100], 2), shorter);
    assert_eq!(refused(&bytes, 1), longer);
    assert_eq!(refused(&bytes, 0), longer);
    let changed = |at: usize, to: &[u8]| {
        let mut bytes = bytes.clone();
        bytes[at..at + to.len()].copy_from_slice(to);
        refused(&bytes, 2)
    };
    assert_eq!(
        changed(32, &[EntryKind::Membership as u8]),
        "entries that follow each other hold a membership, which is never part of a run"
    );
    assert_eq!(
        changed(24, &(u64::MAX - 2).to_le_bytes()),
        "entries that follow each other go beyond the last index there is"
    );
}
