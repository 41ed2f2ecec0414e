//! Tests that bbolt files round-trip, and that damaged files are rejected.

use std::io::{self, Cursor};

use bytes::{Buf, Bytes};
use quorate_consensus_api::{NodeId, Prng};

use super::*;

const PAGE: usize = 4096;
/// Offset in a branch page of the first element's child page ID.
const FIRST_CHILD_AT: usize = HEADER_BYTES + 8;
/// Offset in a leaf page of the first element's value length.
const FIRST_VALUE_LENGTH_AT: usize = HEADER_BYTES + 12;

type Entries = Vec<(Bytes, Bytes)>;

/// Returns random entries. Long keys produce deep trees, and long values produce overflow pages.
fn entries(rng: &mut Prng, count: u64, key_bytes_max: u64) -> Entries {
    let entry = |number: u64| {
        let mut key = number.to_be_bytes().to_vec();
        key.resize(8 + rng.below(key_bytes_max) as usize, b'k');
        let value_bytes_max = if rng.below(20) == 0 { 20_000 } else { 100 };
        (
            key.into(),
            vec![number as u8; rng.below(value_bytes_max) as usize].into(),
        )
    };
    (0..count).map(entry).collect()
}

fn written(entries: &Entries, chunk_bytes: usize) -> Vec<u8> {
    let mut writer = Writer::new(|| {
        vec![
            Bucket::new("full", entries.clone().into_iter()),
            Bucket::new("empty", std::iter::empty()),
        ]
    });
    let mut file = Vec::new();
    while (file.len() as u64) < writer.file_bytes() {
        let chunk = writer.chunk(chunk_bytes);
        assert!(
            (1..chunk_bytes + 100_000).contains(&chunk.len()),
            "{}",
            chunk.len()
        );
        file.extend(chunk);
    }
    assert_eq!(
        (file.len() as u64, writer.chunk(1).len()),
        (writer.file_bytes(), 0)
    );
    file
}

fn read(file: &[u8]) -> io::Result<Entries> {
    let mut reader = Reader::open(Cursor::new(file), file.len() as u64)?;
    let mut found = Vec::new();
    for name in ["empty", "full", "missing"] {
        reader.read(name, |key, value| {
            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            Ok(())
        })?;
    }
    Ok(found)
}

/// Returns the offset, the kind and the number of elements of each page.
fn pages(file: &[u8]) -> Vec<(usize, u16, u16)> {
    let mut pages = Vec::new();
    let mut at = 0;
    while at < file.len() {
        let mut header = &file[at + 8..];
        pages.push((at, header.get_u16_le(), header.get_u16_le()));
        at += (1 + header.get_u32_le() as usize) * PAGE;
    }
    pages
}

/// Returns the number of branch levels from the file's last branch page down to its first leaf.
fn branch_levels(file: &[u8]) -> usize {
    let is_branch = |at: &usize| (&file[at + 8..]).get_u16_le() == BRANCH;
    let root = pages(file).into_iter().map(|(at, ..)| at).rfind(is_branch);
    let child = |at: &usize| {
        Some((&file[at + FIRST_CHILD_AT..]).get_u64_le() as usize * PAGE).filter(is_branch)
    };
    std::iter::successors(root, child).count()
}

#[test]
fn file_with_random_entries_round_trips() {
    let mut levels_max = 0;
    for seed in 0..60 {
        let rng = &mut Prng::of(seed, NodeId(1));
        let count = if seed < 10 { seed } else { rng.below(600) };
        let entries = entries(rng, count, [1, 300, 3000][seed as usize % 3]);
        let file = written(&entries, 1 + rng.below(50_000) as usize);
        assert!(read(&file).unwrap() == entries, "seed {seed}");
        assert!(
            pages(&file)
                .iter()
                .all(|(_, kind, count)| *kind != BRANCH || *count >= 2),
            "seed {seed}"
        );
        levels_max = levels_max.max(branch_levels(&file));
    }
    assert!(levels_max >= 4, "{levels_max}");
}

#[test]
fn read_flipped_bytes_yields_at_most_file_size() {
    let rng = &mut Prng::of(1, NodeId(1));
    let mut file = written(&entries(rng, 40, 1500), PAGE);
    let pages = pages(&file);
    let mut refused = 0;
    for _ in 0..4000 {
        // The start of a page holds the IDs, offsets and lengths that the reader follows.
        let at = pages[rng.below(pages.len() as u64) as usize].0 + rng.below(80) as usize;
        let flipped = if rng.below(2) == 0 {
            1 << rng.below(8)
        } else {
            rng.roll() as u8
        };
        file[at] ^= flipped;
        match read(&file) {
            Ok(found) => {
                assert!(found.iter().map(|(_, value)| value.len()).sum::<usize>() < file.len());
            }
            Err(error) => {
                assert_eq!(
                    error.kind(),
                    io::ErrorKind::InvalidData,
                    "byte {at}: {error}"
                );
                refused += 1;
            }
        }
        file[at] ^= flipped;
    }
    assert!(refused > 1000, "{refused}");
}

#[test]
fn read_truncated_file_fails() {
    let file = written(&entries(&mut Prng::of(2, NodeId(1)), 40, 1500), PAGE);
    for length in (0..100).chain((0..file.len()).step_by(256)) {
        assert_eq!(
            read(&file[..length]).unwrap_err().kind(),
            io::ErrorKind::InvalidData,
            "{length}"
        );
    }
}

#[test]
fn read_cyclic_branch_fails() {
    let mut file = written(&entries(&mut Prng::of(3, NodeId(1)), 200, 1), PAGE);
    let (at, ..) = pages(&file)
        .into_iter()
        .find(|(_, kind, _)| *kind == BRANCH)
        .unwrap();
    file[at + FIRST_CHILD_AT..][..8].copy_from_slice(&((at / PAGE) as u64).to_le_bytes());
    assert!(
        read(&file)
            .unwrap_err()
            .to_string()
            .contains("is used twice")
    );
}

#[test]
fn read_overlapping_entries_fails() {
    let entry = |key: &'static str, bytes| (Bytes::from(key), Bytes::from(vec![7; bytes]));
    let mut file = written(&vec![entry("a", 0), entry("b", 3000)], PAGE);
    let (at, ..) = pages(&file)
        .into_iter()
        .find(|(_, kind, count)| (*kind, *count) == (LEAF, 2))
        .unwrap();
    file[at + FIRST_VALUE_LENGTH_AT..][..4].copy_from_slice(&3000_u32.to_le_bytes());
    assert!(read(&file).is_err());
}
