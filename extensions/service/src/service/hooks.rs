//! [`Hooks`]: the code that a service adds to each of its members.

use std::error::Error;
use std::fmt;
use std::marker::PhantomData;

use axum::Router;
use clap::{ArgMatches, FromArgMatches};
use futures::future::BoxFuture;
use quorate::machine::Failure;
use quorate::{Node, StateMachine};
use quorate_program::Explanation;

use crate::configs::Configs;
use crate::member::MemberSetup;
use crate::member::jobs::Stopping;
use crate::service::servers::PlannedServer;

/// The error of a service's own code. `?` converts any error to this type.
pub type ServiceError = Box<dyn Error + Send + Sync>;

/// The member that a task, a server or a route of the service runs on.
pub struct Context<S: StateMachine, F, N = Node<S>> {
    /// The member's [`Node`]. On a host with partitions, it is the host's `Partitions` or `Table`.
    pub node: N,
    /// The values of the service's own [flags](crate::Service::flags).
    pub flags: F,
    /// The signal that the member stops.
    pub stopping: Stopping,
    machine: PhantomData<fn() -> S>,
}

impl<S: StateMachine, F: FromArgMatches, N: Clone> Context<S, F, N> {
    pub(super) fn new(
        node: &N,
        matches: &ArgMatches,
        stopping: Stopping,
    ) -> Result<Self, ServiceError> {
        Ok(Self {
            node: node.clone(),
            flags: F::from_arg_matches(matches)?,
            stopping,
            machine: PhantomData,
        })
    }
}

impl<S: StateMachine, F: fmt::Debug, N: fmt::Debug> fmt::Debug for Context<S, F, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("node", &self.node)
            .field("flags", &self.flags)
            .finish_non_exhaustive()
    }
}

/// A background task, or a subcommand, that is ready to run.
pub(super) type Work = BoxFuture<'static, Result<(), ServiceError>>;

type SetDefaults = dyn Fn(&ArgMatches, &mut Configs) -> Result<(), clap::Error>;
type Prepare = dyn Fn(&ArgMatches, &mut MemberSetup) -> Result<(), ServiceError>;
type OnNode<N, T> = dyn Fn(&N, &ArgMatches, Stopping) -> Result<T, ServiceError>;
type PlanServer<N> =
    dyn Fn(&ArgMatches, &mut MemberSetup) -> Result<Option<PlannedServer<N>>, ServiceError>;

/// The functions of a service. Each function parses the service's flags itself, so that their type
/// is erased here.
pub(super) struct Hooks<N> {
    pub(super) defaults: Vec<Box<SetDefaults>>,
    pub(super) preparations: Vec<Box<Prepare>>,
    pub(super) routes: Vec<Box<OnNode<N, Router>>>,
    pub(super) servers: Vec<Box<PlanServer<N>>>,
    /// The background tasks, with their names.
    pub(super) tasks: Vec<(&'static str, Box<OnNode<N, Work>>)>,
}

impl<N> Default for Hooks<N> {
    fn default() -> Self {
        Self {
            defaults: Vec::new(),
            preparations: Vec::new(),
            routes: Vec::new(),
            servers: Vec::new(),
            tasks: Vec::new(),
        }
    }
}

/// Converts the error of a service's code. It keeps its remedy, and its sources.
pub(super) fn explain(error: ServiceError) -> Explanation {
    let explanation = Explanation::of(&*error);
    if explanation.remedy.is_some() {
        return explanation;
    }
    Explanation::new(Failure::with_sources(&*error))
}
