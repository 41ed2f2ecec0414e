//! The durability matrix: damages a log of a few segments at every byte. A batch is *confirmed* if
//! a later batch, or the end marker of a clean shutdown, proves that it was durable. Recovery must
//! either return every confirmed batch, or reject the log and name a file. Only an unconfirmed last
//! batch may be truncated, with a warning. Every case runs on new files and on recycled files with
//! stale data.
//!
//! `QUORATE_MATRIX=full` flips each of the eight bits of every byte instead of one bit.

use std::path::Path;

use quorate_consensus_api::{Batch, Op, StorageError};
use quorate_storage_file::FileLog;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::harness::*;

/// Counts of the outcomes of opening damaged logs.
#[derive(Default, Debug)]
struct Tally {
    intact: u64,
    refused: u64,
    /// Number of logs whose last batch was truncated with a warning.
    truncated: u64,
}

/// An intact log to damage, and the batches written to it.
struct IntactLog {
    disk: SimulatedDisk,
    batches: Vec<Batch>,
    /// Number of batches that a later batch or end marker confirms as durable.
    confirmed: usize,
}

/// Origin of the segment files: newly created, or recycled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Files {
    New,
    Recycled,
}

/// Returns the index of the next entry after `batches`.
fn next_index(batches: &[Batch]) -> u64 {
    batches
        .iter()
        .flat_map(Batch::ops)
        .filter(|op| matches!(op, Op::Put(_)))
        .count() as u64
        + 1
}

/// Writes random batches until the log has `count` segments.
fn write_until_segments(
    disk: &SimulatedDisk,
    log: &mut FileLog,
    batches: &mut Vec<Batch>,
    count: usize,
    prng: &mut Prng,
) {
    let mut first = next_index(batches);
    while segments(disk).len() < count {
        let mut batch =
            put([first, first + 1].map(|index| entry(index, 1, 20 + prng.below(300) as usize)));
        if batches.len().is_multiple_of(5) {
            batch.push(hard_state(first));
        }
        first += 2;
        write_next(log, batches, batch);
    }
}

/// Writes 12 batches to the last segment and closes the log. Only in the last segment does recovery
/// need a later batch to distinguish damage from a torn write.
fn fill_last_and_close(disk: &SimulatedDisk, mut log: FileLog, batches: &mut Vec<Batch>) {
    let before = segments(disk);
    for _ in 0..12 {
        let batch = put([entry(next_index(batches), 1, 100)]);
        write_next(&mut log, batches, batch);
    }
    drop(log);
    assert_eq!(
        segments(disk),
        before,
        "the batches and the end marker must fit into one segment"
    );
}

impl IntactLog {
    /// Writes several segments, all full but the last. If `is_closed` is set, the log is closed
    /// cleanly. Otherwise the process is killed right after the last batch is acknowledged.
    fn new(files: Files, is_closed: bool) -> Self {
        let disk = SimulatedDisk::new(31);
        let segment_bytes = match (is_closed, files) {
            // The end marker of a closed log takes up to a page, and must fit into the same
            // segment.
            (true, _) => 20 << 10,
            // The rest of the last written page is zeroed, so stale data remains only in later
            // pages.
            (false, Files::Recycled) => 12 << 10,
            (false, Files::New) => inline_config().segment_bytes,
        };
        let (mut log, _) = open(&disk, inline_config().segment_bytes(segment_bytes)).unwrap();
        let mut batches = Vec::new();
        let mut prng = Prng(3);
        if files == Files::Recycled {
            write_until_segments(&disk, &mut log, &mut batches, 8, &mut prng);
            let compact = compact(2 * batches.len() as u64, 1);
            write_next(&mut log, &mut batches, [compact].into_iter().collect());
        }
        write_until_segments(&disk, &mut log, &mut batches, 5, &mut prng);
        let segments = segments(&disk);
        let last = disk.bytes(&segments[segments.len() - 2]).unwrap();
        // The last quarter of the last written segment is unused: zeros in a new file, stale data
        // in a recycled file.
        let has_stale_data = last
            .rchunks(last.len() / 4)
            .next()
            .is_some_and(|end| end.iter().any(|byte| *byte != 0));
        assert_eq!(has_stale_data, files == Files::Recycled);
        let mut confirmed = batches.len();
        if is_closed {
            fill_last_and_close(&disk, log, &mut batches);
            confirmed = batches.len();
        } else {
            disk.kill();
            confirmed -= 1;
        }
        Self {
            disk,
            batches,
            confirmed,
        }
    }

    /// Opens a fork of the log with `file` damaged by `how`, checks the outcome, and counts it in
    /// `tally`.
    fn damage(&self, file: &Path, how: impl FnOnce(&mut Vec<u8>), tally: &mut Tally) {
        let copy = self.disk.fork(1);
        copy.damage(file, how);
        match open(&copy, inline_config()) {
            Ok((log, recovered)) => {
                let found = check(&log, &recovered, &self.batches, self.confirmed).unwrap();
                if found == self.batches.len() {
                    tally.intact += 1;
                } else {
                    assert_ne!(
                        recovered.warnings,
                        Vec::<String>::new(),
                        "a truncation must be reported"
                    );
                    tally.truncated += 1;
                }
            }
            Err(StorageError::Corrupt {
                file: reported_file,
                problem,
                ..
            }) => {
                // The loss of a whole segment header is reported for the previous segment.
                assert!(
                    reported_file <= file,
                    "{} instead of {}",
                    reported_file.display(),
                    file.display()
                );
                assert_ne!(problem, "");
                tally.refused += 1;
            }
            Err(error) => panic!("{}: {error}", file.display()),
        }
    }
}

