//! Parses etcd's flags: with one or two dashes, with `=` or a space, or as environment variables
//! such as `ETCD_NAME`, or from a file.

mod file;
mod gateway;
mod limits;
mod operators;
mod ports;
mod quota;
mod recovery;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod url;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use ports::Port;
use quorate_program::variables::Variables;
use quorate_program::{Explanation, LogFormat, Logging};
pub use recovery::RestoreFlags;
pub use settings::{EngineChoice, Settings};
use table::{Effect, TABLE};
pub use tls::{ClientTlsSettings, PeerEncryption, PeerTlsSettings, SelfSigned};
use tracing::Level;
pub use url::{dialled_address, host, socket_path};

/// The start of the name of each flag's variable.
const VARIABLE_PREFIX: &str = "ETCD_";

/// The flags that were given, by name.
#[derive(Clone, Default, Debug)]
pub struct Flags {
    values: BTreeMap<&'static str, String>,
    /// A flag of etcd's discovery service, as the operator wrote it.
    discovery: Option<String>,
    /// Warnings about ignored flags, to be logged at startup.
    pub warnings: Vec<String>,
}

/// A flag from the command line or from the environment.
struct GivenFlag {
    entry: &'static table::Entry,
    value: String,
    /// The flag or the variable as the operator wrote it, for messages.
    spelling: String,
}

/// The action that the command line requests.
#[derive(Debug)]
pub enum Action {
    /// Run a member.
    Member(Flags),
    /// Run three members on this machine.
    Local(Flags),
    /// Initialize a member of a new cluster from this snapshot file.
    Restore(PathBuf, Flags),
    /// Print this text: the help or the version.
    Text(String),
}

impl Action {
    /// Parses the arguments after the program name, and the environment.
    ///
    /// # Errors
    /// A message that names the flag and the remedy.
    pub fn read(
        arguments: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, Explanation> {
        let mut given = Vec::new();
        let mut arguments = arguments.into_iter().peekable();
        let is_local = arguments
            .next_if(|word| word.trim_end() == "local")
            .is_some();
        let snapshot_file = match arguments.next_if(|word| word == "restore") {
            Some(_) => Some(arguments.next().ok_or_else(|| {
                Explanation::new("restore needs a file: restore FILE --name=...")
            })?),
            None => None,
        };
        while let Some(argument) = arguments.next() {
            let Some(flag) = argument
                .strip_prefix("--")
                .or_else(|| argument.strip_prefix('-'))
            else {
                return Err(Explanation::new(format!("{argument:?} is not a flag"))
                    .with_remedy("flags begin with --, and --help lists them"));
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag.trim_end(), None),
            };
            match name {
                "help" | "h" => return Ok(Self::Text(table::help())),
                "version" => return Ok(Self::Text(version())),
                _ => {}
            }
            let entry = table::find(name).ok_or_else(|| {
                Explanation::new(format!("--{name} is not a flag of etcd or quorate-etcd"))
                    .with_remedy("--help lists the flags")
            })?;
            let value = match value {
                Some(value) => value,
                // As in etcd, a boolean flag does not consume the next argument.
                None if entry.is_switch => "true".to_owned(),
                None => arguments
                    .next()
                    .ok_or_else(|| format!("--{name} needs a value: --{name}=VALUE"))?,
            };
            given.push(GivenFlag {
                entry,
                value,
                spelling: format!("--{name}"),
            });
        }
        let flags = Flags::merge(given, environment, snapshot_file.is_some())?;
        Ok(match snapshot_file {
            Some(file) => Self::Restore(file.into(), flags),
            None if is_local => Self::Local(flags),
            None => Self::Member(flags),
        })
    }
}

/// Returns warnings about `variables`, which name no flag. Images and charts set such variables for
/// their scripts, so only a name that is nearly that of a flag with an effect is an error.
fn check_unknown(variables: &Variables, flags: &Flags) -> Result<Vec<String>, String> {
    let variable = |name: &str| {
        let name = name.to_ascii_uppercase().replace('-', "_");
        format!("{VARIABLE_PREFIX}{name}")
    };
    let known: Vec<_> = table::names_with_effect().map(variable).collect();
    let given = table::names_with_effect().filter(|name| flags.given(name).is_some());
    let given: Vec<_> = given.map(variable).collect();
    let warnings = variables.select(VARIABLE_PREFIX, &known)?.warnings;
    variables.refuse_lost_credentials(VARIABLE_PREFIX, &known, &given)?;
    Ok(warnings)
}

/// Returns true if Go parses `value` as the boolean `false`.
fn is_off(value: &str) -> bool {
    matches!(value, "0" | "f" | "F" | "false" | "FALSE" | "False")
}

