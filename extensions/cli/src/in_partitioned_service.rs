//! The commands as subcommands of the program of a service that runs partitions.

use std::process::ExitCode;

use clap::builder::Resettable;
use clap::{ArgMatches, CommandFactory};

use crate::command_line::CommandLine;
use crate::exit_code;
use crate::in_service::{command_line, with_group_flag};
use crate::run::run_within;

/// The commands that apply to the hosts of partitions.
const COMMANDS: &str = "status wait watch groups partitions members compare upgrade snapshot log credentials completions";

/// Returns the definitions of the commands that apply to partitions, each with the shared flags.
pub fn host_commands() -> Vec<clap::Command> {
    let quorate = CommandLine::command();
    let applies = |command: &&clap::Command| COMMANDS.split(' ').any(|it| it == command.get_name());
    // The service decides the order in its help.
    let unordered = |command: &clap::Command| command.clone().display_order(Resettable::Reset);
    let commands = quorate.get_subcommands().filter(applies).map(unordered);
    commands.map(with_group_flag).collect()
}

/// Executes the command `name` of [`host_commands`] with its `matches`, as the program `quorate`
/// does. `root` is the definition of the whole program.
pub async fn run_in_partitioned_service(
    root: clap::Command,
    name: &str,
    matches: &ArgMatches,
) -> ExitCode {
    match command_line(name, matches) {
        Ok(command_line) => run_within(&command_line, || root).await,
        Err(error) => {
            let _ = error.print();
            ExitCode::from(exit_code::USAGE)
        }
    }
}
