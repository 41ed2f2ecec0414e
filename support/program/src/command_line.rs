//! Parses a command line with clap, and accepts for every flag what clap alone rejects.
//!
//! * A flag with `value_delimiter = ','` takes any [`list`].
//! * An environment variable that is empty counts as unset. Whitespace around its value is ignored.
//! * Whitespace around flags, subcommands, integers and choices is ignored. The last word of a line
//!   in a script with Windows line endings ends with a carriage return.
//!
//! Other arguments stay as they are, because whitespace may be part of a path, a password or a key.
//! A variable that is [nearly that of a flag](crate::variables) is an error.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::env;
use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, Parser};

use crate::variables::Variables;
use crate::{list, printable};

/// Parses the arguments and the environment of this process. Exits on `--help`, `--version` and
/// invalid arguments.
pub fn parse<P: Parser>() -> P {
    try_parse(P::command(), env::args_os()).unwrap_or_else(|error| error.exit())
}

/// Parses `words`, which begin with the program's name, and the environment of this process.
/// `command` must be derived from `P`.
pub fn try_parse<P: Parser>(
    mut command: Command,
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<P, clap::Error> {
    let matches = try_match(command.clone(), words)?;
    P::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// Parses `words` and the environment as [`try_parse`] does, for a `command` that is assembled at
/// run time.
pub fn try_match(
    command: Command,
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<ArgMatches, clap::Error> {
    try_match_in(command, &Variables::new(env::vars_os()), words)
}

/// Parses `words`, and checks the names of `variables`. clap reads the values from the process.
pub(crate) fn try_match_in(
    command: Command,
    variables: &Variables,
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<ArgMatches, clap::Error> {
    // Cleaning removes variables from their flags.
    let definition = command.clone();
    let command = with_clean_environment(command, variables);
    // Building copies global flags into the subcommands.
    let mut built = command.clone();
    built.build();
    let words = clean_words(&built, words.into_iter().map(Into::into));
    let matches = command.try_get_matches_from(words)?;
    let known = variable_names(&definition, &matches);
    let prefixes = known
        .iter()
        .filter_map(|name| name.split_inclusive('_').next());
    for prefix in prefixes.collect::<BTreeSet<_>>() {
        // Several programs share a prefix such as `QUORATE_`, so other names cause no warning.
        variables.select(prefix, &known).map_err(|message| {
            clap::Error::raw(ErrorKind::InvalidValue, printable(&message) + "\n")
        })?;
    }
    Ok(matches)
}

/// Returns the variables of the flags of `command`, and of the subcommands that `matches` selects.
fn variable_names(command: &Command, matches: &ArgMatches) -> Vec<String> {
    let mut names = matches
        .subcommand()
        .and_then(|(name, matches)| Some(variable_names(command.find_subcommand(name)?, matches)))
        .unwrap_or_default();
    let own = command.get_arguments().filter_map(Arg::get_env);
    names.extend(own.map(|name| name.to_string_lossy().into_owned()));
    names.sort();
    names.dedup();
    names
}

/// Returns `command` with the values of its environment variables cleaned, also in its subcommands.
fn with_clean_environment(command: Command, variables: &Variables) -> Command {
    let clean = |arg: Arg| {
        let name = arg.get_env().and_then(OsStr::to_str);
        if name.is_some_and(|name| variables.is_injected(name)) {
            return arg.env(None);
        }
        let Some(value) = arg.get_env().and_then(|name| env::var(name).ok()) else {
            return arg;
        };
        match clean_value(&arg, value.trim()) {
            clean if clean.is_empty() => arg.env(None),
            clean if clean == value => arg,
            // clap cannot be given another value of a variable. A default has the same precedence.
            clean => arg.env(None).default_value(clean).required(false),
        }
    };
    command
        .mut_args(clean)
        .mut_subcommands(|command| with_clean_environment(command, variables))
}

/// Follows `words` through the subcommands, and cleans each word according to its role. Unknown
/// words stay, so that clap reports them.
fn clean_words(mut command: &Command, mut words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut clean: Vec<OsString> = words.next().into_iter().collect();
    let mut position = 0;
    while let Some(word) = words.next() {
        let text = word.to_str().unwrap_or_default();
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (text.trim(), None),
        };
        if let Some(flag) = find_flag(command, name) {
            clean.push(match value {
                Some(value) => format!("{name}={}", clean_value(flag, value)).into(),
                None => name.into(),
            });
            if value.is_none() && flag.get_action().takes_values() {
                clean.extend(words.next().map(|word| clean_word(flag, word)));
            }
        } else if let Some(subcommand) = command.find_subcommand(text.trim()) {
            clean.push(text.trim().into());
            command = subcommand;
            position = 0;
        } else {
            let positional = match command.get_positionals().nth(position) {
                Some(arg) if !text.starts_with('-') && !arg.is_trailing_var_arg_set() => arg,
                _ => {
                    clean.push(word);
                    break;
                }
            };
            clean.push(clean_word(positional, word));
            position += 1;
        }
    }
    clean.extend(words);
    clean
}

/// Returns the flag that `word` names, such as `--endpoint` or `-e`.
fn find_flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|arg| match word.strip_prefix("--") {
            Some(long) => {
                arg.get_long() == Some(long)
                    || arg.get_all_aliases().is_some_and(|all| all.contains(&long))
            }
            None => arg
                .get_short()
                .is_some_and(|short| word == format!("-{short}")),
        })
}

fn clean_word(arg: &Arg, word: OsString) -> OsString {
    match word.into_string() {
        Ok(text) => clean_value(arg, &text).into(),
        Err(not_unicode) => not_unicode,
    }
}

/// Normalizes a list, and trims an integer or a choice. Returns any other value unchanged.
pub fn clean_value(arg: &Arg, value: &str) -> String {
    let integers = [
        TypeId::of::<u8>(),
        TypeId::of::<u16>(),
        TypeId::of::<u32>(),
        TypeId::of::<u64>(),
        TypeId::of::<usize>(),
    ];
    let is_integer = integers
        .into_iter()
        .any(|integer| arg.get_value_parser().type_id() == integer);
    if arg.get_value_delimiter() == Some(',') {
        list::split(value).join(",")
    } else if is_integer || !arg.get_possible_values().is_empty() {
        value.trim().to_owned()
    } else {
        value.to_owned()
    }
}
