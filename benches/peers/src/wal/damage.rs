//! Checks whether a log silently loses or alters acknowledged entries when its files are damaged
//! while it is closed.
//!
//! A trial flips a bit, zeroes a sector or truncates the file, between the first and the last entry
//! of a segment. A correct log either refuses to open or returns all entries unchanged.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{Log, Open, okaywal, ours, payload, raft_engine};
use crate::Failure;

/// Number of acknowledged entries, each synced separately. They fill three segments in the logs
/// that are opened with small segments.
const ENTRIES: u64 = 96;
const SECTOR: u64 = 512;

/// A kind of damage to a file.
#[derive(Clone, Copy)]
enum Damage {
    BitFlip,
    ZeroedSector,
    Truncation,
}

impl Damage {
    const ALL: [(Self, &'static str); 3] = [
        (Self::BitFlip, "a bit flipped"),
        (Self::ZeroedSector, "a sector zeroed"),
        (Self::Truncation, "the file truncated"),
    ];

    fn inject(self, path: &Path, offset: u64) -> Result<(), Failure> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        match self {
            Self::BitFlip => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, offset)?;
                file.write_all_at(&[byte[0] ^ (1 << (offset % 8))], offset)?;
            }
            Self::ZeroedSector => {
                let begin = offset / SECTOR * SECTOR;
                let end = (begin + SECTOR).min(file.metadata()?.len());
                file.write_all_at(&vec![0; (end - begin) as usize], begin)?;
            }
            Self::Truncation => file.set_len(offset)?,
        }
        Ok(())
    }
}

/// The number of trials with each outcome.
#[derive(Default)]
struct Tally {
    trials: u64,
    intact: u64,
    refused: u64,
    lost: u64,
    lost_entries: u64,
    altered: u64,
}

impl Tally {
    fn count(&mut self, found: Result<Vec<Bytes>, Failure>) {
        self.trials += 1;
        let Ok(found) = found else {
            self.refused += 1;
            return;
        };
        let missing = ENTRIES.saturating_sub(found.len() as u64);
        self.lost += u64::from(missing > 0);
        self.lost_entries += missing;
        let altered = (0..ENTRIES)
            .zip(&found)
            .any(|(index, found)| payload(index) != *found);
        self.altered += u64::from(altered || found.len() as u64 > ENTRIES);
        self.intact += u64::from(missing == 0 && !altered);
    }
}

/// Opens a log, and returns its payloads. A panic counts as a refusal to open.
fn try_open<L: Log>(open: Open<L>, dir: &Path) -> Result<Vec<Bytes>, Failure> {
    let try_open = catch_unwind(AssertUnwindSafe(|| -> Result<Vec<Bytes>, Failure> {
        let (log, found) = open(dir)?;
        log.close()?;
        Ok(found)
    }));
    try_open.unwrap_or_else(|_| Err("the log panicked".into()))
}

fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    fs::create_dir_all(to)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        let to = to.join(file.file_name());
        if file.file_type()?.is_dir() {
            copy(&file.path(), &to)?;
        } else {
            fs::copy(file.path(), to)?;
        }
    }
    Ok(())
}

/// The byte range of a file from the start of its first entry to the end of its last entry.
struct Extent {
    name: PathBuf,
    begin: u64,
    end: u64,
}

/// Returns the extent of each file in `dir` that contains payloads.
fn extents(dir: &Path) -> Result<Vec<Extent>, Failure> {
    let mut found = Vec::new();
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        let bytes = if path.is_file() {
            fs::read(&path)?
        } else {
            Vec::new()
        };
        let find = |index| {
            let wanted = payload(index);
            bytes
                .windows(wanted.len())
                .position(|found| found == wanted)
                .map(|at| (at, at + wanted.len()))
        };
        let ranges: Vec<_> = (0..ENTRIES).filter_map(find).collect();
        let begin = ranges.iter().map(|it| it.0).min();
        let end = ranges.iter().map(|it| it.1).max();
        if let (Some(begin), Some(end), Some(name)) = (begin, end, path.file_name()) {
            found.push(Extent {
                name: name.into(),
                begin: begin as u64,
                end: end as u64,
            });
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    if found.is_empty() {
        Err("no file holds the entries".into())
    } else {
        Ok(found)
    }
}

/// Runs all trials on one log. Returns a tally for each kind of damage, and the number of files
/// that held entries.
fn tallies<L: Log>(open: Open<L>, step: u64) -> Result<([Tally; 3], usize), Failure> {
    let root = tempfile::tempdir()?;
    let original = root.path().join("sound");
    fs::create_dir(&original)?;
    let (mut log, _) = open(&original)?;
    for index in 0..ENTRIES {
        let batch = log.batch(&[L::body(payload(index))?])?;
        log.append(batch)?;
    }
    log.close()?;
    let extents = extents(&original)?;
    let mut tallies = <[Tally; 3]>::default();
    for ((damage, _), tally) in Damage::ALL.iter().zip(&mut tallies) {
        let step = if matches!(damage, Damage::ZeroedSector) {
            SECTOR
        } else {
            step
        };
        for Extent { name, begin, end } in &extents {
            for offset in (*begin..*end).step_by(usize::try_from(step)?) {
                let dir = root.path().join("trial");
                copy(&original, &dir)?;
                damage.inject(&dir.join(name), offset)?;
                tally.count(try_open(open, &dir));
                fs::remove_dir_all(&dir)?;
            }
        }
    }
    Ok((tallies, extents.len()))
}

type Contestant = (
    &'static str,
    fn(u64) -> Result<([Tally; 3], usize), Failure>,
);
const CONTESTANTS: [Contestant; 4] = [
    ("raft-engine 0.4.2, as by default", |step| {
        tallies(raft_engine::open_small, step)
    }),
    ("raft-engine 0.4.2, absolute consistency", |step| {
        tallies(raft_engine::open_strict, step)
    }),
    ("okaywal 0.3.1", |step| tallies(okaywal::open, step)),
    ("quorate storage-file", |step| {
        tallies(ours::open_small, step)
    }),
];

/// Prints the outcomes for each log. The trials flip a bit and truncate at every `step`-th byte,
/// and zero every sector.
pub fn table(step: u64) -> Result<(), Failure> {
    std::panic::set_hook(Box::new(|_| {}));
    println!(
        "\nA closed log of {ENTRIES} acknowledged entries, damaged at one place between the first entry and the last of \
         each of its files (each sector; each {step}th byte), and opened again\n"
    );
    println!(
        "| log | files | damage | trials | all there | refused | entries silently lost: trials (entries) | altered |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for (name, tallies) in CONTESTANTS {
        let (tallies, files) = tallies(step.max(1)).map_err(|error| format!("{name}: {error}"))?;
        for ((_, damage), tally) in Damage::ALL.iter().zip(tallies) {
            let Tally {
                trials,
                intact,
                refused,
                lost,
                lost_entries,
                altered,
            } = tally;
            println!(
                "| {name} | {files} | {damage} | {trials} | {intact} | {refused} | {lost} ({lost_entries}) | {altered} |"
            );
        }
    }
    Ok(())
}
