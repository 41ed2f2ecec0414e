//! The command line, and a module for each kind of subcommand.

mod admin;
mod client;
mod cluster_name;
mod credentials;
mod options;
mod recover;
mod replay;
mod restore;
mod serve;

use std::env;
use std::process::ExitCode;

use quorate_program::Explanation;

use crate::console;
use options::{Options, Subcommand};

/// Runs kv with the arguments of this process, and returns its exit code. `--version` prints
/// `program` as the name.
///
/// Creates its own tokio runtime, so the caller must not be inside a runtime. Exits the process on
/// `--help`, `--version` and invalid arguments.
#[tokio::main(flavor = "current_thread")]
pub async fn run(program: &str) -> ExitCode {
    quorate_program::signals::exit_by_default();
    let mut options = Options::read(program, env::args_os()).unwrap_or_else(|error| error.exit());
    if let Some(store) = options.store_options() {
        store.log.init();
    }
    for warning in &options.warnings {
        tracing::warn!("{warning}");
    }
    cluster_name::resolve(&mut options).await;
    let outcome = match options.subcommand {
        None => serve::run_three(options).await,
        Some(Subcommand::Serve(node)) => serve::run_one(node).await,
        Some(Subcommand::Node(node)) => match node.check_listed() {
            Ok(()) => serve::run_one(node).await,
            Err(error) => Err(error),
        },
        Some(Subcommand::Join(mut node)) => {
            node.member.join = true;
            serve::run_one(node).await
        }
        Some(Subcommand::Admin(options)) => admin::run(&options).await.map_err(Explanation::from),
        Some(Subcommand::Client(options)) => client::run(options).await.map_err(Explanation::from),
        Some(Subcommand::UnsafelyRecover(options)) => recover::run(&options).await,
        Some(Subcommand::Restore(options)) => restore::run(&options).await,
        Some(Subcommand::Credentials(options)) => credentials::run(&options),
        Some(Subcommand::Replay(options)) => replay::list(&options),
        Some(Subcommand::Rehearse(options)) => replay::rehearse(options),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            console::fail(message);
            ExitCode::FAILURE
        }
    }
}
