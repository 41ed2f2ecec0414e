//! [`ServerPorts`] and [`PlannedServer`]: the servers of a member, before their ports are bound.

use clap::{ArgMatches, FromArgMatches};
use quorate::StateMachine;
use quorate::internal::HttpAccess;
use quorate_net::internal::Exposure;
use quorate_program::{Explanation, address};
use tokio::net::TcpListener;

use crate::gateway::own_listener::OwnListener;
use crate::member::MemberSetup;
use crate::member::exposure::PlannedPort;
use crate::member::jobs::Stopping;
use crate::service::hooks::{Context, ServiceError, Work};

/// The ports of a [server with its own passwords](crate::Service::password_server).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServerPorts {
    /// The flag with the address of the port without TLS.
    pub flag: &'static str,
    /// That address, which may be a port alone.
    pub address: String,
    /// The flag and the address of a second port, on which the server itself requires TLS.
    pub tls: Option<(&'static str, String)>,
    /// Whether the server requires a password of every client.
    pub has_password: bool,
    /// The step that protects the ports, for the message that refuses them without a password.
    pub remedy: &'static str,
    /// Returns a command that uses the server at an address. `dev` suggests it in place of `call`.
    pub example: Option<fn(&str) -> String>,
    /// Returns the status page's `admin_command` for the server at an address. It replaces the
    /// program's own commands, which need a client port that lets operators administer.
    pub admin_command: Option<fn(&str) -> String>,
}

impl ServerPorts {
    /// Describes a single port without a password.
    pub const fn new(flag: &'static str, address: String, remedy: &'static str) -> Self {
        Self {
            flag,
            address,
            tls: None,
            has_password: false,
            remedy,
            example: None,
            admin_command: None,
        }
    }
}

pub(super) type Start<N, L> =
    dyn FnOnce(&N, &ArgMatches, Stopping, L) -> Result<Work, ServiceError>;

/// Erases the type of the flags that `serve` gets with the listeners `L`.
pub(super) fn start_with<S: StateMachine, F: FromArgMatches, N: Clone, L, T>(
    serve: impl FnOnce(Context<S, F, N>, L) -> T + 'static,
) -> Box<Start<N, L>>
where
    T: Future<Output = Result<(), ServiceError>> + Send + 'static,
{
    Box::new(move |node, matches, stopping, listeners| {
        let context = Context::new(node, matches, stopping)?;
        Ok(Box::pin(serve(context, listeners)))
    })
}

/// The code that serves a port, by the credentials that it checks.
pub(super) enum Server<N> {
    Gateway,
    /// A server with the TLS and the credentials of the client port.
    Authorizing(Box<Start<N, OwnListener>>),
    /// A server with its own passwords, or with none. It gets the listeners of [`ServerPorts`].
    Independent(Box<Start<N, (TcpListener, Option<TcpListener>)>>),
}

/// A server of a member, before its ports are bound.
pub(super) struct PlannedServer<N> {
    /// A noun phrase for messages, such as "the gateway".
    pub(super) name: String,
    pub(super) ports: ServerPorts,
    pub(super) server: Server<N>,
}

impl<N> PlannedServer<N> {
    /// Adds `offset` to the ports, and puts them under the rule for all ports, which also completes
    /// their addresses.
    pub(super) fn add_to(
        &mut self,
        setup: &mut MemberSetup,
        offset: u16,
    ) -> Result<(), Explanation> {
        let ports = &mut self.ports;
        let plain = (ports.flag, &mut ports.address, false);
        let encrypted = ports.tls.as_mut().map(|(flag, at)| (*flag, at, true));
        for (flag, address, has_tls) in [plain].into_iter().chain(encrypted) {
            let exposure = match self.server {
                Server::Independent(_) => Exposure::of_password(ports.has_password, has_tls),
                _ => HttpAccess::new(setup.access.clone(), flag).exposure(),
            };
            let port = PlannedPort {
                flag,
                address: with_port_offset(address, offset).map_err(|it| it.with_context(flag))?,
                exposure,
                remedy: ports.remedy,
                reports_itself: matches!(self.server, Server::Gateway),
            };
            *address = port.add_to(setup);
        }
        Ok(())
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