/// Returns true if Go parses `value` as the boolean `true`.
fn is_on(value: &str) -> bool {
    matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

fn version() -> String {
    format!(
        "quorate-etcd {}\nspeaks as etcd {}\n",
        env!("CARGO_PKG_VERSION"),
        quorate_etcd::VERSION
    )
}

impl Flags {
    /// Combines the sources of flags as etcd does. A flag takes precedence over its variable, and a
    /// configuration file replaces all flags and variables. With `extends_file`, as for `restore`,
    /// the flags take precedence over the file instead.
    fn merge(
        mut given: Vec<GivenFlag>,
        environment: impl IntoIterator<Item = (String, String)>,
        extends_file: bool,
    ) -> Result<Self, Explanation> {
        let mut flags = Self::default();
        let mut others = Vec::new();
        // The flags of the command line come first in `given`, and the variables follow.
        let arguments = given.len();
        for (variable, value) in environment {
            let name = variable.strip_prefix(VARIABLE_PREFIX);
            match name.and_then(|name| table::find(&name.to_ascii_lowercase().replace('_', "-"))) {
                Some(entry) if given.iter().any(|given| given.entry.name == entry.name) => {}
                Some(entry) => given.push(GivenFlag {
                    entry,
                    value,
                    spelling: variable,
                }),
                None => others.push((variable, value)),
            }
        }
        let file = given
            .iter()
            .rfind(|given| given.entry.name == "config-file")
            .map(|file| file.value.trim());
        let file = file.filter(|path| !path.is_empty());
        if let Some(path) = file {
            flags.read_file(path)?;
        }
        for (position, flag) in given.iter().enumerate() {
            let GivenFlag {
                entry,
                value,
                spelling,
            } = flag;
            match file {
                _ if entry.name == "config-file" => {}
                Some(path) if !(extends_file && position < arguments) => {
                    flags.warnings.push(format!(
                        "{spelling} is ignored because of --config-file, as in etcd; set it in {path}"
                    ));
                }
                _ => flags.set(entry, value.trim(), spelling)?,
            }
        }
        let unknown = check_unknown(&Variables::new(others), &flags)?;
        flags.warnings.extend(unknown);
        Ok(flags)
    }

    /// Records a flag's value, warns about it or rejects it. `given_as` is the operator's spelling,
    /// for messages.
    fn set(
        &mut self,
        entry: &'static table::Entry,
        value: &str,
        given_as: &str,
    ) -> Result<(), String> {
        let is_off = value.is_empty()
            || entry.is_switch && is_off(value)
            || (entry.name, value) == ("proxy", "off");
        match entry.effect {
            Effect::Supported { .. } if entry.is_switch && !is_off && !is_on(value) => {
                return Err(format!("{given_as} is {value:?}: write true or false"));
            }
            // etcd has no such flag, so no chart writes it without a value.
            Effect::Supported { .. } if entry.name == "peer-secret-file" && value.is_empty() => {
                return Err(format!(
                    "{given_as} is empty; give it a value, or leave it out to run without this credential"
                ));
            }
            Effect::Supported { .. } => {
                self.values.insert(entry.name, value.to_owned());
            }
            Effect::Ignored(why) if !is_off => {
                self.warnings
                    .push(format!("{given_as} has no effect here: {why}"));
            }
            Effect::Refused(remedy) if !is_off => {
                return Err(format!("{given_as} is not supported: {remedy}"));
            }
            Effect::Discovery if !is_off => self.discovery = Some(given_as.to_owned()),
            _ => {}
        }
        Ok(())
    }

    /// Returns a flag's value or its default. An empty value counts as absent, because Helm charts
    /// write such values.
    fn value(&self, name: &str) -> &str {
        let default = || match table::find(name).map(|entry| entry.effect) {
            Some(Effect::Supported { default, .. }) => default,
            _ => "",
        };
        self.given(name).unwrap_or_else(default)
    }

    /// Returns a flag's value, unless the flag is absent or empty.
    fn given(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    fn is_on(&self, name: &str) -> bool {
        is_on(self.value(name))
    }

    /// Returns the logging setup that `--log-level` and `--log-format` select.
    ///
    /// # Errors
    /// A message that lists the valid values.
    pub fn logging(&self) -> Result<Logging, String> {
        let format = match self.given("log-format") {
            // The format of the log is no reason to keep a member down.
            Some(name) => name.parse().unwrap_or_else(|remedy| {
                eprintln!("--log-format={name:?} is ignored: {remedy}");
                LogFormat::Text
            }),
            None => LogFormat::from_environment()?,
        };
        let level =
            self.given("log-level")
                .map(|level| match level.to_ascii_lowercase().as_str() {
                    "dpanic" | "panic" | "fatal" => Ok(Level::ERROR),
                    name => name.parse().map_err(|_| {
                        format!("--log-level={level}: write error, warn, info or debug")
                    }),
                });
        Ok(Logging::new(format).level(level.transpose()?))
    }

    /// Returns these flags with `name` set to `value`.
    #[must_use]
    fn with_value(mut self, name: &'static str, value: String) -> Self {
        debug_assert!(TABLE.iter().any(|entry| entry.name == name));
        self.values.insert(name, value);
        self
    }
}
