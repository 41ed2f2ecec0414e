//! The commands for operators: those of `quorate`, and those that know the types of the service.
//!
//! | modules | purpose |
//! |---|---|
//! | `requests`, `input`, `keys` | `call` and `query` |
//! | `log`, `entries` | `log`, and its sources |
//! | `partitioned` | the commands of a service with partitions |
//! | `replay` | `replay` and `rehearse` |
//! | `setup`, `json`, `output`, `exit` | parse flags and values, print results, and report failures |

mod client_flags;
mod entries;
mod exit;
mod input;
mod json;
mod keys;
mod log;
mod output;
#[cfg(feature = "partitions")]
pub(crate) mod partitioned;
mod replay;
mod requests;
mod setup;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::{ArgMatches, Args, Command};
use quorate::internal::{ServiceSignature, set_program_name};
use quorate_cli::internal::{ServiceKind, run_in_service, service_commands, with_shared_flags};
use tokio::runtime::{Builder, Runtime};

pub use self::client_flags::ClientFlags;
use self::exit::Exit;
use crate::servable::Servable;
use crate::state::State;
use crate::state_source::StateSource;

/// Returns the subcommands. Each has the shared flags of `quorate` itself, because `serve` has flags
/// with the same names and other meanings.
pub(crate) fn subcommands(program: &str, is_on_disk: bool) -> Vec<Command> {
    let mut commands = Vec::from(request_commands(program));
    let with_listing = |command: Command| match command.get_name() {
        "log" => log::with_listing(command, program),
        _ => command,
    };
    commands.extend(service_commands().into_iter().map(with_listing));
    commands.extend(replay::subcommands(is_on_disk));
    commands
}

/// Returns `call` and `query`.
fn request_commands(program: &str) -> [Command; 2] {
    let call = requests::CallFlags::augment_args(Command::new("call"))
        .about("Apply a command exactly once, and print its response as JSON")
        .after_help(format!(
            "Examples:\n  {program} call '{{\"Add\": 5}}'\n  {program} call --idempotency-key import-17 < commands.jsonl\n\n{}",
            exit::HELP
        ));
    let query = requests::QueryFlags::augment_args(Command::new("query"))
        .about("Run a query, and print its answer as JSON")
        .after_help(format!(
            "Examples:\n  {program} query Total\n  {program} query '{{\"Get\": \"key\"}}' --level stale:5s"
        ));
    [call, query].map(with_shared_flags)
}

/// Runs the subcommand `name` with its `matches`. `root` is the whole definition, for
/// `completions`. Must be called outside a runtime.
pub(crate) fn run<S: Servable>(
    program: &str,
    state: &StateSource<State<S>>,
    root: Command,
    name: &str,
    matches: &ArgMatches,
) -> ExitCode {
    run_on_runtime(program, matches, |runtime| {
        match name {
            "call" => requests::call::<S>(runtime, matches)?,
            "query" => requests::query::<S>(runtime, matches)?,
            "log" if matches.subcommand().is_none() => {
                log::list::<S>(runtime, matches)?;
            }
            "replay" => replay::replay(runtime, &state.state(matches)?, matches)?,
            "rehearse" => replay::rehearse(runtime, &state.state(matches)?, matches)?,
            _ => {
                return Ok(run_untyped(
                    runtime,
                    state.is_on_disk,
                    ServiceSignature::of::<S>(),
                    root,
                    name,
                    matches,
                ));
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Runs the `command` with these `matches`, and reports its failure.
fn run_on_runtime(
    program: &str,
    matches: &ArgMatches,
    command: impl FnOnce(&Runtime) -> Result<ExitCode, Exit>,
) -> ExitCode {
    set_program_name(program);
    let result = runtime().and_then(|runtime| command(&runtime));
    // `rehearse` has no such flag.
    let is_json = matches!(matches.try_get_one("json"), Ok(Some(true)));
    result.unwrap_or_else(|exit| exit.report(is_json))
}

fn run_untyped(
    runtime: &Runtime,
    is_on_disk: bool,
    signature: ServiceSignature,
    root: Command,
    name: &str,
    matches: &ArgMatches,
) -> ExitCode {
    let service = if is_on_disk {
        ServiceKind::OnDisk
    } else {
        ServiceKind::InMemory
    };
    runtime.block_on(run_in_service(service, signature, root, name, matches))
}

/// Returns a runtime whose worker serves connections and signals while the command blocks.
fn runtime() -> Result<Runtime, Exit> {
    let built = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    Ok(built.map_err(|error| format!("the runtime cannot be started: {error}"))?)
}
