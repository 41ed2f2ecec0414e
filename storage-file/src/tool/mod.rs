//! The commands of `quorate log`, which examine and repair the log of a stopped node.
//!
//! A [`Command`] changes nothing and needs no write permission, so it also works on a disk that was
//! remounted read-only. A [`Repair`] changes the directory. Each accepts a data directory whose log
//! is in the subdirectory `log`.

pub(crate) mod repair;
mod report;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use quorate_consensus_api::{Entry, GroupId, StartError, StorageError};

pub use self::repair::Repair;
use crate::error::NO_GROUP;
use crate::inspect::{Inspection, Part, Verdict, entries_in};
use crate::stopped::{StoppedLog, no_log};

/// All subcommands of `quorate log`.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action {
    /// A subcommand that only reads.
    #[command(flatten)]
    Examine(Command),
    /// A subcommand that changes the directory.
    #[command(flatten)]
    Repair(Repair),
}

impl Action {
    /// Runs the subcommand, prints the result, and returns the exit code: 0 if the log is intact, 1
    /// if a node would reject it, 2 if it cannot be examined. Shows a progress bar unless the output
    /// itself goes to the terminal. Error messages are prefixed with `program`.
    pub fn run(&self, program: &str) -> ExitCode {
        self.run_with(|error| quorate_program::print_error(program, error))
    }

    /// Runs the subcommand like [`run`](Self::run), but passes an error to `report_error` instead
    /// of printing it.
    pub fn run_with(&self, report_error: impl FnOnce(&StartError)) -> ExitCode {
        let result = match self {
            Self::Examine(command) => command.execute(),
            Self::Repair(repair) => repair.execute(),
        };
        exit_code(result, report_error)
    }
}

/// The subcommands that examine a log.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Check whether a node would start from the log in this directory, and show what the node
    /// would report.
    Verify {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// Accept a directory that is a copy of the original.
        #[arg(long)]
        copy: bool,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
    /// List the segments of the log. For a damaged log, show where and why the log ends.
    Inspect {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// Also list each batch.
        #[arg(long)]
        batches: bool,
        /// Also list each batch and its records.
        #[arg(long)]
        records: bool,
        /// Group whose batches are shown, in the directory of a host.
        #[arg(long, default_value_t = 0)]
        group: u32,
        /// Print one JSON object per line instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Print the live entries, one JSON object per line, with the bodies in hexadecimal.
    Export {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// Group whose entries are printed, in the directory of a host.
        #[arg(long, default_value_t = 0)]
        group: u32,
    },
}

impl Command {
    /// Examines the log, and prints the result.
    fn execute(&self) -> Result<(), StartError> {
        match self {
            Self::Verify { folder, copy, json } => verify(folder, *copy, *json),
            Self::Inspect {
                folder,
                batches,
                records,
                group,
                json,
            } => inspect(
                folder,
                GroupId(*group),
                *batches || *records,
                *records,
                *json,
            ),
            Self::Export { folder, group } => export(folder, GroupId(*group)),
        }
    }
}

/// Reports the error of a subcommand, if any, and returns the exit code.
fn exit_code(result: Result<(), StartError>, report_error: impl FnOnce(&StartError)) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_broken_pipe(&error) => ExitCode::from(BROKEN_PIPE_EXIT_CODE),
        Err(error) => {
            report_error(&error);
            ExitCode::from(if is_rejection(&error) { 1 } else { 2 })
        }
    }
}

/// Opens the log in `directory`, or in its subdirectory `log`.
fn open(directory: &Path) -> Result<Inspection, StorageError> {
    let located = StoppedLog::locate(directory);
    let directory = located.as_deref().unwrap_or(directory);
    crate::restore_mark::check_log(directory)?;
    Inspection::open(directory).map_err(|error| match error {
        // This variant, which `open` returns for a directory without a log, names no path.
        StorageError::Unsupported { .. } => no_log(directory),
        error => error,
    })
}

/// Exit code of a process killed by SIGPIPE, as most programs are when their output pipe is closed.
const BROKEN_PIPE_EXIT_CODE: u8 = 128 + 13;

