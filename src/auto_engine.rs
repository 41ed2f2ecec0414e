//! [`AutoEngine`]: selects the engine of a node whose service names none.

use std::sync::Once;

use quorate_node::internal::BuilderInternals;
use quorate_node::{Builder, Choice};

#[cfg(feature = "multi-paxos")]
use crate::MultiPaxos;
#[cfg(feature = "paxos")]
use crate::Paxos;
#[cfg(feature = "raft")]
use crate::Raft;
use crate::engine::{DefaultEngine, Engine, EngineName};
use crate::storage::LogStorage;
use crate::transport::Transport;
use crate::{StartError, StateMachine};

/// Selects the engine that wrote the node's log, or [`DefaultEngine`] for a new log.
///
/// Cargo unifies the features of all crates in a program. Because the log decides, a dependency
/// that enables another engine does not prevent a node from opening its log.
#[derive(Clone, Copy, Debug)]
pub struct AutoEngine;

impl Choice for AutoEngine {
    fn start<S, D, L, T>(
        builder: Builder<S, D, Self, L, T>,
    ) -> Result<quorate_node::Node<S, D>, StartError>
    where
        S: StateMachine,
        L: LogStorage,
        T: Transport,
    {
        match builder.engine_of_log()?.as_deref() {
            #[cfg(feature = "raft")]
            Some(name) if name == Raft::NAME.0 => builder.engine::<Raft>().start(),
            #[cfg(feature = "multi-paxos")]
            Some(name) if name == MultiPaxos::NAME.0 => builder.engine::<MultiPaxos>().start(),
            #[cfg(feature = "paxos")]
            Some(name) if name == Paxos::NAME.0 => builder.engine::<Paxos>().start(),
            _ => {
                warn_if_ambiguous();
                builder.engine_by_default::<DefaultEngine>().start()
            }
        }
    }

    fn name(of_log: Option<&str>) -> Option<EngineName> {
        Some(
            ENABLED
                .iter()
                .copied()
                .find(|name| Some(name.0) == of_log)
                .unwrap_or(DefaultEngine::NAME),
        )
    }
}

const ENABLED: &[EngineName] = &[
    #[cfg(feature = "raft")]
    Raft::NAME,
    #[cfg(feature = "multi-paxos")]
    MultiPaxos::NAME,
    #[cfg(feature = "paxos")]
    Paxos::NAME,
];

/// Warns if this build has several engines. The warning appears once, because a host may start
/// thousands of groups.
fn warn_if_ambiguous() {
    static WARNING: Once = Once::new();
    if ENABLED.len() > 1 {
        WARNING.call_once(|| {
            let default = DefaultEngine::NAME;
            tracing::warn!("this build has several engines, and a new log gets {default} by default; select the engine explicitly, the same on all members");
        });
    }
}
