//! [`Choice`]: which engine a node is to run.

use consensus_api::{Engine, EngineName, LogStorage, StartError, StateMachine, Transport};

use crate::handle::Node;
use crate::start::builder::Builder;

/// The engine that a node is to run: every engine chooses itself. A program that bundles several may choose among them when a node is
/// started, by the existing log ([`Builder::engine_of_log`]).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a consensus engine",
    note = "enable a feature that brings one (`raft`, `multi-paxos` or `paxos`), or name one with `.engine::<E>()`"
)]
pub trait Choice: Sized {
    /// Starts the node on the engine chosen.
    ///
    /// # Errors
    /// As [`Builder::start`].
    fn start<S, D, L, T>(builder: Builder<S, D, Self, L, T>) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        L: LogStorage,
        T: Transport;

    /// The engine that [`start`](Self::start) runs on a log of that engine, or on a new one. A [`Host`](crate::Host) needs to know.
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