/// Returns whether the output pipe was closed, for example by `head`.
fn is_broken_pipe(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Storage(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe
    )
}

/// Returns whether `error` rejects the directory's content, as opposed to a failure to read it.
const fn is_rejection(error: &StartError) -> bool {
    use StorageError::{Corrupt, DirectoryOfHost, Foreign, Moved, Version};
    matches!(
        error,
        StartError::Log { .. }
            | StartError::Storage(
                Corrupt { .. }
                    | DirectoryOfHost { .. }
                    | Foreign { .. }
                    | Moved { .. }
                    | Version { .. }
            )
    )
}

/// Creates a progress bar that is cleared on success and on failure.
fn bar(len: u64, style: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(style);
    let bar = ProgressBar::new(len).with_finish(ProgressFinish::AndClear);
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

const BYTES_TEMPLATE: &str = "{bar:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
const ENTRIES_TEMPLATE: &str = "{bar:40} {pos} of {len} entries, {eta} left";

/// Creates a progress bar for a command that prints lines. The bar is hidden if the lines go to the
/// terminal.
fn bar_beside_lines(len: u64, style: &str) -> ProgressBar {
    if io::stdout().is_terminal() {
        ProgressBar::hidden()
    } else {
        bar(len, style)
    }
}

/// Verifies the whole log, with a progress bar.
fn verify_with_progress(log: &Inspection) -> Result<Verdict, StartError> {
    let bar = bar(log.bytes()?, BYTES_TEMPLATE);
    let verdict = log.verify(|bytes| bar.inc(bytes));
    bar.finish_and_clear();
    verdict
}

fn verify(directory: &Path, is_copy: bool, json: bool) -> Result<(), StartError> {
    let log = open(directory)?;
    let verdict = verify_with_progress(&log)?;
    // Recovery does not verify each entry's own checksum, but reading the entries does.
    let groups = verdict.groups().map(|(group, ..)| group);
    read_entries(
        &log,
        &verdict,
        groups,
        &bar(verdict.entries, ENTRIES_TEMPLATE),
        |_| Ok(()),
    )?;
    let printed = print(&report::verdict(&verdict, json));
    if let Some(error) = verdict.marked {
        return Err(error);
    }
    match verdict.copied {
        Some(error) if !is_copy => Err(error.into()),
        _ => Ok(printed?),
    }
}

fn inspect(
    directory: &Path,
    group: GroupId,
    batches: bool,
    records: bool,
    json: bool,
) -> Result<(), StartError> {
    let log = open(directory)?;
    let bar = bar_beside_lines(log.bytes()?, BYTES_TEMPLATE);
    log.walk_group(group, batches, |part| match part {
        Part::Segment(segment) => print(&report::segment(&segment, json)),
        Part::Batch(batch) => {
            bar.inc(batch.bytes);
            print(&report::batch(&batch, json))?;
            if records {
                for op in &batch.ops {
                    print(&report::record(op, json))?;
                }
            }
            Ok(())
        }
        Part::Unreadable(error) => print(&report::unreadable(&error, json)),
    })?;
    bar.finish_and_clear();
    // Verify the log, which also reports where and why a damaged log ends.
    let exists = verify_with_progress(&log)?
        .groups()
        .any(|(found, ..)| found == group);
    if exists { Ok(()) } else { Err(NO_GROUP.into()) }
}

fn export(directory: &Path, group: GroupId) -> Result<(), StartError> {
    let log = open(directory)?;
    let verdict = verify_with_progress(&log)?;
    let (.., summary) = verdict
        .groups()
        .find(|(found, ..)| *found == group)
        .ok_or(NO_GROUP)?;
    let bar = bar_beside_lines(entries_in(summary), ENTRIES_TEMPLATE);
    read_entries(&log, &verdict, [group], &bar, |entry| {
        print(&report::entry(entry))
    })
}

fn read_entries(
    log: &Inspection,
    verdict: &Verdict,
    groups: impl IntoIterator<Item = GroupId>,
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
