//! The command `log` without a subcommand: lists the commands in a log, and applies none of them.

use std::path::PathBuf;

use bytes::Bytes;
use clap::{ArgMatches, Args, Command};
use quorate::changes::ChangePosition;
use quorate::client::ClientSchema;
use quorate::internal::{CommandCheck, CommandFinder, WallTimes};
use quorate::machine::{LogTime, Payload};
use quorate::offline::Until;
use quorate_cli::internal::Options;
use quorate_program::Explanation;
use tokio::runtime::Runtime;

use crate::commands::entries::Entries;
use crate::commands::exit::Exit;
use crate::commands::output::{Interrupted, Line, Output, Shown, decode};
use crate::commands::setup::{flags, init_logging};
use crate::servable::Servable;

/// Decodes a command, and formats it as JSON or as text.
type Decode = fn(Bytes, bool) -> Shown;

#[derive(Args)]
struct LogFlags {
    /// An archive, or the data directory of a stopped node. By default the first running node of
    /// --endpoint
    #[arg(value_name = "SOURCE")]
    source: Option<PathBuf>,
    /// Begin at this position or time, such as 17.2, 2027-01-02T08:58:44Z or '5m ago'. By default
    /// as early as possible, which is after the last gap of an archive
    #[arg(long, value_name = "POINT")]
    from: Option<Until>,
    /// End before this position or time
    #[arg(long, value_name = "POINT")]
    until: Option<Until>,
    /// Wait for further commands of a running node, until Ctrl-C
    #[arg(short, long, conflicts_with = "source")]
    follow: bool,
}

/// Adds the listing to the command `log` of `quorate`.
pub(super) fn with_listing(log: Command, program: &str) -> Command {
    LogFlags::augment_args(log)
        .about("List the commands in the log; with a subcommand, examine or repair the log of a stopped node")
        .after_help(format!(
            "Examples:\n  {program} log --from '5m ago' --follow\n  {program} log /backups/{program} --json"
        ))
        .subcommand_required(false)
        .arg_required_else_help(false)
        .args_conflicts_with_subcommands(true)
}

/// Runs the command.
pub(super) fn list<S: Servable>(runtime: &Runtime, matches: &ArgMatches) -> Result<(), Exit> {
    let options: Options = flags(matches)?;
    let flags: LogFlags = flags(matches)?;
    init_logging()?;
    let entries = match &flags.source {
        Some(path) => {
            let check = CommandCheck::new(S::Command::type_schema());
            Entries::stored(path, flags.from, flags.until, check)?
        }
        None => Entries::running(runtime, &options, flags.follow, ClientSchema::of::<S>())?,
    };
    let decode = decode::<S::Command>;
    Output::read_only(|output| print(entries, &flags, decode, options.is_json(), output))
}

/// Prints the selected commands. The entries before `--from` are read too, because they reveal the
/// retries among the later commands.
fn print(
    mut entries: Entries<'_>,
    flags: &LogFlags,
    decode: Decode,
    is_json: bool,
    output: &mut Output,
) -> Result<(), Interrupted> {
    let mut from = flags.from;
    let mut until = flags.until.unwrap_or_default();
    // A running member is read once, so its commands are selected by their own wall times.
    if flags.source.is_some() {
        from = from.map(|from| entries.wall_times.translate_start(from));
        let translated = entries.wall_times.translate(until);
        until = translated.map_err(|error| Exit::from(Explanation::from(error)))?;
    }
    let before = entries.next.prev();
    let mut finder = CommandFinder::new(before, entries.time_before.unwrap_or(LogTime::ZERO));
    let mut piece = entries.read().map_err(Exit::from)?;
    let first_time = piece.first().map(|entry| entry.time);
    let start = ChangePosition::after_entry(before);
    let first_time = entries.time_before.or(first_time);
    check_start(start, first_time, from, &entries.wall_times).map_err(Exit::from)?;
    while !piece.is_empty() {
        for command in piece.iter().flat_map(|entry| finder.commands_of(entry)) {
            let wall_times = &entries.wall_times;
            let precedes = |point| precedes(command.position, command.time, point, wall_times);
            if precedes(until) && !from.is_some_and(precedes) {
                let line = Line {
                    position: command.position,
                    time: wall_times.wall_of(command.time),
                    is_committed: entries.is_committed(command.position.index),
                    command: decode(command.bytes, is_json),
                    response: None,
                };
                output.line(&line.format(is_json))?;
            }
        }
        output.flush()?;
        let next = ChangePosition::after_entry(entries.next.prev());
        if !precedes(next, finder.time(), until, &entries.wall_times) {
            break;
        }
        piece = entries.read().map_err(Exit::from)?;
    }
    Ok(())
}

/// Returns whether a command at `position` and the log time `time` is before `point`.
fn precedes(position: ChangePosition, time: LogTime, point: Until, wall_times: &WallTimes) -> bool {
    match point {
        Until::Position(end) => position < end,
        Until::Time(end) => wall_times.wall_of(time) < end,
        point => point.includes(position.index, time),
    }
}

/// Reports the selected commands that the source lacks, because it begins at `start` and `time`. As
/// in a replay, only a position is an error.
fn check_start(
    start: ChangePosition,
    time: Option<LogTime>,
    from: Option<Until>,
    wall_times: &WallTimes,
) -> Result<(), Explanation> {
    match (from, time) {
        _ if start == ChangePosition::START => {}
        (Some(Until::Position(from)), _) if from < start => {
            let cause = format!("the log begins at {start}, after {from}");
            let remedy = format!("use --from {start}, or list an archive");
            return Err(Explanation::new(cause).with_remedy(remedy));
        }
        (Some(Until::Position(_)), _) => {}
        (Some(from), Some(time)) if precedes(start, time, from, wall_times) => {}
        _ => tracing::warn!("the list begins at {start}; any earlier commands are missing"),
    }
    Ok(())
}