/// Applies the damage `how` at every `step`-th byte of each segment, and counts the outcomes.
fn damage_everywhere(
    files: Files,
    is_closed: bool,
    step: usize,
    how: impl Fn(&mut Vec<u8>, usize),
) -> Tally {
    let intact_log = IntactLog::new(files, is_closed);
    let mut tally = Tally::default();
    // Skip the last file, which is preallocated and holds no data.
    let spare = segments(&intact_log.disk).len() - 1;
    for path in &segments(&intact_log.disk)[..spare] {
        let len = intact_log.disk.bytes(path).unwrap().len();
        for at in (0..len).step_by(step) {
            intact_log.damage(path, |bytes| how(bytes, at), &mut tally);
        }
    }
    tally
}

fn flip_bits(files: Files) {
    let bits = if std::env::var("QUORATE_MATRIX").is_ok_and(|value| value == "full") {
        0..8
    } else {
        0..1
    };
    for bit in bits {
        let flip = |bytes: &mut Vec<u8>, at: usize| bytes[at] ^= 1 << ((at + bit) % 8);
        let closed = damage_everywhere(files, true, 1, flip);
        assert!(
            closed.truncated == 0 && closed.refused > 8000 && closed.intact > 8000,
            "{closed:?}"
        );
        let killed = damage_everywhere(files, false, 1, flip);
        assert!(
            killed.truncated > 100 && killed.refused > 5000,
            "{killed:?}"
        );
        println!("bit {bit}, {files:?}: closed {closed:?}, killed {killed:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn bit_flip_in_new_files_loses_nothing_silently() {
    flip_bits(Files::New);
}

#[test]
#[ignore = "takes long"]
fn bit_flip_in_recycled_files_loses_nothing_silently() {
    flip_bits(Files::Recycled);
}

#[test]
#[ignore = "takes long"]
fn truncated_segment_loses_nothing_silently() {
    for files in [Files::New, Files::Recycled] {
        let closed = damage_everywhere(files, true, 1, Vec::truncate);
        assert!(
            closed.truncated == 0 && closed.refused > 20_000,
            "{closed:?}"
        );
        let killed = damage_everywhere(files, false, 1, Vec::truncate);
        assert!(
            killed.truncated == 0 && killed.refused > 20_000,
            "{killed:?}"
        );
        println!("{files:?}: closed {closed:?}, killed {killed:?}");
    }
}

#[test]
fn zeroed_sector_or_page_loses_nothing_silently() {
    for files in [Files::New, Files::Recycled] {
        for (bytes_zeroed, killed_too) in [(512, true), (4096, false)] {
            let zero = |bytes: &mut Vec<u8>, at: usize| {
                let end = bytes.len().min(at + bytes_zeroed);
                bytes[at..end].fill(0);
            };
            // Start at every sector, so that 4096 zeros also span two pages.
            let closed = damage_everywhere(files, true, 512, zero);
            assert!(closed.truncated == 0 && closed.refused > 5, "{closed:?}");
            println!("{bytes_zeroed} zeros, {files:?}: closed {closed:?}");
            // Skip page-sized damage after a kill: one page may hold the last batches and all
            // markers that confirm them.
            if killed_too {
                println!(
                    "{bytes_zeroed} zeros, {files:?}: killed {:?}",
                    damage_everywhere(files, false, 512, zero)
                );
            }
        }
    }
}

/// Bytes after the end of a closed log are stale data. After the end of a log that was not closed,
/// they may be a torn batch. The warning names a torn batch only if a batch header shows that.
#[test]
fn possible_torn_tail_in_recycled_file_is_reported() {
    for (is_closed, message) in [
        (true, None),
        (
            false,
            Some("was not shut down cleanly; its log ends at entry"),
        ),
    ] {
        let intact_log = IntactLog::new(Files::Recycled, is_closed);
        let (log, recovered) = open(&intact_log.disk, inline_config()).unwrap();
        check(
            &log,
            &recovered,
            &intact_log.batches,
            intact_log.batches.len(),
        )
        .unwrap();
        let warnings = recovered.warnings;
        assert_eq!(
            warnings.len(),
            usize::from(message.is_some()),
            "{warnings:?}"
        );
        assert!(
            message.is_none_or(|message| warnings[0].contains(message)),
            "{warnings:?}"
        );
    }
    // A batch with an intact header is reported as torn.
    let intact_log = IntactLog::new(Files::Recycled, false);
    let segments = segments(&intact_log.disk);
    let last = &segments[segments.len() - 2];
    intact_log.disk.damage(last, |bytes| {
        let headers = (segment_header::BYTES..bytes.len() - batch_header::BYTES)
            .step_by(8)
            .filter(|at| bytes[*at..at + 4] == *b"QBAT");
        // Follow the chain of checksums from the segment header, which skips stale batches.
        let first = bytes[segment_header::CHECKSUM_AT..][..4].to_vec();
        let current_batches = headers.into_iter().scan(first, |prev, at| {
            let follows = bytes[at + batch_header::PREVIOUS_CHECKSUM_AT..][..4] == prev[..];
            *prev = if follows {
                bytes[at + batch_header::CHECKSUM_AT..][..4].to_vec()
            } else {
                prev.clone()
            };
            Some(follows.then_some(at))
        });
        // Skip the very last batch, which only pads a sector.
        let last = current_batches
            .flatten()
            .filter(|at| bytes[at + batch_header::OP_COUNT_AT] > 0)
            .last()
            .unwrap();
        // Damage the length field of the batch's first operation.
        bytes[last + batch_header::BYTES + 4] ^= 1;
    });
    let (_, recovered) = open(&intact_log.disk, inline_config()).unwrap();
    assert!(
        recovered.warnings[0].contains("the last write before the node stopped"),
        "{:?}",
        recovered.warnings
    );
}
