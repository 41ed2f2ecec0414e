//! [`Members`]: runs the members of a process with their gateways and their tasks.

use std::panic::AssertUnwindSafe;

use axum::Router;
use clap::ArgMatches;
use futures::FutureExt;
use futures::future::{join_all, select_all};
use quorate::Node;
use quorate::internal::HttpAccess;
use quorate_program::signals::Termination;
use quorate_program::{Explanation, shell_word};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::gateway::Gateway;
use crate::member::exposure::{CLIENTS_REMEDY, PlannedPort};
use crate::member::{BoundMember, Member, MemberSetup};
use crate::servable::Servable;
use crate::service::hooks::{Hooks, Work, explain};
use crate::state::State;

/// The flag with the address of the gateway.
const GATEWAY_FLAG: &str = "--gateway-listen";

/// The members of `serve` or `dev`. They stop together, so that a supervisor notices a failure.
pub(super) struct Members<'a, S: Servable> {
    program: &'a str,
    state: &'a State<S>,
    hooks: &'a Hooks<S>,
    matches: &'a ArgMatches,
    running: Vec<Member<S>>,
    gateways: Vec<Gateway>,
    tasks: JoinSet<Result<(), Explanation>>,
}

impl<'a, S: Servable> Members<'a, S> {
    pub(super) fn new(
        program: &'a str,
        state: &'a State<S>,
        hooks: &'a Hooks<S>,
        matches: &'a ArgMatches,
    ) -> Self {
        Self {
            program,
            state,
            hooks,
            matches,
            running: Vec::new(),
            gateways: Vec::new(),
            tasks: JoinSet::new(),
        }
    }

    pub(super) const fn program(&self) -> &'a str {
        self.program
    }

    pub(super) const fn state(&self) -> &'a State<S> {
        self.state
    }

    /// Lets the service change `setup`, and adds the gateway at the address `gateway`. Returns the
    /// address that the gateway listens on.
    pub(super) fn prepare(
        &self,
        setup: &mut MemberSetup,
        gateway: Option<&str>,
    ) -> Result<Option<String>, Explanation> {
        let mut preparations = self.hooks.preparations.iter();
        preparations.try_for_each(|prepare| prepare(self.matches, setup).map_err(explain))?;
        let port = gateway.map(|address| PlannedPort {
            flag: GATEWAY_FLAG,
            address: address.to_owned(),
            exposure: HttpAccess::new(setup.access.clone(), GATEWAY_FLAG).exposure(),
            remedy: CLIENTS_REMEDY,
            reports_itself: true,
        });
        Ok(port.map(|port| port.add_to(setup)))
    }

    /// Starts a member, its gateway and its tasks.
    pub(super) async fn start(
        &mut self,
        mut member: BoundMember,
        gateway: Option<&str>,
    ) -> Result<Node<S>, Explanation> {
        let placement = member.placement().await?;
        let setup = &mut member.setup;
        if let Some(address) = &setup.options.client_listen {
            let endpoint = shell_word(&placement.reachable_address(address));
            let command = format!("{} --endpoint {endpoint}", self.program);
            setup
                .configs
                .status_page
                .admin_command
                .get_or_insert(command);
        }
        let access = setup.access.clone();
        let limits = setup.configs.client_port.clone();
        let hosts = setup.options.page.hosts.clone();
        let member = member.start(self.state).await?;
        let node = member.node().clone();
        self.running.push(member);

        if let Some(address) = gateway {
            let routes = self.routes(&node)?;
            let gateway = TcpListener::bind(address).await.and_then(|listener| {
                Gateway::serve(listener, node.clone(), access, limits, routes, hosts)
            });
            self.gateways.push(gateway.map_err(|error| {
                Explanation::new(format!("cannot open the gateway on {address}: {error}"))
                    .with_remedy(format!("see {GATEWAY_FLAG}"))
            })?);
            self.tasks.spawn(enable_keys(node.clone()));
        }
        for (name, task) in &self.hooks.tasks {
            let work = task(&node, self.matches).map_err(explain)?;
            self.tasks.spawn(run_task(name, work));
        }
        Ok(node)
    }

    fn routes(&self, node: &Node<S>) -> Result<Router, Explanation> {
        let mut routes = Router::new();
        for hook in &self.hooks.routes {
            routes = routes.merge(hook(node, self.matches).map_err(explain)?);
        }
        Ok(routes)
    }

    /// Calls `start`, which must start a member, and serves until a signal arrives or something
    /// fails. Then stops all members gracefully.
    pub(super) async fn run(
        mut self,
        start: impl AsyncFnOnce(&mut Self) -> Result<(), Explanation>,
    ) -> Result<(), Explanation> {
        let mut termination = Termination::new()?;
        let outcome = match termination.unless_requested(start(&mut self)).await {
            Some(Ok(())) => self.serve(&mut termination).await,
            Some(Err(error)) => Err(error),
            None => Ok(()),
        };
        self.stop(outcome).await
    }

    async fn serve(&mut self, termination: &mut Termination) -> Result<(), Explanation> {
        let failures = self.running.iter().map(|member| Box::pin(member.failed()));
        tokio::select! {
            // `stop` returns the cause.
            _ = select_all(failures) => return Ok(()),
            Some(error) = first_error(&mut self.tasks) => return Err(error),
            () = termination.requested() => {}
        }
        let preparations = join_all(self.running.iter().map(Member::prepare_stop));
        termination.unless_requested(preparations).await;
        Ok(())
    }

    /// Returns the failure of a node, which is also the likely cause of any other error, or else
    /// `outcome`.
    async fn stop(mut self, outcome: Result<(), Explanation>) -> Result<(), Explanation> {
        join_all(self.gateways.into_iter().map(Gateway::close)).await;
        self.tasks.shutdown().await;
        let stopped = join_all(self.running.into_iter().map(Member::stop)).await;
        stopped.into_iter().collect::<Result<(), _>>().and(outcome)
    }
}

/// Enables idempotency keys once all members run, so that the first key does not depend on them.
async fn enable_keys<S: Servable>(node: Node<S>) -> Result<(), Explanation> {
    while let Err(error) = node.enable_keys().await {
        tracing::debug!("idempotency keys are not enabled yet: {error}");
        sleep(node.request_timeout()).await;
    }
    Ok(())
}

/// Runs a task, and names it in its error.
async fn run_task(name: &'static str, work: Work) -> Result<(), Explanation> {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(outcome) => {
            outcome.map_err(|error| explain(error).with_context(format!("the task {name} failed")))
        }
        Err(_) => Err(format!("the task {name} has panicked").into()),
    }
}

/// Returns the first error of `tasks`, or `None` once all tasks have succeeded.
async fn first_error(tasks: &mut JoinSet<Result<(), Explanation>>) -> Option<Explanation> {
    while let Some(ended) = tasks.join_next().await {
        if let Ok(Err(error)) = ended {
            return Some(error);
        }
    }
    None
}
