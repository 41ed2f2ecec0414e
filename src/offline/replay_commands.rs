//! The commands `replay` and `rehearse` that all programs share. `quorate_program::replay` has
//! their flags.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_consensus_api::StateMachine;
use quorate_consensus_api::internal::Explanation;
use quorate_node::internal::{CommandCheck, HistoryError, Rehearsal, Replay, ReplayError, Until};
use quorate_text::{printable, printable_path};

use crate::offline::replay::{ReplayBuilder, StoredEntries, replay};

/// Returns the replay that the flags `--from` and `--until` select.
pub fn select_replay(path: &Path, from: Option<Until>, until: Option<Until>) -> ReplayBuilder {
    let selected = replay(path).until(until.unwrap_or_default());
    from.into_iter().fold(selected, ReplayBuilder::since)
}

/// Opens the entries of `selected`, for a list of commands that applies none of them. Passes the
/// schema of the snapshot to `check`. Blocks.
pub fn open_entries(
    selected: &ReplayBuilder,
    check: &mut CommandCheck,
) -> Result<StoredEntries, HistoryError> {
    selected.open_entries(check)
}

/// The reason why a list of commands has ended early.
enum ListError<C> {
    Replay(ReplayError<C>),
    Output(io::Error),
}

impl<C> From<ReplayError<C>> for ListError<C> {
    fn from(error: ReplayError<C>) -> Self {
        Self::Replay(error)
    }
}

/// Prints a line with the position, the wall time and the decoded command for each command. A
/// closed pipe, as with `head`, is not an error.
pub fn list_commands<S>(mut replay: Replay<S>) -> Result<(), Explanation>
where
    S: StateMachine<Command: Debug>,
{
    let committed = replay.info().committed;
    tracing::info!("listing the commands from {} on", replay.position());
    let mut out = BufWriter::new(io::stdout().lock());
    let listed = replay.steps_until(Until::End, |step| {
        let time = Until::Time(step.wall);
        let remark = if step.position.index > committed {
            " (not known to be committed)"
        } else {
            ""
        };
        let command = printable(&format!("{:?}", step.command));
        writeln!(out, "{} {time} {command}{remark}", step.position).map_err(ListError::Output)
    });
    let flushed = out.flush().map_err(ListError::Output);
    match listed.and(flushed) {
        Ok(()) => Ok(()),
        Err(ListError::Replay(error)) => Err(error.into()),
        Err(ListError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        Err(ListError::Output(error)) => Err(format!("cannot print the commands: {error}").into()),
    }
}

/// Runs the command `rehearse` with the values of its flags, and prints the result.
pub fn rehearse<S>(
    mut replay: Replay<S>,
    record: Option<PathBuf>,
    compare: Option<PathBuf>,
    upgrade_at: Option<Until>,
    timers_for: Option<Duration>,
) -> Result<(), Explanation>
where
    S: StateMachine<Command: Debug, Response: Debug>,
{
    if let Some(path) = record {
        return record_responses(&mut replay, &path);
    }
    let mut rehearsal = Rehearsal::default().upgrade_at(upgrade_at.unwrap_or_default());
    if let Some(log_time) = timers_for {
        rehearsal = rehearsal.timers_for(log_time);
    }
    if let Some(path) = compare {
        let file = File::open(&path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        rehearsal = rehearsal.compare_with(file);
    }
    let report = replay.rehearse(rehearsal);
    // The exit code has the result, even if standard output is closed.
    let _ = writeln!(io::stdout(), "{report}");
    if report.has_passed() {
        return Ok(());
    }
    Err(Explanation::new("the rehearsal failed")
        .with_remedy("correct its cause before the upgrade"))
}

fn record_responses<S>(replay: &mut Replay<S>, path: &Path) -> Result<(), Explanation>
where
    S: StateMachine<Command: Debug>,
{
    let file = File::create_new(path).map_err(|error| {
        Explanation::new(format!("cannot create {}: {error}", path.display()))
            .with_remedy("name a new file with --record")
    })?;
    let from = replay.position();
    let count = replay.record_responses(file).inspect_err(|_| {
        let _ = fs::remove_file(path);
    })?;
    let _ = writeln!(
        io::stdout(),
        "Done: {} has the responses to {count} commands, from {from} until {}. Pass it to the new program with --compare.",
        printable_path(path),
        replay.position()
    );
    Ok(())
}
