//! [`Choice`]: selects the engine that a node runs.

use quorate_consensus_api::{Engine, EngineName, LogStorage, StartError, StateMachine, Transport};

use crate::handle::Node;
use crate::start::builder::Builder;

/// Selects the engine that a node runs. Every engine implements this trait by selecting itself. A
/// program that includes several engines can implement it to select an engine at startup, based on
/// the existing log ([`Builder::engine_of_log`]).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a consensus engine",
    note = "enable a feature that brings one (`raft`, `multi-paxos` or `paxos`), or name one with `.engine::<E>()`"
)]
pub trait Choice: Sized {
    /// Starts the node on the selected engine.
    ///
    /// # Errors
    /// As [`Builder::start`].
    fn start<S, D, L, T>(builder: Builder<S, D, Self, L, T>) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        L: LogStorage,
        T: Transport;

    /// Returns the engine that [`start`](Self::start) selects for a log of the engine `of_log`, or
    /// for a new log. A [`Host`](crate::Host) needs the name before any group starts.
    fn name(of_log: Option<&str>) -> Option<EngineName> {
        let _ = of_log;
        None
    }
}

impl<E: Engine> Choice for E {
    fn start<S, D, L, T>(builder: Builder<S, D, Self, L, T>) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        L: LogStorage,
        T: Transport,
    {
        builder.start_engine()
    }

    fn name(_: Option<&str>) -> Option<EngineName> {
        Some(E::NAME)
    }
}
