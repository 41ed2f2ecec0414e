//! The durability matrix: a log of a few segments, damaged at every byte. Whatever was acknowledged and is covered by a
//! later mark is there, or its loss is refused by name. Nothing is lost in silence. All of it twice: in new files, and in
//! files that still hold what an earlier use left there.
//!
//! `QUORATE_MATRIX=full` flips all eight bits of each byte instead of one.

use std::path::Path;

use consensus_api::{Batch, Op, StorageError};
use quorate_storage_file::simulated::SimulatedDisk;
use quorate_storage_file::{FileLog, FileLogOptions};

use crate::harness::*;

/// What became of a damaged log.
#[derive(Default, Debug)]
struct Tally {
    whole: u64,
    refused: u64,
    /// The last batch was cut, and the cut reported.
    cut: u64,
}

struct Subject {
    disk: SimulatedDisk,
    batches: Vec<Batch>,
    /// So many batches are covered by a later mark.
    covered: usize,
}

/// What the files of a log held before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Files {
    New,
    Used,
}

/// The index of the next entry.
fn next_index(batches: &[Batch]) -> u64 {
    batches.iter().flat_map(Batch::ops).filter(|op| matches!(op, Op::Put(_))).count() as u64 + 1
}

/// Writes until there are that many segments.
fn grow(disk: &SimulatedDisk, log: &mut FileLog, batches: &mut Vec<Batch>, count: usize, dice: &mut Prng) {
    let mut first = next_index(batches);
    while segments(disk).len() < count {
        let mut batch = put([first, first + 1].map(|index| entry(index, 1, 20 + dice.below(300) as usize)));
        if batches.len().is_multiple_of(5) {
            batch.push(hard_state(first));
        }
        first += 2;
        write_next(log, batches, batch);
    }
}

/// Writes a dozen batches to the last segment, and closes the log there. Only in a last segment does it take a later batch
/// to tell damage from a tear.
fn fill_last_and_close(disk: &SimulatedDisk, mut log: FileLog, batches: &mut Vec<Batch>) {
    let before = segments(disk);
    for _ in 0..12 {
        let batch = put([entry(next_index(batches), 1, 100)]);
        write_next(&mut log, batches, batch);
    }
    drop(log);
    assert_eq!(segments(disk), before, "they are in one segment, with the mark of the end");
}

impl Subject {
    /// Some segments, of which all but the last are full. `marked`: the log was closed in good order; otherwise the
    /// process was killed right after the last batch was acknowledged.
    fn new(files: Files, marked: bool) -> Self {
        let disk = SimulatedDisk::new(31);
        let segment_bytes = match (marked, files) {
            // The mark of a log that is closed takes up to a page, and would else go to a segment of its own.
            (true, _) => 20 << 10,
            // A page that is begun is blank behind the end: only in those behind it is something left.
            (false, Files::Used) => 12 << 10,
            (false, Files::New) => INLINE.segment_bytes,
        };
        let (mut log, _) = open(&disk, FileLogOptions { segment_bytes, ..INLINE }).unwrap();
        let (mut batches, mut dice) = (Vec::new(), Prng(3));
        if files == Files::Used {
            grow(&disk, &mut log, &mut batches, 8, &mut dice);
            let compact = compact(2 * batches.len() as u64, 1);
            write_next(&mut log, &mut batches, [compact].into_iter().collect());
        }
        grow(&disk, &mut log, &mut batches, 5, &mut dice);
        let segments = segments(&disk);
        let last = disk.bytes(&segments[segments.len() - 2]).unwrap();
        let has_leftovers =
            last.rchunks(last.len() / 4).next().is_some_and(|end| end.iter().any(|byte| *byte != 0));
        assert_eq!(has_leftovers, files == Files::Used);
        let mut covered = batches.len();
        if marked {
            fill_last_and_close(&disk, log, &mut batches);
            covered = batches.len();
        } else {
            disk.kill();
            covered -= 1;
        }
        Self { disk, batches, covered }
    }

    fn damage(&self, file: &Path, how: impl FnOnce(&mut Vec<u8>), tally: &mut Tally) {
        let copy = self.disk.fork(1);
        copy.damage(file, how);
        match open(&copy, INLINE) {
            Ok((log, recovered)) => {
                let found = check(&log, &recovered, &self.batches, self.covered).unwrap();
                if found == self.batches.len() {
                    tally.whole += 1;
                } else {
                    assert_ne!(recovered.notes, Vec::<String>::new(), "a cut is reported");
                    tally.cut += 1;
                }
            }
            Err(StorageError::Corrupt { file: named, problem, .. }) => {
                // A segment that has lost its whole header is missed by the one before it.
                assert!(named <= file, "{} instead of {}", named.display(), file.display());
                assert!(!problem.is_empty());
                tally.refused += 1;
            }
            Err(error) => panic!("{}: {error}", file.display()),
        }
    }
}

