//! The command line, and a module for each kind of subcommand.

mod admin;
mod client;
mod logging;
mod options;
mod recover;
mod restore;
mod serve;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use crate::console;
use options::{Options, Subcommand};

/// Runs kv with the arguments of this process, and returns its exit code. `--version` prints `program` as the name.
///
/// Creates its own tokio runtime, so the caller must not be inside a runtime. Exits the process on `--help`, `--version` and invalid arguments.
#[tokio::main(flavor = "current_thread")]
pub async fn run(program: &str) -> ExitCode {
    let mut command = Options::command().display_name(program);
    let options = Options::from_arg_matches(&command.get_matches_mut());
    let options = options.unwrap_or_else(|error| error.format(&mut command).exit());
    let outcome = match options.subcommand {
        None => serve::run_three(options).await,
        Some(Subcommand::Node(node)) => serve::run_one(node, false).await,
        Some(Subcommand::Join(node)) => serve::run_one(node, true).await,
        Some(Subcommand::Admin(options)) => admin::run(&options).await,
        Some(Subcommand::Client(options)) => client::run(options).await,
        Some(Subcommand::UnsafelyRecover(options)) => recover::run(&options).await,
        Some(Subcommand::Restore(options)) => restore::run(&options).await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            console::warn(message);
            ExitCode::FAILURE
        }
    }
}
