//! [`Engine`]: the choice of an engine at run time.

use std::ffi::OsStr;

use clap::builder::{EnumValueParser, PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, Command, ValueEnum};
use quorate::engine::{Engine as _, EngineName};
use quorate_program::Explanation;

/// A consensus engine. Each variant needs the Cargo feature of its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
#[non_exhaustive]
pub enum Engine {
    /// Raft
    #[cfg(feature = "raft")]
    Raft,
    /// Multi-Paxos
    #[cfg(feature = "multi-paxos")]
    MultiPaxos,
    /// Single-decree Paxos, which has no leader
    #[cfg(feature = "paxos")]
    Paxos,
}

impl Engine {
    /// Returns the name that logs and the status have for this engine.
    pub const fn name(self) -> &'static str {
        match self {
            #[cfg(feature = "raft")]
            Self::Raft => quorate::Raft::NAME.0,
            #[cfg(feature = "multi-paxos")]
            Self::MultiPaxos => quorate::MultiPaxos::NAME.0,
            #[cfg(feature = "paxos")]
            Self::Paxos => quorate::Paxos::NAME.0,
        }
    }

    /// Returns the engine with this [name](Self::name), if it is compiled in.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let engines = Self::value_variants().iter();
        engines.copied().find(|engine| engine.name() == name)
    }

    /// Returns the engine of a new log in a program with this `default`. No other engine replaces a
    /// missing default, because any dependency can change which engines are compiled in.
    pub(crate) fn of_new_log(default: EngineName) -> Result<Self, Explanation> {
        Self::named(default.0).ok_or_else(|| {
            let cause = format!("this program was built without its default engine, {default}");
            Explanation::new(cause).with_remedy(
                "pass --engine, or build the program with that engine's feature of quorate-service",
            )
        })
    }
}

/// The Cargo features of the engines, which are also the values of `--engine`.
const FEATURES: [&str; 3] = ["raft", "multi-paxos", "paxos"];

/// The parser of `--engine`, for the engines `E` that are compiled in. For another engine, the error
/// names the Cargo feature.
#[derive(Clone, Debug)]
pub struct EngineParser<E: ValueEnum + Send + Sync + 'static>(EnumValueParser<E>);

impl<E: ValueEnum + Send + Sync + 'static> Default for EngineParser<E> {
    fn default() -> Self {
        Self(EnumValueParser::new())
    }
}

impl<E: ValueEnum + Send + Sync + 'static> TypedValueParser for EngineParser<E> {
    type Value = E;

    fn parse_ref(
        &self,
        command: &Command,
        flag: Option<&Arg>,
        value: &OsStr,
    ) -> Result<E, clap::Error> {
        let parsed = self.0.parse_ref(command, flag, value);
        match FEATURES.iter().find(|it| value.eq_ignore_ascii_case(it)) {
            Some(feature) if parsed.is_err() => {
                let cause = format!(
                    "this program was built without that engine; build it with the Cargo feature `{feature}`"
                );
                let refusal = StringValueParser::new().try_map(move |_| Err(cause.clone()));
                refusal.parse_ref(command, flag, value)
            }
            _ => parsed,
        }
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// The engine of a new log if neither the program nor its operator names an engine.
pub(crate) const DEFAULT_ENGINE: EngineName = EngineName("raft");

/// Gives `--engine` its help, which names the program's `default`. The flag has no default value,
/// because an existing log keeps its engine.
#[cfg(feature = "program")]
pub(crate) fn describe_engine_flag(flag: Arg, default: EngineName) -> Arg {
    flag.help(format!(
        "The consensus engine, the same on every node. By default the engine of the existing log, \
         or {default} for a new log"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_engine_that_is_not_compiled_in_gets_no_substitute() {
        let error = Engine::of_new_log(EngineName("solo")).unwrap_err();
        assert!(error.to_string().contains("default engine, solo"));
    }
}
