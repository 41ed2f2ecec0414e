//! The JSON gateway: commands, queries and the change stream over HTTP, for `curl` or any language.
//!
//! | route | permission | body |
//! |---|---|---|
//! | `POST /v1/commands` | `Write` | a command; the header `Idempotency-Key` makes it exactly-once |
//! | `POST /v1/queries?level=LEVEL` | `Read` | a query |
//! | `GET /v1/changes?from=CURSOR` | `Read` | |
//!
//! Partitions route a request by its keys. They have only the level `linearizable`, and no change stream.
//!
//! `docs/service.md` describes the responses and the errors. The query `()` needs no body. Requests
//! from web pages of another origin are refused. A reload of secrets affects the next request, and
//! a reload of certificates affects the next connection. Neither reload ends a stream.
//!
//! # Limits
//!
//! The gateway takes its limits from the options of the node and of the client port, and counts
//! separately from that port.
//!
//! | subject | limit | default |
//! |---|---|---|
//! | connections with an authorized request | `connections_max`; as many others, of which the oldest is closed | 1,024 |
//! | headers | fixed | 32 KiB |
//! | a body | `command_bytes_max`, at least 64 KiB | 8 MiB |
//! | the depth and the decoded size of a command or query | as on every port; see `docs/state-machine.md` | |
//! | all bodies | `bytes_max` | 64 MiB |
//! | a response, or a line of a stream | fixed | 64 MiB |
//! | all unread responses over 64 KiB; all such lines | half of `answers_bytes_max` each, and one more response or line | 32 MiB |
//! | change streams | one for each MiB of `answers_bytes_max`, and half of the connections | 64 |
//! | the TLS handshake; the first 64 KiB of a body; its remainder; a response that is not read | `io_timeout` each | 10 s |
//! | an idle connection; a stream that is not read | `idle_timeout`; Linux closes a connection that is not read after 1 min | 10 min |
//! | a handler | 3 × `request_timeout` | 15 s |
//!
//! JSON cannot represent NaN, infinity, or a map whose keys are tuples or structs. Such a value is
//! the error `not_json`. `Some(())` and `Some(None)` become `null`, like `None`.

mod access;
mod changes;
mod error;
pub mod http_port;
mod idempotency;
mod json;
#[cfg(feature = "program")]
pub(crate) mod own_listener;
#[cfg(feature = "partitions")]
pub(crate) mod partitioned;
mod requests;
mod response;
mod routes;
mod server;
#[cfg(feature = "tls")]
#[cfg(test)]
mod tests;
mod upload;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use futures::FutureExt;
use quorate::Node;
use quorate::client::ClientAccess;
use quorate::config::ClientListenerConfig;
use quorate_net::internal::{PortTask, ResponseBudget};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use self::access::Access;
pub use self::error::GatewayError;
pub use self::idempotency::idempotency_key;
pub(crate) use self::routes::Routes;
use self::server::Server;
use crate::Servable;
use crate::supervisor::{CheckGuard, Supervisor};

/// The name of the port in log lines.
const PORT: &str = "the gateway";

/// The JSON gateway of a member. Dropping it closes its port and its connections at once.
///
/// The gateway holds a clone of the node, and so keeps the node running.
#[derive(Debug)]
pub struct Gateway {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    /// Completes once all connections have ended.
    stopped: oneshot::Receiver<()>,
    accepting: PortTask,
    /// Reports a gateway that is open by choice.
    _check: Option<CheckGuard>,
}

impl Gateway {
    /// Serves `node` on `listener`, with the TLS, the permissions and the limits of a client port.
    /// The gateway counts its connections and its memory separately from that port.
    ///
    /// `routes` are the service's own routes. Their `GET` and `HEAD` requests need the permission
    /// `Read`, and all other methods need `Write`. Each request has the extensions
    /// [`Permission`](quorate::client::Permission) and [`ConnectInfo`](axum::extract::ConnectInfo).
    /// A route cannot upgrade its connection; [`http_port`] allows that.
    ///
    /// Without TLS and without secrets, a request must name an IP address, `localhost` or one of `hosts`.
    ///
    /// # Errors
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) if a limit is out of range, if `routes` has a
    /// path of the gateway, or if other machines could use the port without a credential or would
    /// send secrets without TLS; another error outside a tokio runtime.
    pub fn serve<S: Servable>(
        listener: TcpListener,
        node: Node<S>,
        access: ClientAccess,
        limits: ClientListenerConfig,
        routes: Router,
        hosts: Vec<String>,
    ) -> io::Result<Self> {
        let built_in = |limits: &_, responses| routes_of_node(&node, limits, responses);
        Self::open(listener, &node, &built_in, access, &limits, routes, hosts)
    }

    /// Serves a node or a host like [`serve`](Self::serve). `built_in` returns the gateway's routes.
    pub(crate) fn open(
        listener: TcpListener,
        node: &dyn Supervisor,
        built_in: &dyn Fn(&ClientListenerConfig, ResponseBudget) -> Routes,
        access: ClientAccess,
        limits: &ClientListenerConfig,
        routes: Router,
        hosts: Vec<String>,
    ) -> io::Result<Self> {
        limits
            .check()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let runtime = Handle::try_current().map_err(io::Error::other)?;
        let address = listener.local_addr()?;
        let responses = ResponseBudget::new(limits.answers_bytes_max);
        let built_in = built_in(limits, responses.clone());
        let routes = routes::combine(built_in, routes, responses)?;
        let access = Access::new(access, hosts);
        let check = access.admit_port(address)?.map(|condition| {
            node.add_health_check(Arc::new(move |findings| {
                findings.conditions.push(condition.clone());
            }))
        });
        let server = Server::new(
            routes,
            access,
            limits,
            node.command_bytes_max(),
            node.request_timeout(),
        );
        let (stop, must_stop) = oneshot::channel();
        let (has_stopped, stopped) = oneshot::channel();
        let accepting = server
            .run(listener, must_stop)
            .map(move |()| drop(has_stopped));
        Ok(Self {
            address,
            stop,
            stopped,
            accepting: PortTask::spawn(&runtime, node.supervise("its gateway", accepting.boxed())),
            _check: check,
        })
    }

    /// Returns the address that the gateway listens on.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port, ends the change streams, and waits for the requests in flight, for at most
    /// twice the node's request timeout. Call this method before the node shuts down.
    pub async fn close(self) {
        drop(self.stop);
        let _ = self.stopped.await;
        self.accepting.close().await;
    }
}

/// Returns the gateway's routes for a single group.
pub(crate) fn routes_of_node<S: Servable>(
    node: &Node<S>,
    limits: &ClientListenerConfig,
    responses: ResponseBudget,
) -> Routes {
    let target = requests::OnNode::new(node.clone());
    Routes {
        requests: Some(requests::handler(target, responses)),
        router: changes::routes(node.clone(), limits),
    }
}
