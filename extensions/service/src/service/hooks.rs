//! [`Hooks`]: the code that a service adds to each of its members.

use std::error::Error;
use std::fmt;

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
#[non_exhaustive]
pub struct Context<S: StateMachine, F> {
    /// The member's node.
    pub node: Node<S>,
    /// The values of the service's own [flags](crate::Service::flags).
    pub flags: F,
    /// The signal that the member stops.
    pub stopping: Stopping,
}

impl<S: StateMachine, F: FromArgMatches> Context<S, F> {
    pub(super) fn new(
        node: &Node<S>,
        matches: &ArgMatches,
        stopping: Stopping,
    ) -> Result<Self, ServiceError> {
        Ok(Self {
            node: node.clone(),
            flags: F::from_arg_matches(matches)?,
            stopping,
        })
    }
}

impl<S: StateMachine, F: fmt::Debug> fmt::Debug for Context<S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("node", &self.node.id())
            .field("flags", &self.flags)
            .finish_non_exhaustive()
    }
}

/// A background task, or a subcommand, that is ready to run.
pub(super) type Work = BoxFuture<'static, Result<(), ServiceError>>;

type SetDefaults = dyn Fn(&ArgMatches, &mut Configs) -> Result<(), clap::Error>;
type Prepare = dyn Fn(&ArgMatches, &mut MemberSetup) -> Result<(), ServiceError>;
type OnNode<S, T> = dyn Fn(&Node<S>, &ArgMatches, Stopping) -> Result<T, ServiceError>;
type PlanServer<S> =
    dyn Fn(&ArgMatches, &mut MemberSetup) -> Result<Option<PlannedServer<S>>, ServiceError>;

/// The functions of a service. Each function parses the service's flags itself, so that their type
/// is erased here.
pub(super) struct Hooks<S: StateMachine> {
    pub(super) defaults: Vec<Box<SetDefaults>>,
    pub(super) preparations: Vec<Box<Prepare>>,
    pub(super) routes: Vec<Box<OnNode<S, Router>>>,
    pub(super) servers: Vec<Box<PlanServer<S>>>,
    /// The background tasks, with their names.
    pub(super) tasks: Vec<(&'static str, Box<OnNode<S, Work>>)>,
}

impl<S: StateMachine> Default for Hooks<S> {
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
