//! [`Topology`]: the parts of a program that differ between a single group and partitions.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use futures::future::BoxFuture;
use quorate::Node;
use quorate::config::ClientListenerConfig;
use quorate_net::internal::ResponseBudget;
use quorate_program::Explanation;
use tokio::time::sleep;

use crate::member::MemberSetup;
use crate::member::backend::Start;
use crate::servable::Servable;
use crate::shape::Shape;
use crate::state::State;
use crate::state_source::StateSource;
use crate::{commands, gateway};

/// The state of a service, with the commands and the routes that depend on its types. `N` is the
/// handle that the service's own code gets.
pub(super) trait Topology<N> {
    fn shape(&self) -> Shape;

    fn is_on_disk(&self) -> bool;

    /// Adds the flags of the state to `serve` or `dev`.
    fn add_flags(&self, command: Command) -> Command;

    /// Refuses the settings of a member that would have no effect.
    fn check(&self, _setup: &MemberSetup) -> Result<(), Explanation> {
        Ok(())
    }

    /// Returns the start of the members, for the `matches` of `serve` or `dev`.
    fn start(&self, matches: &ArgMatches) -> Result<Box<dyn Start<N>>, Explanation>;

    /// Returns the built-in routes of the gateway.
    fn routes(
        &self,
        node: &N,
        limits: &ClientListenerConfig,
        responses: ResponseBudget,
    ) -> gateway::Routes;

    /// Returns the work that prepares the cluster for the requests of a gateway.
    fn prepare_gateway(&self, _node: &N) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Returns the commands for clients and operators.
    fn subcommands(&self, program: &str) -> Vec<Command>;

    /// Runs the command `name` of [`subcommands`](Self::subcommands). `root` is the whole program.
    fn run(&self, program: &str, root: Command, name: &str, matches: &ArgMatches) -> ExitCode;
}

impl<S: Servable> Topology<Node<S>> for StateSource<State<S>> {
    fn shape(&self) -> Shape {
        Shape::Group
    }

    fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    fn add_flags(&self, command: Command) -> Command {
        (self.add_flags)(command)
    }

    fn start(&self, matches: &ArgMatches) -> Result<Box<dyn Start<Node<S>>>, Explanation> {
        Ok(Box::new(self.state(matches)?))
    }

    fn routes(
        &self,
        node: &Node<S>,
        limits: &ClientListenerConfig,
        responses: ResponseBudget,
    ) -> gateway::Routes {
        gateway::routes_of_node(node, limits, responses)
    }

    /// Enables idempotency keys once all members run, so that the first key does not depend on them.
    fn prepare_gateway(&self, node: &Node<S>) -> BoxFuture<'static, ()> {
        let node = node.clone();
        Box::pin(async move {
            while let Err(error) = node.enable_keys().await {
                tracing::debug!("idempotency keys are not enabled yet: {error}");
                sleep(node.request_timeout()).await;
            }
        })
    }

    fn subcommands(&self, program: &str) -> Vec<Command> {
        let adapt = |command: Command| match command.get_name() {
            "replay" | "rehearse" => (self.add_flags)(command),
            _ => command,
        };
        let commands = commands::subcommands(program, self.is_on_disk);
        commands.into_iter().map(adapt).collect()
    }

    fn run(&self, program: &str, root: Command, name: &str, matches: &ArgMatches) -> ExitCode {
        commands::run(program, self, root, name, matches)
    }
}
