//! [`Environment`]: the settings in environment variables.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use quorate_program::variables::{Selection, Variables};

use crate::settings::setting::{self, CONFIG, Setting};

/// The environment variables whose names begin with the program's name. An empty variable counts as
/// unset, unless a port would lose its credential.
pub(super) struct Environment {
    program: String,
    variables: Variables,
}

/// Returns the name of the variable for a flag of `program`, such as `ORDERS_NODE_HEARTBEAT`.
pub(super) fn variable(program: &str, flag: &str) -> String {
    let name = format!("{program}_{flag}").to_ascii_uppercase();
    name.replace(|sign: char| !sign.is_ascii_alphanumeric(), "_")
}

/// Returns whether `given` has `flag`. The flag may belong to another subcommand.
pub(super) fn is_on_command_line(flag: &Arg, given: &ArgMatches) -> bool {
    let id = given.ids().find(|id| *id == flag.get_id());
    id.and_then(|id| given.value_source(id.as_str())) == Some(ValueSource::CommandLine)
}

impl Environment {
    pub(super) fn new(program: &str, all: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        Self {
            program: program.to_owned(),
            variables: Variables::new(all),
        }
    }

    /// Returns the value of `flag` as a path.
    pub(super) fn path(&self, flag: &str) -> Option<PathBuf> {
        let value = self.variables.get(&variable(&self.program, flag))?;
        Some(value.to_str().map_or(value.into(), |it| it.trim().into()))
    }

    /// Returns the settings of `command`. An error names the variable.
    pub(super) fn settings(&self, command: &Command) -> Result<Vec<Setting>, String> {
        let flags = self.flags(command);
        let mut settings: Vec<Setting> = Vec::new();
        for (name, value) in self.select(command)?.settings {
            let Some(flag) = flags.get(name).filter(|flag| !setting::is_config(flag)) else {
                continue;
            };
            let value = value.to_str().ok_or(format!("{name} is not UTF-8"))?;
            let setting = Setting::new(flag, name.to_owned(), vec![value.trim().to_owned()])?;
            if let Some(other) = settings.iter().find(|it| it.name() == setting.name()) {
                return Err(format!("{name} and {} are the same setting", other.origin));
            }
            settings.push(setting);
        }
        Ok(settings)
    }

    /// Refuses a setting of `command` whose flag is not on the command line `given`, which belongs
    /// to a subcommand that reads no variables.
    pub(super) fn refuse_unread(
        &self,
        command: &Command,
        given: &ArgMatches,
    ) -> Result<(), String> {
        let flags = self.flags(command);
        let is_given = |flag: &&Arg| is_on_command_line(flag, given);
        let mut names = self.select(command)?.settings.into_iter().map(|it| it.0);
        match names.find(|name| !flags.get(*name).is_some_and(is_given)) {
            Some(name) => Err(format!(
                "only the subcommand `{}` reads {name}; use that subcommand, or replace the variable with its flag",
                command.get_name()
            )),
            None => self.refuse_lost_credentials(command, |flag| is_given(&flag)),
        }
    }

    /// Refuses a variable that was probably meant to set a credential of `command`, unless the flag
    /// of that credential `has_value`.
    pub(super) fn refuse_lost_credentials(
        &self,
        command: &Command,
        has_value: impl Fn(&Arg) -> bool,
    ) -> Result<(), String> {
        let flags = self.flags(command);
        let known: Vec<_> = flags.keys().cloned().collect();
        let given = flags.into_iter().filter(|(_, flag)| has_value(flag));
        let given: Vec<_> = given.map(|(name, _)| name).collect();
        let prefix = variable(&self.program, "");
        self.variables
            .refuse_lost_credentials(&prefix, &known, &given)
    }

    /// Returns the variables with the program's prefix. A name that is nearly a setting of
    /// `command` is an error.
    pub(super) fn select(&self, command: &Command) -> Result<Selection<'_>, String> {
        let known: Vec<_> = self.flags(command).into_keys().collect();
        self.variables.select(&variable(&self.program, ""), &known)
    }

    /// Returns the settings of `command` and its `--config`, by the names of their variables.
    fn flags<'a>(&self, command: &'a Command) -> BTreeMap<String, &'a Arg> {
        let config = command.get_arguments().find(|it| setting::is_config(it));
        let mut flags = BTreeMap::new();
        for (long, flag) in setting::flags(command).chain(config.map(|flag| (CONFIG, flag))) {
            for name in flag.get_all_aliases().into_iter().flatten().chain([long]) {
                flags.insert(variable(&self.program, name), flag);
            }
        }
        flags
    }
}
