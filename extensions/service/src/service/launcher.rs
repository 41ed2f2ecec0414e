//! [`Launcher`]: starts a member of a service with its gateway, its own servers and its tasks.

use axum::Router;
use clap::ArgMatches;
use futures::{FutureExt, TryFutureExt};
use quorate::client::Permission;
use quorate_program::{Explanation, shell_word};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::gateway::Gateway;
use crate::gateway::own_listener::{OwnListener, PortSettings};
use crate::member::backend::Backend;
use crate::member::exposure::CLIENTS_REMEDY;
use crate::member::jobs::{Jobs, ServerPort, Stopping};
use crate::member::{BoundMember, MemberSetup};
use crate::members::Members;
use crate::service::hooks::{Hooks, explain};
use crate::service::servers::{PlannedServer, Server, ServerPorts};
use crate::service::topology::Topology;
use crate::supervisor::Supervisor;

/// The flag with the address of the gateway.
const GATEWAY_FLAG: &str = "--gateway-listen";

/// The parts of a service that `serve` and `dev` add to each member.
pub(super) struct Launcher<'a, N> {
    pub(super) program: &'a str,
    pub(super) topology: &'a dyn Topology<N>,
    pub(super) hooks: &'a Hooks<N>,
    pub(super) matches: &'a ArgMatches,
}

impl<N> Launcher<'_, N> {
    /// Lets the service change `setup`, and plans its servers, and the gateway at the address
    /// `gateway`. `port_offset` is added to the ports of the servers.
    pub(super) fn prepare(
        &self,
        setup: &mut MemberSetup,
        gateway: Option<String>,
        port_offset: u16,
    ) -> Result<Vec<PlannedServer<N>>, Explanation> {
        let mut preparations = self.hooks.preparations.iter();
        preparations.try_for_each(|prepare| prepare(self.matches, setup).map_err(explain))?;
        self.topology.check(setup)?;
        let mut servers = Vec::new();
        servers.extend(gateway.map(|address| PlannedServer {
            name: "the gateway".to_owned(),
            ports: ServerPorts::new(GATEWAY_FLAG, address, CLIENTS_REMEDY),
            server: Server::Gateway,
        }));
        for plan in &self.hooks.servers {
            servers.extend(plan(self.matches, setup).map_err(explain)?);
        }
        for server in &mut servers {
            server.add_to(setup, port_offset)?;
        }
        refuse_bypass(setup, &servers)?;
        Ok(servers)
    }

    /// Starts a member, its servers and its tasks.
    pub(super) async fn start<'m>(
        &self,
        members: &'m mut Members<N>,
        mut member: BoundMember,
        servers: Vec<PlannedServer<N>>,
    ) -> Result<&'m dyn Backend, Explanation> {
        let mut reserved = Vec::new();
        for PlannedServer { ports, .. } in &servers {
            let plain = ServerPort::reserve(ports.flag, &ports.address).await?;
            let encrypted = match &ports.tls {
                Some((flag, address)) => Some(ServerPort::reserve(flag, address).await?),
                None => None,
            };
            reserved.push((plain, encrypted));
        }
        let placement = member.placement().await?;
        let setup = &mut member.setup;
        let of_server = servers.iter().find_map(|PlannedServer { ports, .. }| {
            let address = placement.reachable_address(&ports.address);
            ports.admin_command.map(|command| command(&address))
        });
        let of_program = setup.options.client_listen.as_ref().map(|address| {
            let endpoint = shell_word(&placement.reachable_address(address));
            format!("{} --endpoint {endpoint}", self.program)
        });
        let admin_command = &mut setup.configs.status_page.admin_command;
        *admin_command = admin_command.take().or(of_server).or(of_program);
        let settings = PortSettings {
            access: setup.access.clone(),
            limits: setup.configs.client_port.clone(),
            hosts: setup.options.page.hosts.clone(),
        };
        let open = |node: &N, supervisor: &dyn Supervisor, jobs: &mut Jobs| {
            for (server, (plain, encrypted)) in servers.into_iter().zip(reserved) {
                let encrypted = encrypted.map(ServerPort::listen).transpose()?;
                let listeners = (plain.listen()?, encrypted);
                self.start_server(server, listeners, settings.clone(), node, supervisor, jobs)?;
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
        planned: PlannedServer<N>,
        (listener, encrypted): (TcpListener, Option<TcpListener>),
        settings: PortSettings,
        node: &N,
        supervisor: &dyn Supervisor,
        jobs: &mut Jobs,
    ) -> Result<(), Explanation> {
        let PlannedServer {
            name,
            ports,
            server,
        } = planned;
        match server {
            Server::Independent(start) => jobs.server(&name, |stopping| {
                let work = start(node, self.matches, stopping, (listener, encrypted));
                Ok(work.map_err(explain)?.map_err(explain))
            }),
            Server::Authorizing(start) => jobs.server(&name, |stopping| {
                let (is_open, closed) = oneshot::channel();
                let listener = OwnListener::new(
                    ports.flag, listener, settings, supervisor, &stopping, is_open,
                );
                let work = start(node, self.matches, stopping.clone(), listener);
                let work = work.map_err(explain)?;
                Ok(async move {
                    work.await.map_err(explain)?;
                    // The server may have left its connections to other tasks.
                    if stopping.wait().now_or_never().is_some() {
                        let _ = closed.await;
                    }
                    Ok(())
                })
            }),
            Server::Gateway => {
                jobs.server(&name, |stopping| {
                    let PortSettings {
                        access,
                        limits,
                        hosts,
                    } = settings;
                    let routes = self.routes(node, &stopping)?;
                    let built_in =
                        |limits: &_, responses| self.topology.routes(node, limits, responses);
                    let gateway = Gateway::open(
                        listener, supervisor, &built_in, access, &limits, routes, hosts,
                    );
                    let gateway = gateway.map_err(|error| {
                        let address = &ports.address;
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
                jobs.task(&name, |_| Ok(self.topology.prepare_gateway(node).map(Ok)))
            }
        }
    }

    fn routes(&self, node: &N, stopping: &Stopping) -> Result<Router, Explanation> {
        let mut routes = Router::new();
        for hook in &self.hooks.routes {
            routes = routes.merge(hook(node, self.matches, stopping.clone()).map_err(explain)?);
        }
        Ok(routes)
    }
}

/// Refuses a member on which one server requires a password, while another port offers the same
/// data to every user of the machine.
fn refuse_bypass<N>(setup: &MemberSetup, servers: &[PlannedServer<N>]) -> Result<(), Explanation> {
    // `--client-secret-optional` is a step towards the first secret, and the status reports it.
    let is_open = setup.access.is_open_to(Permission::Read)
        && !setup.options.common.client_secrets.client_secret_optional;
    let is_server_open = |it: &&PlannedServer<N>| match it.server {
        Server::Independent(_) => !it.ports.has_password,
        _ => is_open,
    };
    let (open, remedy) = match servers.iter().find(is_server_open) {
        Some(server) => (&*server.name, server.ports.remedy),
        None if is_open && setup.options.client_listen.is_some() => {
            ("the client port", CLIENTS_REMEDY)
        }
        None => return Ok(()),
    };
    let Some(protected) = servers.iter().find(|it| it.ports.has_password) else {
        return Ok(());
    };
    let cause = format!(
        "{open} needs no credential, so its clients would bypass the password of {}",
        protected.name
    );
    Err(Explanation::new(cause).with_remedy(format!("close that port, or {remedy}")))
}
