//! The program `quorate-log`, which is also a command of the operators' program `quorate`: examines the log of a stopped node.
//!
//! It changes nothing and needs no write permission, so it also works on a disk that was remounted read-only.

mod report;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use consensus_api::{Entry, GroupId, StartError, StorageError};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::inspect::{Inspection, NO_GROUP, Part, Verdict, entries_in};

/// What to do with a log.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Checks whether a node would start from the log in this folder, and shows what it would report.
    Verify {
        /// The folder of the log.
        folder: PathBuf,
        /// The folder is a copy that was made for this examination: it is not refused for being one.
        #[arg(long)]
        copy: bool,
        /// One JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Shows the parts of the log, and where and why it ends if it is damaged.
    Inspect {
        /// The folder of the log.
        folder: PathBuf,
        /// Each batch, too.
        #[arg(long)]
        batches: bool,
        /// Each batch and each record in it, too.
        #[arg(long)]
        records: bool,
        /// In the folder of a host: the group whose batches are shown.
        #[arg(long, default_value_t = 0)]
        group: u32,
        /// One JSON object a line instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Writes the live entries, one JSON object a line, their bodies in hexadecimal digits.
    Export {
        /// The folder of the log.
        folder: PathBuf,
        /// In the folder of a host: the group whose entries are written.
        #[arg(long, default_value_t = 0)]
        group: u32,
    },
}

impl Command {
    /// Does it, prints the result, and returns the exit code: 0 if the log is sound, 1 if it is refused, 2 if it cannot be examined. Long
    /// work shows a progress bar, unless the output itself goes to the terminal. `program` is the prefix of errors.
    pub fn run(&self, program: &str) -> ExitCode {
        let json = matches!(self, Self::Verify { json: true, .. } | Self::Inspect { json: true, .. });
        self.run_with(|error| {
            if json {
                eprintln!("{}", serde_json::json!({ "error": error.to_string() }));
            } else {
                eprintln!("{program}: {error}");
            }
        })
    }

    /// Like [`run`](Self::run), for a program that reports errors in its own way.
    pub fn run_with(&self, complain: impl FnOnce(&StartError)) -> ExitCode {
        let ended = match self {
            Self::Verify { folder, copy, json } => verify(folder, *copy, *json),
            Self::Inspect { folder, batches, records, group, json } => {
                inspect((folder, GroupId(*group)), *batches || *records, *records, *json)
            }
            Self::Export { folder, group } => export(folder, GroupId(*group)),
        };
        match ended {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) if is_reader_gone(&error) => ExitCode::from(READER_GONE),
            Err(error) => {
                complain(&error);
                ExitCode::from(if is_refusal(&error) { 1 } else { 2 })
            }
        }
    }
}

/// The exit code of a program ended by SIGPIPE, as most are when their reader exits.
const READER_GONE: u8 = 128 + 13;

/// Whether the reader of the output has exited, like `head` does.
fn is_reader_gone(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Storage(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe
    )
}

/// Whether the error concerns the content of the folder.
const fn is_refusal(error: &StartError) -> bool {
    use StorageError::{Corrupt, Foreign, Version};
    matches!(
        error,
        StartError::Log { .. } | StartError::Storage(Corrupt { .. } | Foreign { .. } | Version { .. })
    )
}

/// A progress bar that is removed however the work ends.
fn bar(len: u64, style: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(style);
    let bar = ProgressBar::new(len).with_finish(ProgressFinish::AndClear);
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

const OF_BYTES: &str = "{bar:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
const OF_ENTRIES: &str = "{bar:40} {pos} of {len} entries, {eta} left";

/// A progress bar beside output lines: hidden if these go to the terminal.
fn bar_beside_lines(len: u64, style: &str) -> ProgressBar {
    if io::stdout().is_terminal() { ProgressBar::hidden() } else { bar(len, style) }
}

/// Reads the whole log.
fn read(log: &Inspection) -> Result<Verdict, StartError> {
    let bar = bar(log.bytes()?, OF_BYTES);
    let verdict = log.verify(|bytes| bar.inc(bytes));
    bar.finish_and_clear();
    verdict
}

fn verify(folder: &Path, is_copy: bool, json: bool) -> Result<(), StartError> {
    let log = Inspection::open(folder)?;
    let verdict = read(&log)?;
    // A start does not verify each entry's own checksum; readers do.
    let groups = verdict.groups().map(|(group, ..)| group);
    read_entries(&log, (&verdict, groups), &bar(verdict.entries, OF_ENTRIES), |_| Ok(()))?;
    let told = print(&report::verdict(&verdict, json));
    match verdict.copied {
        Some(refusal) if !is_copy => Err(refusal.into()),
        _ => Ok(told?),
    }
}

fn inspect(
    (folder, group): (&Path, GroupId),
    batches: bool,
    records: bool,
    json: bool,
) -> Result<(), StartError> {
    let log = Inspection::open(folder)?;
    let bar = bar_beside_lines(log.bytes()?, OF_BYTES);
    log.walk_group(group, batches, |part| match part {
        Part::Segment(segment) => print(&report::segment(&segment, json)),
        Part::Batch(batch) => {
            bar.inc(batch.bytes);
            print(&report::batch(&batch, json))?;
            let mut ops = batch.ops.iter().filter(|_| records);
            ops.try_for_each(|op| print(&report::record(op, json)))
        }
        Part::Unreadable(error) => print(&report::unreadable(&error, json)),
    })?;
    bar.finish_and_clear();
    // Verifies the rest, which also reports where and why a damaged log ends.
    let is_there = read(&log)?.groups().any(|(found, ..)| found == group);
    if is_there { Ok(()) } else { Err(NO_GROUP.into()) }
}

fn export(folder: &Path, group: GroupId) -> Result<(), StartError> {
    let log = Inspection::open(folder)?;
    let verdict = read(&log)?;
    let (.., outline) = verdict.groups().find(|(found, ..)| *found == group).ok_or(NO_GROUP)?;
    let bar = bar_beside_lines(entries_in(outline), OF_ENTRIES);
    read_entries(&log, (&verdict, [group]), &bar, |entry| print(&report::entry(entry)))
}

fn read_entries(
    log: &Inspection,
    (verdict, groups): (&Verdict, impl IntoIterator<Item = GroupId>),
    bar: &ProgressBar,
    each: impl Fn(&Entry) -> Result<(), StorageError>,
) -> Result<(), StartError> {
    for group in groups {
        log.entries_of(verdict, group, |entry| {
            bar.inc(1);
            each(&entry)
        })?;
    }
    bar.finish_and_clear();
    Ok(())
}

fn print(line: &str) -> Result<(), StorageError> {
    writeln!(io::stdout().lock(), "{line}")
        .map_err(StorageError::io("cannot write to", "the standard output"))
}
