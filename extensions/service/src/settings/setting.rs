//! [`Setting`]: the checked value of a flag, from a file or from the environment.

use std::any::TypeId;
use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::{ArgAction, PossibleValue};
use clap::{Arg, Command};
use quorate_program::command_line::clean_value;

use crate::configs::value::boolean;

/// The name and the ID of the flag that names the file.
pub(super) const CONFIG: &str = "config";

/// The value of a flag that was not given on the command line.
pub(super) struct Setting {
    pub(super) flag: Arg,
    /// The line or the variable that has the value, for messages.
    pub(super) origin: String,
    /// The flag's values. A switch has an empty value if it is on, and no value if it is off.
    values: Vec<String>,
}

impl Setting {
    /// Checks `values` with the parser of `flag`. An error begins with `origin`.
    pub(super) fn new(flag: &Arg, origin: String, values: Vec<String>) -> Result<Self, String> {
        match check(flag, values) {
            Ok(values) => Ok(Self {
                flag: flag.clone(),
                origin,
                values,
            }),
            Err(problem) => Err(format!("{origin}: {problem}")),
        }
    }

    /// Returns the name of the flag, without its dashes.
    pub(super) fn name(&self) -> &str {
        self.flag.get_long().unwrap_or_default()
    }

    /// Returns the words of a command line that have the same effect.
    pub(super) fn words(&self) -> impl Iterator<Item = OsString> {
        self.values.iter().map(|value| word(&self.flag, value))
    }
}

pub(super) fn is_config(flag: &Arg) -> bool {
    flag.get_id() == CONFIG
}

/// Returns whether `flag` takes no value.
pub(super) fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values()
}

/// Returns whether `flag` may have several values.
pub(super) fn is_list(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::Append)
}

/// Returns the flags of `command` that are settings, with their names.
pub(super) fn flags(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let is_setting = |flag: &&Arg| {
        let has_value = matches!(
            flag.get_action(),
            ArgAction::Set | ArgAction::Append | ArgAction::SetTrue | ArgAction::SetFalse
        );
        has_value && !is_config(flag)
    };
    let flags = command.get_arguments().filter(is_setting);
    flags.filter_map(|flag| Some((flag.get_long()?, flag)))
}

fn word(flag: &Arg, value: &str) -> OsString {
    let name = flag.get_long().unwrap_or_default();
    if is_switch(flag) {
        format!("--{name}").into()
    } else {
        format!("--{name}={value}").into()
    }
}

/// Returns the values for [`Setting::values`], or the reason why `flag` does not take `values`.
fn check(flag: &Arg, mut values: Vec<String>) -> Result<Vec<String>, String> {
    let name = flag.get_long().unwrap_or_default();
    if values.len() != 1 && !is_list(flag) {
        return Err(format!("{name} takes a single value"));
    }
    for value in &mut values {
        let invalid = |problem| format!("invalid value {value:?} for {name}: {problem}");
        if is_switch(flag) {
            let is_on = boolean(value).map_err(invalid)?;
            return Ok(is_on.then(String::new).into_iter().collect());
        }
        if value.starts_with("~/") && flag.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            return Err(invalid(
                "only a shell expands ~; write the whole path".to_owned(),
            ));
        }
        let clean = clean_value(flag, value);
        parse_alone(flag, &clean).map_err(invalid)?;
        *value = clean;
    }
    Ok(values)
}

/// Runs the parser of `flag`, without the rules between flags.
fn parse_alone(flag: &Arg, value: &str) -> Result<(), String> {
    let alone = Arg::new("value")
        .long("value")
        .value_parser(flag.get_value_parser().clone())
        .value_delimiter(flag.get_value_delimiter())
        .ignore_case(flag.is_ignore_case_set());
    let command = Command::new("").no_binary_name(true).arg(alone);
    let Err(error) = command.try_get_matches_from([format!("--value={value}")]) else {
        return Ok(());
    };
    let choices = flag.get_possible_values();
    let choices: Vec<_> = choices.iter().map(PossibleValue::get_name).collect();
    Err(match error.source() {
        Some(cause) => cause.to_string(),
        None if choices.is_empty() => "write a value, or leave the setting out".to_owned(),
        None => format!("write one of {}", choices.join(", ")),
    })
}
