//! The commands `call` and `query`, which send JSON values to a running cluster.

use std::fmt::Debug;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{ArgMatches, Args};
use quorate::config::ClientConfig;
use quorate::internal::program_name;
use quorate::machine::SerdePayload;
use quorate::runtime::KeyedError;
use quorate::{Client, Error, Queryable, ReadLevel};
use quorate_cli::internal::Options;
use quorate_program::{Explain, Explanation, duration, print_error};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::commands::exit::{Code, Exit};
use crate::commands::input::Input;
use crate::commands::json;
use crate::commands::keys::Keys;
use crate::commands::output::Output;
use crate::commands::setup::flags;
use crate::read_level;
use crate::servable::Servable;

/// Time to wait for the end of the session, which otherwise expires.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The remedy for the unknown outcome of a call without an idempotency key.
pub(super) const DO_NOT_REPEAT: &str = "do not send this command again, because it may still take effect, even after a query; give future calls an --idempotency-key, which makes retries safe";

#[derive(Args)]
pub(super) struct CallFlags {
    /// The command. A string or a variant without fields needs no quotes. By default, and with -,
    /// standard input has the commands, and each begins on a new line
    #[arg(value_name = "JSON", allow_negative_numbers = true)]
    pub(super) command: Option<String>,
    /// A unique name for this call, such as a UUID. For 1 hour, a call with the same key and the
    /// same commands applies none of them again
    #[arg(long, value_name = "KEY", value_parser = Keys::parse)]
    pub(super) idempotency_key: Option<Keys>,
    /// The time after which a command fails, including its retries; 30s by default
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    pub(super) timeout: Option<Duration>,
}

#[derive(Args)]
pub(super) struct QueryFlags {
    /// The query; null by default. A string or a variant without fields needs no quotes
    #[arg(value_name = "JSON", allow_negative_numbers = true)]
    pub(super) query: Option<String>,
    /// The consistency of the answer: linearizable, lease, stale:DURATION or at-least:INDEX
    #[arg(long, default_value = "linearizable", value_parser = read_level::parse)]
    pub(super) level: ReadLevel,
    /// The time after which the query fails, including its retries; 30s by default
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    pub(super) timeout: Option<Duration>,
}

/// Runs `call`.
pub(super) fn call<S: Servable>(runtime: &Runtime, matches: &ArgMatches) -> Result<(), Exit> {
    let CallFlags {
        command,
        idempotency_key: mut keys,
        timeout: request_timeout,
    } = flags(matches)?;
    let client = connect::<S>(runtime, matches, request_timeout)?;
    let result = for_each_command(command.as_deref(), &mut |text| {
        let (command, json) = json::parse_with_json("command", text)?;
        let response = match &mut keys {
            Some(keys) => runtime
                .block_on(keys.execute(&client, &command, &json))
                .map(|keyed| note_replay(keyed.response, keyed.is_replayed)),
            None => runtime
                .block_on(client.execute(&command))
                .map_err(KeyedError::Request),
        };
        match response {
            Ok(response) => Ok(encode_response(&response)),
            // A failure would keep every repeat of the input from reaching the later commands.
            Err(KeyedError::Request(error)) if keys.is_some() && error.was_applied() => {
                let warning = "warning: the command was applied, but its response is not available";
                print_error(program_name(), &Explanation::new(warning));
                Ok(json::string("(response not available)"))
            }
            Err(error) => Err(of_command(&error, keys.is_some(), client.why_no_leader())),
        }
    });
    let _ = runtime.block_on(async { timeout(CLOSE_TIMEOUT, client.close()).await });
    result
}

/// Runs `query`.
pub(super) fn query<S: Servable>(runtime: &Runtime, matches: &ArgMatches) -> Result<(), Exit> {
    let flags: QueryFlags = flags(matches)?;
    let query = json::parse_query(flags.query.as_deref())?;
    let client = connect::<S>(runtime, matches, flags.timeout)?;
    let answer = runtime
        .block_on(client.query_at(flags.level, &query))
        .map_err(|error| explain(&error, client.why_no_leader()).without_outcome())?;
    let answer = json::encode_answer(&answer)?;
    Output::read_only(|output| Ok(output.line(&answer)?))
}

fn connect<S: Queryable>(
    runtime: &Runtime,
    matches: &ArgMatches,
    timeout: Option<Duration>,
) -> Result<Client<S>, Exit> {
    let options: Options = flags(matches)?;
    let mut config = ClientConfig::default();
    if let Some(timeout) = timeout {
        config = config.request_timeout(timeout);
    }
    let endpoints = options.endpoints()?;
    let credentials = options.read_credentials()?;
    let _context = runtime.enter();
    Ok(Client::connect(
        options.cluster(),
        endpoints,
        credentials,
        config,
    ))
}

