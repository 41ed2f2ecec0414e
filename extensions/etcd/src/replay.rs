//! The command `replay`: lists the commands in an archive, or in the directory of a stopped member.

use clap::{CommandFactory, Parser};
use quorate::internal::{list_commands, select_replay};
use quorate::offline::Until;
use quorate_etcd::State;
use quorate_program::replay::ReplayOptions;
use quorate_program::{Explanation, LogFormat, Logging, command_line};

/// Lists commands with their positions and times, to find the position for `restore --until`.
#[derive(Parser)]
#[command(bin_name = "quorate-etcd replay")]
struct Command {
    #[command(flatten)]
    options: ReplayOptions<Until>,
}

/// Runs the command. `words` begin with `replay`. Exits on `--help` and on invalid arguments.
///
/// # Errors
/// A message with the fault of the source, and the remedy.
pub fn list(words: impl Iterator<Item = std::ffi::OsString>) -> Result<(), Explanation> {
    let Command { options } =
        command_line::try_parse(Command::command(), words).unwrap_or_else(|error| error.exit());
    // The log shows the progress.
    Logging::new(LogFormat::from_environment()?).init();
    let selected = select_replay(&options.source, options.from, options.until);
    list_commands(selected.open(State::default())?)
}
