//! The commands of a service with partitions.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use quorate_cli::internal::{host_commands, run_in_partitioned_service};
use quorate_partitions::{Error, Partition, RemoteConfig, RemotePartitions};
use quorate_program::{Explain, Explanation};
use tokio::runtime::Runtime;

use super::client_flags::ClientFlags;
use super::exit::{Code, Exit};
use super::output::Output;
use super::requests::{
    CallFlags, DO_NOT_REPEAT, KEY_WAS_USED, QueryFlags, REPEAT_WITH_KEY, encode_response,
    for_each_command, note_replay,
};
use super::setup::flags;
use super::{json, request_commands, run_on_runtime};
use crate::read_level;
use crate::servable::Servable;
use crate::shape::Shape;

/// The commands of a single group that partitions lack, each with its remedy. `{}` stands for the
/// name of the program.
const ABSENT: [(&str, &str); 14] = [
    ("add", "run `{} partitions add-host ID ADDRESS`"),
    (
        "promote",
        "run `{} partitions plan --run` to give a new host replicas",
    ),
    (
        "remove",
        "run `{} partitions drain ID`, `{} partitions plan --run` and `{} partitions remove-host ID`",
    ),
    (
        "address",
        "add a host at the new address, and retire the old host",
    ),
    ("transfer", "run `{} partitions transfer GROUP HOST`"),
    ("backup", "run `{} partitions backup FILE`"),
    ("archive", "take backups with `{} partitions backup FILE`"),
    (
        "restore",
        "start a new cluster, and run `{} partitions restore FILE`",
    ),
    (
        "recover",
        "if a command has stopped the replicas, restart the hosts with a program that can apply it, or restore a backup; only after the loss of hosts, run `{} partitions recover --lost HOSTS`",
    ),
    (
        "change-engine",
        "start a new cluster on the other engine, and run `{} partitions restore FILE`",
    ),
    (
        "replay",
        "restore a backup into another cluster with `{} partitions restore FILE`",
    ),
    (
        "rehearse",
        "restore a backup into a cluster of the new program with `{} partitions restore FILE`",
    ),
    (
        "call",
        "a table has transactions in place of commands; see `{} --help`",
    ),
    (
        "query",
        "a table has transactions in place of queries; see `{} --help`",
    ),
];

/// Returns the subcommands. The absent commands are hidden, and only print their remedies.
pub(crate) fn subcommands(program: &str, shape: Shape) -> Vec<Command> {
    let mut commands = host_commands();
    if shape == Shape::Partitions {
        let [call, query] = request_commands(program);
        let query = query.mut_arg("level", |flag| flag.hide(true));
        commands.extend([call, query.after_help(None::<&str>)]);
    }
    for (name, _) in ABSENT {
        if commands.iter().all(|command| command.get_name() != name) {
            let words = Arg::new("words").num_args(..).allow_hyphen_values(true);
            let command = Command::new(name).hide(true).disable_help_flag(true);
            commands.push(command.arg(words.trailing_var_arg(true)));
        }
    }
    commands
}

/// Runs the subcommand `name` of a service with partitions of `S`. Must be called outside a runtime.
pub(crate) fn run<S: Servable + Partition>(
    program: &str,
    root: Command,
    name: &str,
    matches: &ArgMatches,
) -> ExitCode {
    let request = match name {
        "call" => call::<S>,
        "query" => query::<S>,
        _ => return run_untyped(program, root, name, matches),
    };
    run_on_runtime(program, matches, |runtime| {
        request(runtime, matches).map(|()| ExitCode::SUCCESS)
    })
}

/// Runs a subcommand that does not need the types of the service.
pub(crate) fn run_untyped(
    program: &str,
    root: Command,
    name: &str,
    matches: &ArgMatches,
) -> ExitCode {
    run_on_runtime(program, matches, |runtime| {
        if let Some((_, remedy)) = ABSENT.iter().find(|(absent, _)| *absent == name) {
            let refusal = Explanation::new(format!("`{name}` does not apply to partitions"));
            let remedy = remedy.replace("{}", program);
            return Err(Exit::new(Code::Invalid, refusal.with_remedy(remedy)));
        }
        Ok(runtime.block_on(run_in_partitioned_service(root, name, matches)))
    })
}

fn call<S: Servable + Partition>(runtime: &Runtime, matches: &ArgMatches) -> Result<(), Exit> {
    let mut flags: CallFlags = flags(matches)?;
    let client = connect::<S>(runtime, matches, flags.timeout)?;
    for_each_command(flags.command.as_deref(), &mut |text| {
        let (command, json) = json::parse_with_json("command", text)?;
        let Some(keys) = &mut flags.idempotency_key else {
            let response = runtime.block_on(client.propose(command));
            return Ok(encode_response(
                &response.map_err(|it| of_command(&it, false))?,
            ));
        };
        let [by_value, by_bytes] = keys.take_for(&json).map_err(|error| error.explain())?;
        let mut keyed = runtime.block_on(client.propose_with_key(&by_value, command));
        if matches!(keyed, Err(Error::KeyReused)) {
            let (command, _) = json::parse_with_json("command", text)?;
            keyed = runtime.block_on(client.propose_with_key(&by_bytes, command));
        }
        let keyed = keyed.map_err(|error| of_command(&error, true))?;
        Ok(encode_response(&note_replay(
            keyed.response,
            keyed.is_replayed,
        )))
    })
}

fn query<S: Servable + Partition>(runtime: &Runtime, matches: &ArgMatches) -> Result<(), Exit> {
    let flags: QueryFlags = flags(matches)?;
    read_level::check_for_partitions(flags.level).map_err(|it| Exit::new(Code::Invalid, it))?;
    let query = json::parse_query(flags.query.as_deref())?;
    let client = connect::<S>(runtime, matches, flags.timeout)?;
    let answer = runtime
        .block_on(client.query(query))
        .map_err(|error| error.explain().without_outcome())?;
    let answer = json::encode_answer(&answer)?;
    Output::read_only(|output| Ok(output.line(&answer)?))
}

fn connect<S: Partition>(
    runtime: &Runtime,
    matches: &ArgMatches,
    timeout: Option<Duration>,
) -> Result<RemotePartitions<S>, Exit> {
    let client: ClientFlags = flags(matches)?;
    let mut config = RemoteConfig::default();
    if let Some(timeout) = timeout {
        config = config.request_timeout(timeout);
    }
    Ok(runtime.block_on(client.connect_to_partitions(config))?)
}

/// Returns the failure of a command, with a remedy that never applies the command twice.
fn of_command(error: &Error, has_key: bool) -> Exit {
    let (code, remedy) = match error {
        Error::KeyReused => (Code::Failed, KEY_WAS_USED),
        _ if !error.may_have_happened() => return error.explain().into(),
        _ if has_key => (Code::OutcomeUnknown, REPEAT_WITH_KEY),
        _ => (Code::OutcomeUnknown, DO_NOT_REPEAT),
    };
    Exit::new(code, error.explain().with_remedy(remedy))
}
