//! The engine that a test selects at run time, so that one build tests every engine.
//!
//! The variable `QUORATE_ENGINE` names the engine. Without the variable, the engine is
//! [`DefaultEngine`].

use std::env;

use quorate::engine::{Capabilities, DefaultEngine, Engine, EngineName};
use quorate::runtime::EngineChoice;
use quorate::storage::LogStorage;
use quorate::transport::Transport;
use quorate::{Builder, StartError, StateMachine};

use crate::engines::{Needs, is_capable};

/// Evaluates an expression in which the type `$E` is the selected engine.
macro_rules! with_engine {
    ($E:ident => $body:expr) => {
        match env::var("QUORATE_ENGINE").as_deref().unwrap_or(DefaultEngine::NAME.0) {
            #[cfg(feature = "raft")]
            "raft" => with_engine!($E = quorate::Raft => $body),
            #[cfg(feature = "multi-paxos")]
            "multi-paxos" => with_engine!($E = quorate::MultiPaxos => $body),
            #[cfg(feature = "paxos")]
            "paxos" => with_engine!($E = quorate::Paxos => $body),
            other => panic!("QUORATE_ENGINE is {other:?}, but no such engine is compiled in"),
        }
    };
    ($E:ident = $engine:ty => $body:expr) => {{
        type $E = $engine;
        $body
    }};
}

/// The selected engine, for [`Builder::engine`].
#[derive(Clone, Copy, Debug)]
pub struct Selected;

impl EngineChoice for Selected {
    fn start<S: StateMachine, D, L: LogStorage, T: Transport>(
        builder: Builder<S, D, Self, L, T>,
    ) -> Result<quorate_node::Node<S, D>, StartError> {
        with_engine!(E => builder.engine::<E>().start())
    }

    fn name(_of_log: Option<&str>) -> Option<EngineName> {
        Some(name())
    }
}

/// Returns the name of the selected engine.
pub fn name() -> EngineName {
    with_engine!(E => E::NAME)
}

/// Returns the capabilities of the selected engine.
pub fn capabilities() -> Capabilities {
    with_engine!(E => E::CAPABILITIES)
}

/// Returns true if the selected engine can run `test`. See
/// [`engines::can_take`](crate::engines::can_take).
#[track_caller]
pub fn can_take(test: &str, needs: Needs) -> bool {
    is_capable(name(), capabilities(), test, needs)
}
