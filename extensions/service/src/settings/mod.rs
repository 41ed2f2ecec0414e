//! Makes every flag of a command also an environment variable and a key in a TOML file.
//!
//! | source | form | precedence |
//! |---|---|---|
//! | command line | `--peer-listen 0.0.0.0:7000`, `--node.heartbeat 50ms` | highest |
//! | environment | `ORDERS_PEER_LISTEN=0.0.0.0:7000`, `ORDERS_NODE_HEARTBEAT=50ms` | |
//! | the file of `--config` | `peer-listen = "0.0.0.0:7000"`, `heartbeat = "50ms"` under `[node]` | lowest |
//!
//! The flag is the only definition. The values of the other sources are checked by the flag's
//! parser, so that an error names its line or its variable, and then become flags.
//!
//! ```no_run
//! use clap::{Args, Command, FromArgMatches};
//! use quorate_service::{MemberOptions, settings};
//!
//! let command = settings::configurable(MemberOptions::augment_args(Command::new("orders")), "orders");
//! let matches = settings::parse(command, "orders", std::env::args_os()).unwrap_or_else(|error| error.exit());
//! let options = MemberOptions::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
//! ```

mod environment;
mod file;
mod help;
mod setting;
mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_program::{command_line, printable};

use self::environment::{Environment, is_on_command_line, variable};
use self::setting::{CONFIG, Setting};
pub use self::template::template;

/// Adds `--config` to `command`, which is a program or one of its direct subcommands. [`parse`] then
/// reads its flags from the environment and from that file too.
///
/// `--help` then shows the usual flags of a member and the program's own flags, except for those
/// with [`Arg::hide_short_help`]. `--help-all` shows all flags.
pub fn configurable(command: Command, program: &str) -> Command {
    let help = format!(
        "A TOML file with settings, whose keys are the names of these flags. A variable such as {} \
         takes precedence over the file, and a flag over both",
        variable(program, "data")
    );
    let config = Arg::new(CONFIG)
        .long(CONFIG)
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .help(help)
        .help_heading(None)
        .display_order(0);
    help::in_two_levels(command.arg(config).args_override_self(true))
}

/// Parses `words`, which begin with the program's name. A [`configurable`] command also gets the
/// settings from the environment and from its file. The names of the variables begin with
/// `program`, in capitals. A name that is [nearly a setting](quorate_program::variables) is an
/// error.
pub fn parse(
    root: Command,
    program: &str,
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<ArgMatches, clap::Error> {
    let words = words.into_iter().map(Into::into).collect();
    parse_in(root, &Environment::new(program, env::vars_os()), words)
}

/// Returns a warning about each variable that begins with `program`, but is no setting of the
/// [`configurable`] `command`. Log the warnings once [`parse`] has selected the format of the log.
pub fn warnings(command: &Command, program: &str) -> Vec<String> {
    let environment = Environment::new(program, env::vars_os());
    let selection = environment.select(command).unwrap_or_default();
    selection.warnings.iter().map(|it| printable(it)).collect()
}

/// Refuses the variables of the [`configurable`] `command`, for another subcommand that runs a
/// member but reads only its flags. A variable whose flag is in `given` is allowed.
pub fn refuse_unread(
    command: &Command,
    program: &str,
    given: &ArgMatches,
) -> Result<(), clap::Error> {
    let environment = Environment::new(program, env::vars_os());
    environment.refuse_unread(command, given).map_err(invalid)
}

fn parse_in(
    root: Command,
    environment: &Environment,
    mut words: Vec<OsString>,
) -> Result<ArgMatches, clap::Error> {
    // The other sources may still provide the flags that are required.
    let given = command_line::try_match(root.clone().ignore_errors(true), words.clone())?;
    let (command, given, position) = match given.subcommand() {
        Some((name, given)) => {
            let is_name = |word: &OsString| word.to_string_lossy().trim() == name;
            let position = words.iter().skip(1).position(is_name);
            (root.find_subcommand(name), given, position.map(|at| at + 2))
        }
        None => (Some(&root), &given, Some(words.len().min(1))),
    };
    let is_configurable = |command: &&Command| command.get_arguments().any(setting::is_config);
    let (Some(command), Some(position)) = (command.filter(is_configurable), position) else {
        return command_line::try_match(root, words);
    };
    let settings = collect(command, given, environment).map_err(invalid)?;
    let flags = settings.values().flat_map(Setting::words);
    words.splice(position..position, flags);
    command_line::try_match(root, words).map_err(|error| with_origins(error, &settings))
}

/// Returns the settings of the file and the environment that the command line does not override, by
/// the name of their flag.
fn collect(
    command: &Command,
    given: &ArgMatches,
    environment: &Environment,
) -> Result<BTreeMap<String, Setting>, String> {
    let path = given.get_one::<PathBuf>(CONFIG).cloned();
    let mut settings = match path.or_else(|| environment.path(CONFIG)) {
        Some(path) => file::read(command, &path)?,
        None => Vec::new(),
    };
    settings.extend(environment.settings(command)?);
    environment.refuse_lost_credentials(command, |flag| {
        is_on_command_line(flag, given)
            || settings.iter().any(|it| it.flag.get_id() == flag.get_id())
    })?;
    // A flag's own variable, such as `QUORATE_LOG_FORMAT`, also takes precedence over the file.
    let is_overridden = |setting: &Setting| {
        given
            .value_source(setting.flag.get_id().as_str())
            .is_some_and(|source| source != ValueSource::DefaultValue)
    };
    settings.retain(|setting| !is_overridden(setting));
    let named = settings.into_iter().map(|it| (it.name().to_owned(), it));
    Ok(named.collect())
}

fn invalid(message: String) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, printable(&message) + "\n")
}

/// Adds to a conflict where its flags come from, because the user has not typed all of them.
fn with_origins(mut error: clap::Error, settings: &BTreeMap<String, Setting>) -> clap::Error {
    let kinds = [ContextKind::InvalidArg, ContextKind::PriorArg];
    let flags = kinds.into_iter().filter_map(|kind| error.get(kind));
    let origins: Vec<_> = flags
        .filter_map(|flag| {
            let flag = flag.to_string();
            let name = flag.strip_prefix("--")?.split(' ').next()?;
            let origin = printable(&settings.get(name)?.origin);
            Some(format!("--{name} is set by {origin}").into())
        })
        .collect();
    if !origins.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(origins));
    }
    error
}