/// Applies the command in a text, and returns its response as JSON.
type Apply<'a> = dyn FnMut(&str) -> Result<String, Exit> + 'a;

/// Applies `argument`, or else the commands of standard input in their order, and prints the responses.
/// Stops at the first failure.
pub(super) fn for_each_command(argument: Option<&str>, apply: &mut Apply<'_>) -> Result<(), Exit> {
    let mut output = Output::new();
    let mut apply_and_print = |text: &str| {
        let response = apply(text)?;
        let printed = output.line(&response).and_then(|()| output.flush());
        printed.map_err(|error| {
            let cause =
                format!("the command was applied, but its response cannot be printed: {error}");
            Exit::new(Code::OutcomeUnknown, cause)
        })
    };
    if let Some(text) = argument.filter(|text| text.trim() != "-") {
        return apply_and_print(text);
    }
    if io::stdin().is_terminal() {
        eprintln!("Type one command on each line, as JSON. Ctrl-D ends the input.");
    }
    let unreadable = |error| {
        let cause = format!("the input cannot be read: {error}");
        let remedy = "give text in UTF-8, or in UTF-16 with a byte order mark";
        Exit::new(Code::Invalid, Explanation::new(cause).with_remedy(remedy))
    };
    let mut has_applied = false;
    for (number, text) in Input::new(io::stdin().lock()).map_err(unreadable)? {
        let result = text
            .map_err(unreadable)
            .and_then(|text| apply_and_print(&text));
        result.map_err(|exit| at_line(exit, number, has_applied))?;
        has_applied = true;
    }
    Ok(())
}

/// Adds to `exit` the number of its line, and whether earlier lines were applied.
fn at_line(mut exit: Exit, number: u64, has_applied: bool) -> Exit {
    let mut context = format!("line {number} of the input");
    if has_applied {
        context += ", whose earlier lines were applied";
        if exit.code != Code::OutcomeUnknown {
            exit.code = Code::PartlyApplied;
        }
    }
    Exit::new(exit.code, exit.explanation.with_context(context))
}

/// Returns `response` as JSON, or else its `Debug` output as a JSON string. A failure would invite a
/// repetition of the command.
pub(super) fn encode_response<R: SerdePayload + Debug>(response: &R) -> String {
    json::encode(response).unwrap_or_else(|error| {
        let warning = format!(
            "warning: the command was applied; its response is printed as a string, because JSON cannot represent it: {error}"
        );
        print_error(program_name(), &Explanation::new(warning));
        json::string(format!("{response:?}"))
    })
}

/// Returns `response`, and says so if it belongs to an earlier attempt.
fn note_replay<R>(response: R, is_replayed: bool) -> R {
    if is_replayed {
        let note = "note: an earlier attempt with this key has applied the command";
        print_error(program_name(), &Explanation::new(note));
    }
    response
}

/// Returns the failure of a command, with a remedy that never applies the command twice.
fn of_command(error: &KeyedError, has_key: bool, why_no_leader: Option<String>) -> Exit {
    let error = match error {
        KeyedError::Request(error) => error,
        KeyedError::KeyReused => {
            let remedy = "a command with this key was applied; for a retry, give the input of the first call, and use a new key only for new commands";
            return Exit::new(Code::Failed, error.explain().with_remedy(remedy));
        }
        _ => return Exit::new(Code::Failed, error.explain()),
    };
    let explanation = explain(error, why_no_leader);
    if !error.may_have_happened() {
        return Exit::new(Code::Failed, explanation);
    }
    let remedy = if error.was_applied() {
        "do not send this command again"
    } else if has_key {
        "repeat the call with the same --idempotency-key and the same input, within 1 hour of the first call"
    } else {
        DO_NOT_REPEAT
    };
    Exit::new(Code::OutcomeUnknown, explanation.with_remedy(remedy))
}

fn explain(error: &Error, why_no_leader: Option<String>) -> Explanation {
    match (error, why_no_leader) {
        (Error::NoLeader { .. } | Error::IndexNotReached { .. }, Some(reason)) => {
            error.explain().with_remedy(reason)
        }
        _ => error.explain(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_invites_retry_only_of_unknown_outcome_with_key() {
        let remedy = |error: Error, has_key| {
            let exit = of_command(&error.into(), has_key, None);
            assert_eq!(exit.code, Code::OutcomeUnknown);
            exit.explanation.remedy.unwrap()
        };
        assert!(remedy(Error::outcome_unknown(""), true).starts_with("repeat the call"));
        assert!(remedy(Error::outcome_unknown(""), false).starts_with("do not send"));
        assert!(remedy(Error::response_lost(""), true).starts_with("do not send"));
    }
}