/// Damages the log in one way at every byte, and returns the results.
fn run(files: Files, marked: bool, step: usize, how: impl Fn(&mut Vec<u8>, usize)) -> Tally {
    let subject = Subject::new(files, marked);
    let mut tally = Tally::default();
    let spare = segments(&subject.disk).len() - 1;
    for path in &segments(&subject.disk)[..spare] {
        let len = subject.disk.bytes(path).unwrap().len();
        for at in (0..len).step_by(step) {
            subject.damage(path, |bytes| how(bytes, at), &mut tally);
        }
    }
    tally
}

fn flip_bits(files: Files) {
    let bits = if std::env::var("QUORATE_MATRIX").is_ok_and(|value| value == "full") { 0..8 } else { 0..1 };
    for bit in bits {
        let flip = |bytes: &mut Vec<u8>, at: usize| bytes[at] ^= 1 << ((at + bit) % 8);
        let marked = run(files, true, 1, flip);
        assert!(marked.cut == 0 && marked.refused > 8000 && marked.whole > 8000, "{marked:?}");
        let unmarked = run(files, false, 1, flip);
        assert!(unmarked.cut > 100 && unmarked.refused > 5000, "{unmarked:?}");
        println!("bit {bit}, {files:?}: closed {marked:?}, killed {unmarked:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn a_bit_flipped_at_any_byte() {
    flip_bits(Files::New);
}

#[test]
#[ignore = "takes long"]
fn a_bit_flipped_at_any_byte_of_files_used_before() {
    flip_bits(Files::Used);
}

#[test]
#[ignore = "takes long"]
fn a_file_cut_at_any_byte() {
    for files in [Files::New, Files::Used] {
        let marked = run(files, true, 1, Vec::truncate);
        assert!(marked.cut == 0 && marked.refused > 20_000, "{marked:?}");
        let unmarked = run(files, false, 1, Vec::truncate);
        assert!(unmarked.cut == 0 && unmarked.refused > 20_000, "{unmarked:?}");
        println!("{files:?}: closed {marked:?}, killed {unmarked:?}");
    }
}

#[test]
fn a_sector_or_a_page_of_zeros_at_any_place() {
    for files in [Files::New, Files::Used] {
        for (bytes_zeroed, killed_too) in [(512, true), (4096, false)] {
            let zero = |bytes: &mut Vec<u8>, at: usize| {
                let end = bytes.len().min(at + bytes_zeroed);
                bytes[at..end].fill(0);
            };
            // From every sector on, so that a page's length of zeros also hits parts of two pages.
            let marked = run(files, true, 512, zero);
            assert!(marked.cut == 0 && marked.refused > 5, "{marked:?}");
            println!("{bytes_zeroed} zeros, {files:?}: closed {marked:?}");
            // A page may hold the last batches together with all marks that follow them.
            if killed_too {
                println!("{bytes_zeroed} zeros, {files:?}: killed {:?}", run(files, false, 512, zero));
            }
        }
    }
}

/// Bytes after the end of a closed log are of an earlier use. After the end of a log that was not closed they may be the rest of a batch
/// that was never acknowledged. The report distinguishes the two only where the bytes do.
#[test]
fn what_may_have_been_cut_from_a_file_used_before_is_reported() {
    for (marked, said) in [(true, None), (false, Some("was not shut down cleanly; its log ends at entry"))] {
        let subject = Subject::new(Files::Used, marked);
        let (log, recovered) = open(&subject.disk, INLINE).unwrap();
        check(&log, &recovered, &subject.batches, subject.batches.len()).unwrap();
        let notes = recovered.notes;
        assert_eq!(notes.len(), usize::from(said.is_some()), "{notes:?}");
        assert!(said.is_none_or(|said| notes[0].contains(said)), "{notes:?}");
    }
    // A batch whose beginning is there is reported as torn.
    let subject = Subject::new(Files::Used, false);
    let segments = segments(&subject.disk);
    let last = &segments[segments.len() - 2];
    subject.disk.damage(last, |bytes| {
        let headers = (4096..bytes.len() - 48).step_by(8).filter(|at| bytes[*at..at + 4] == *b"QBAT");
        let first = bytes.get(12..16).unwrap().to_vec();
        let of_now = headers.into_iter().scan(first, |prev, at| {
            let follows = bytes[at + 40..at + 44] == prev[..];
            *prev = if follows { bytes[at + 4..at + 8].to_vec() } else { prev.clone() };
            Some(follows.then_some(at))
        });
        // The very last only fills up a sector.
        let last = of_now.flatten().filter(|at| bytes[at + 12] > 0).last().unwrap();
        bytes[last + 48 + 4] ^= 1;
    });
    let (_, recovered) = open(&subject.disk, INLINE).unwrap();
    assert!(recovered.notes[0].contains("was being written when the node stopped"), "{:?}", recovered.notes);
}
