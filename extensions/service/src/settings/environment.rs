//! [`Environment`]: the settings in environment variables.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::Command;

use crate::settings::setting::{self, CONFIG, Setting};

/// The environment variables whose names begin with the program's name. An empty variable counts as
/// unset.
pub(super) struct Environment {
    program: String,
    variables: BTreeMap<String, OsString>,
}

/// Returns the name of the variable for a flag of `program`, such as `ORDERS_NODE_HEARTBEAT`.
pub(super) fn variable(program: &str, flag: &str) -> String {
    let name = format!("{program}_{flag}").to_ascii_uppercase();
    name.replace(|sign: char| !sign.is_ascii_alphanumeric(), "_")
}

impl Environment {
    pub(super) fn new(program: &str, all: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let prefix = variable(program, "");
        let own = all.into_iter().filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            let is_set = !value.to_string_lossy().trim().is_empty();
            (name.starts_with(&prefix) && is_set).then_some((name, value))
        });
        Self {
            program: program.to_owned(),
            variables: own.collect(),
        }
    }

    /// Returns the value of `flag` as a path.
    pub(super) fn path(&self, flag: &str) -> Option<PathBuf> {
        let value = self.variables.get(&variable(&self.program, flag))?;
        Some(value.to_str().map_or(value.into(), |it| it.trim().into()))
    }

    /// Returns the settings of `command`. An error names the variable.
    ///
    /// Other variables with the program's prefix are ignored, because Kubernetes sets some for each
    /// service. But a name that is almost that of a setting is an error: the setting might have
    /// protected a port.
    pub(super) fn settings(&self, command: &Command) -> Result<Vec<Setting>, String> {
        let mut known = BTreeMap::from([(variable(&self.program, CONFIG), None)]);
        for (long, flag) in setting::flags(command) {
            for name in flag.get_all_aliases().into_iter().flatten().chain([long]) {
                known.insert(variable(&self.program, name), Some(flag));
            }
        }
        let mut settings: Vec<Setting> = Vec::new();
        for (name, value) in &self.variables {
            let flag = match known.get(name) {
                Some(Some(flag)) => flag,
                Some(None) => continue,
                None => match known.keys().find(|known| self.is_misspelt(name, known)) {
                    Some(meant) => {
                        return Err(format!("{name} is no setting; did you mean {meant}?"));
                    }
                    None => continue,
                },
            };
            let value = value.to_str().ok_or(format!("{name} is not UTF-8"))?;
            let setting = Setting::new(flag, name.clone(), vec![value.trim().to_owned()])?;
            if let Some(other) = settings.iter().find(|it| it.name() == setting.name()) {
                return Err(format!("{name} and {} are the same setting", other.origin));
            }
            settings.push(setting);
        }
        Ok(settings)
    }

    /// Returns whether `name` differs from `known` by one character. A setting of a single word,
    /// such as `ID`, is that close to too many other names.
    fn is_misspelt(&self, name: &str, known: &str) -> bool {
        let has_several_words = known[variable(&self.program, "").len()..].contains('_');
        has_several_words && strsim::damerau_levenshtein(name, known) == 1
    }
}
