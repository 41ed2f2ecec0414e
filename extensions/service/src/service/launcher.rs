//! [`Launcher`]: starts a member of a service with its gateway, its own servers and its tasks.

use axum::Router;
use clap::ArgMatches;
use futures::{FutureExt, TryFutureExt};
use quorate::Node;
use quorate::internal::HttpAccess;
use quorate_net::internal::Exposure;
use quorate_program::{Explanation, address, shell_word};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::gateway::Gateway;
use crate::gateway::own_listener::{OwnListener, PortSettings};
use crate::member::exposure::{CLIENTS_REMEDY, PlannedPort};
use crate::member::jobs::{Jobs, ServerPort, Stopping};
use crate::member::{BoundMember, MemberSetup};
use crate::members::Members;
use crate::servable::Servable;
use crate::service::hooks::{Hooks, OwnServer, explain};

/// The flag with the address of the gateway.
const GATEWAY_FLAG: &str = "--gateway-listen";

/// The parts of a service that `serve` and `dev` add to each member.
pub(super) struct Launcher<'a, S: Servable> {
    pub(super) program: &'a str,
    pub(super) is_on_disk: bool,
    pub(super) hooks: &'a Hooks<S>,
    pub(super) matches: &'a ArgMatches,
}

/// A server of a member, before its port is bound.
pub(super) struct PlannedServer<'a, S: Servable> {
    pub(super) address: String,
    /// `None` for the gateway.
    pub(super) own: Option<&'a OwnServer<S>>,
}

impl<S: Servable> PlannedServer<'_, S> {
    fn flag(&self) -> &'static str {
        self.own.map_or(GATEWAY_FLAG, |own| own.flag)
    }

    /// Returns the server's name in messages.
    pub(super) fn name(&self) -> String {
        match self.own {
            Some(own) => format!("the server of {}", own.flag),
            None => "the gateway".to_owned(),
        }
    }

    /// Puts the port under the rule for all ports, which also completes its address.
    fn add_to(&mut self, setup: &mut MemberSetup) {
        let flag = self.flag();
        let (exposure, remedy) = match self.own.and_then(|own| own.open_remedy) {
            Some(remedy) => (Exposure::open_if(true), remedy),
            None => (
                HttpAccess::new(setup.access.clone(), flag).exposure(),
                CLIENTS_REMEDY,
            ),
        };
        let port = PlannedPort {
            flag,
            address: self.address.clone(),
            exposure,
            remedy,
            reports_itself: self.own.is_none(),
        };
        self.address = port.add_to(setup);
    }
}

impl<'a, S: Servable> Launcher<'a, S> {
    /// Lets the service change `setup`, and plans its servers, and the gateway at the address
    /// `gateway`. `port_offset` is added to the ports of the service's own servers.
    pub(super) fn prepare(
        &self,
        setup: &mut MemberSetup,
        gateway: Option<String>,
        port_offset: u16,
    ) -> Result<Vec<PlannedServer<'a, S>>, Explanation> {
        let mut preparations = self.hooks.preparations.iter();
        preparations.try_for_each(|prepare| prepare(self.matches, setup).map_err(explain))?;
        let mut servers = Vec::new();
        servers.extend(gateway.map(|address| PlannedServer { address, own: None }));
        for own in &self.hooks.servers {
            if let Some(given) = (own.address)(self.matches).map_err(explain)? {
                let address = with_port_offset(&given, port_offset);
                servers.push(PlannedServer {
                    address: address.map_err(|error| error.with_context(own.flag))?,
                    own: Some(own),
                });
            }
        }
        servers.iter_mut().for_each(|server| server.add_to(setup));
        Ok(servers)
    }

    /// Starts a member, its servers and its tasks.
    pub(super) async fn start(
        &self,
        members: &mut Members<S>,
        mut member: BoundMember,
        servers: &[PlannedServer<'_, S>],
    ) -> Result<Node<S>, Explanation> {
        let mut ports = Vec::new();
        for server in servers {
            ports.push(ServerPort::reserve(server.flag(), &server.address).await?);
        }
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
        let settings = PortSettings {
            access: setup.access.clone(),
            limits: setup.configs.client_port.clone(),
            hosts: setup.options.page.hosts.clone(),
        };
        let open = |node: &Node<S>, jobs: &mut Jobs| {
            for (server, port) in servers.iter().zip(ports) {
                self.start_server(server, port, settings.clone(), node, jobs)?;
            }
            for (name, task) in &self.hooks.tasks {
                jobs.task(&format!("the task {name}"), |stopping| {
                    let work = task(node, self.matches, stopping).map_err(explain)?;
                    Ok(work.map_err(explain))
                })?;
            }
            Ok(())
        };
        members.start(member, open).await
    }

    fn start_server(
        &self,
        server: &PlannedServer<'_, S>,
        port: ServerPort,
        settings: PortSettings,
        node: &Node<S>,
        jobs: &mut Jobs,
    ) -> Result<(), Explanation> {
        let listener = port.listen()?;
        if let Some(own) = server.own {
            return jobs.server(&server.name(), |stopping| {
                let (is_open, closed) = oneshot::channel();
                let listener =
                    OwnListener::new(own.flag, listener, settings, node, &stopping, is_open);
                let work = (own.start)(node, self.matches, stopping.clone(), listener);
                let work = work.map_err(explain)?;
                Ok(async move {
                    work.await.map_err(explain)?;
                    // The server may have left its connections to other tasks.
                    if stopping.wait().now_or_never().is_some() {
                        let _ = closed.await;
                    }
                    Ok(())
                })
            });
        }
        jobs.server(&server.name(), |stopping| {
            let PortSettings {
                access,
                limits,
                hosts,
            } = settings;
            let routes = self.routes(node, &stopping)?;
            let gateway = Gateway::serve(listener, node.clone(), access, limits, routes, hosts);
            let gateway = gateway.map_err(|error| {
                let address = &server.address;
                Explanation::new(format!("cannot open the gateway on {address}: {error}"))
                    .with_remedy(format!("see {GATEWAY_FLAG}"))
            })?;
            let stop = stopping.wait();
            Ok(async move {
                stop.await;
                gateway.close().await;
                Ok(())
            })
        })?;
        jobs.task("the gateway", |_| Ok(enable_keys(node.clone())))
    }

    fn routes(&self, node: &Node<S>, stopping: &Stopping) -> Result<Router, Explanation> {
        let mut routes = Router::new();
        for hook in &self.hooks.routes {
            routes = routes.merge(hook(node, self.matches, stopping.clone()).map_err(explain)?);
        }
        Ok(routes)
    }
}

/// Parses an address to listen on, and adds `offset` to its port. Port 0 stays.
fn with_port_offset(given: &str, offset: u16) -> Result<String, Explanation> {
    let address = address::listen_or_port(given)?;
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    match port
        .parse::<u16>()
        .map(|port| (port, port.checked_add(offset)))
    {
        Ok((1.., Some(port))) => Ok(format!("{host}:{port}")),
        Ok((_, None)) => Err(Explanation::new(format!(
            "the ports after {port} do not suffice for all nodes"
        ))
        .with_remedy("choose a lower port")),
        _ => Ok(address),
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
