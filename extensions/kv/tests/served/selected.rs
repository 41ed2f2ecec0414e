//! The engine that `QUORATE_ENGINE` names, or else the default engine.
//!
//! `quorate_tests::selected` has only the engines in the features of `tests`. A feature of kv cannot enable
//! those features, because `cargo install` rejects a feature that names a dev-dependency.

use std::env;

use quorate::engine::{Capabilities, Engine, EngineName};
use quorate_tests::engines::{self, Needs};

/// The engine that kv's own features select.
pub(crate) const DEFAULT: EngineName = <quorate::engine_by_feature!()>::NAME;

/// The properties of an engine that the tests read.
struct Properties {
    name: EngineName,
    capabilities: Capabilities,
    can_take: fn(&str, Needs) -> bool,
}

impl Properties {
    const fn of<E: Engine>() -> Self {
        Self {
            name: E::NAME,
            capabilities: E::CAPABILITIES,
            // The closure makes this suite the caller, which a function pointer would hide.
            can_take: |test, needs| engines::can_take::<E>(test, needs),
        }
    }
}

const ENABLED: &[Properties] = &[
    #[cfg(feature = "raft")]
    Properties::of::<quorate::Raft>(),
    #[cfg(feature = "multi-paxos")]
    Properties::of::<quorate::MultiPaxos>(),
    #[cfg(feature = "paxos")]
    Properties::of::<quorate::Paxos>(),
];

fn selected() -> &'static Properties {
    let name = env::var("QUORATE_ENGINE").unwrap_or_else(|_| DEFAULT.0.to_owned());
    let engine = ENABLED.iter().find(|engine| engine.name.0 == name);
    engine
        .unwrap_or_else(|| panic!("QUORATE_ENGINE is {name:?}, but no such engine is compiled in"))
}

pub(crate) fn name() -> EngineName {
    selected().name
}

pub(crate) fn capabilities() -> Capabilities {
    selected().capabilities
}

/// Calls [`engines::can_take`] for the selected engine.
pub(crate) fn can_take(test: &str, needs: Needs) -> bool {
    (selected().can_take)(test, needs)
}
