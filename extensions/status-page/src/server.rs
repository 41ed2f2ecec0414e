//! [`StatusPage`]: the HTTP server of a member's status page.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use quorate_consensus_api::StateMachine;
use quorate_consensus_api::health::Condition;
use quorate_net::ByteStream;
use quorate_net::http::{Closing, HttpLimits, serve_connection, serve_port};
use quorate_net::internal::{AcceptLoop, ConnectionLimit, PortTask};
use quorate_node::{HealthCheckGuard, Node};
use tokio::net::{TcpListener, ToSocketAddrs};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::StatusPageConfig;
use crate::respond::Responder;
use crate::source::{PartitionsSource, StatusSource, Task};

/// A member's status page, which serves requests until it is dropped.
///
/// The page holds a clone of the node, and so keeps the node running.
#[derive(Debug)]
pub struct StatusPage {
    address: SocketAddr,
    accepting: PortTask,
    /// Reports a page that is open by choice.
    check: Option<HealthCheckGuard>,
    /// Set while the page has no node.
    node_slot: Option<NodeSlot>,
}

/// The means to give a node to a waiting page.
struct NodeSlot {
    responder: Arc<OnceLock<Responder>>,
    /// Puts the page's task under the node's supervision.
    supervisor: oneshot::Sender<Arc<dyn StatusSource>>,
}

impl fmt::Debug for NodeSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeSlot")
    }
}

impl StatusPageConfig {
    /// Opens a status page for `node`. With port 0, the system chooses the port.
    ///
    /// # Errors
    /// The system's error, such as an address in use; or
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) for an option outside of its range, or if other
    /// machines would send the password without TLS.
    pub async fn open<S: StateMachine, D: 'static>(
        self,
        address: impl ToSocketAddrs,
        node: Node<S, D>,
    ) -> io::Result<StatusPage> {
        StatusPage::open_for_source(self, address, Arc::new(node), None).await
    }
}

impl StatusPage {
    /// Opens the page with default options. With port 0, the system chooses the port.
    ///
    /// # Errors
    /// The system's error, such as an address in use. [`StatusPageConfig::open`] opens a page with
    /// other options.
    pub async fn open<S: StateMachine, D: 'static>(
        address: impl ToSocketAddrs,
        node: Node<S, D>,
    ) -> io::Result<Self> {
        StatusPageConfig::default().open(address, node).await
    }

    /// Opens the page of the node behind `source`. With `partitions`, the page also shows the hosts
    /// and the partitions.
    pub(crate) async fn open_for_source(
        config: StatusPageConfig,
        address: impl ToSocketAddrs,
        source: Arc<dyn StatusSource>,
        partitions: Option<Box<dyn PartitionsSource>>,
    ) -> io::Result<Self> {
        let (listener, address, open_port) = bind(&config, address).await?;
        let check = open_port.and_then(|condition| source.report(condition));
        let responder = Arc::new(Responder::new(source.clone(), partitions, config));
        Ok(Self {
            address,
            accepting: PortTask::spawn(
                &Handle::current(),
                source.supervise(Box::pin(accept(listener, responder))),
            ),
            check,
            node_slot: None,
        })
    }

    /// Opens a page that has no node.
    pub(crate) async fn open_for_handler(
        address: impl ToSocketAddrs,
        handler: impl Handler,
    ) -> io::Result<Self> {
        let (listener, address, _) = bind(handler.config(), address).await?;
        let responder = Arc::new(OnceLock::new());
        let handler = UntilNode {
            waiting: handler,
            node: responder.clone(),
        };
        let (supervisor, supervised) = oneshot::channel::<Arc<dyn StatusSource>>();
        let mut accepting: Task = Box::pin(accept(listener, Arc::new(handler)));
        let accepting = async move {
            tokio::select! {
                () = &mut accepting => {}
                Ok(source) = supervised => source.supervise(accepting).await,
            }
        };
        Ok(Self {
            address,
            accepting: PortTask::spawn(&Handle::current(), accepting),
            check: None,
            node_slot: Some(NodeSlot {
                responder,
                supervisor,
            }),
        })
    }

    /// Turns a [waiting](StatusPageConfig::open_waiting) page into the page of `node`. The port and
    /// its connections stay open, so no probe fails. The page keeps its `connections_max`.
    ///
    /// # Errors
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) as for [`StatusPageConfig::open`], or if the page
    /// has a node already.
    pub fn show<S: StateMachine, D: 'static>(
        &mut self,
        config: StatusPageConfig,
        node: Node<S, D>,
    ) -> io::Result<()> {
        self.show_source(config, Arc::new(node), None)
    }

    /// Gives a waiting page the node behind `source`, and the `partitions` of a host.
    pub(crate) fn show_source(
        &mut self,
        config: StatusPageConfig,
        source: Arc<dyn StatusSource>,
        partitions: Option<Box<dyn PartitionsSource>>,
    ) -> io::Result<()> {
        config.check().map_err(invalid_input)?;
        let port = config.port(self.address);
        if config.password.is_some() {
            config.rule().check([&port]).map_err(invalid_input)?;
        }
        let node_slot = self.node_slot.take().ok_or_else(|| {
            invalid_input("the page has a node already; open another page for this node")
        })?;
        let open_port = config.rule().condition(&port);
        self.check = open_port.and_then(|condition| source.report(condition));
        let responder = Responder::new(source.clone(), partitions, config);
        node_slot.responder.get_or_init(|| responder);
        let _ = node_slot.supervisor.send(source);
        Ok(())
    }

    /// Returns the address that the page listens on.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Closes the page, and returns once its port is free.
    pub async fn close(self) {
        self.accepting.close().await;
    }
}

/// The request handler that all connections of a page share.
pub(crate) trait Handler: Send + Sync + 'static {
    fn config(&self) -> &StatusPageConfig;

    /// Returns the response to a request from the address `from`.
    fn handle(
        &self,
        request: &Request<Incoming>,
        from: Option<SocketAddr>,
    ) -> impl Future<Output = Response<Full<Bytes>>> + Send;
}

impl Handler for Responder {
    fn config(&self) -> &StatusPageConfig {
        Self::config(self)
    }

    async fn handle(
        &self,
        request: &Request<Incoming>,
        from: Option<SocketAddr>,
    ) -> Response<Full<Bytes>> {
        self.respond(request, from).await
    }
}

/// The handler of a waiting page, which gives way to that of the node.
struct UntilNode<H> {
    waiting: H,
    node: Arc<OnceLock<Responder>>,
}

impl<H: Handler> Handler for UntilNode<H> {
    fn config(&self) -> &StatusPageConfig {
        self.node
            .get()
            .map_or(self.waiting.config(), Responder::config)
    }

    async fn handle(
        &self,
        request: &Request<Incoming>,
        from: Option<SocketAddr>,
    ) -> Response<Full<Bytes>> {
        match self.node.get() {
            Some(node) => node.respond(request, from).await,
            None => self.waiting.handle(request, from).await,
        }
    }
}

fn invalid_input(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}

/// Checks the options, and listens on `address`. Also returns the health problem of a page that is
/// open by choice.
async fn bind(
    config: &StatusPageConfig,
    address: impl ToSocketAddrs,
) -> io::Result<(TcpListener, SocketAddr, Option<Condition>)> {
    config.check().map_err(invalid_input)?;
    let listener = quorate_net::listen(address).await?;
    let address = listener.local_addr()?;
    let open_port = match config.rule().admit(&config.port(address)) {
        Ok(open_port) => open_port,
        // Probes and metrics need no credential, so the page opens for them.
        Err(refusal) if config.password.is_none() => {
            tracing::info!(
                "other machines get only /health, /ready and /metrics, because otherwise {refusal}"
            );
            None
        }
        Err(refusal) => return Err(refusal),
    };
    Ok((listener, address, open_port))
}

/// Accepts connections until the future is dropped, which closes all of them.
async fn accept(listener: TcpListener, responder: Arc<impl Handler>) {
    // No connection is ever admitted: each serves a single request, so the oldest is most likely
    // idle.
    let limit = ConnectionLimit::Pending(responder.config().connections_max);
    let port = AcceptLoop::new("the status page", listener.into(), limit);
    let serve = move |stream, _, closing| serve(stream, responder.clone(), closing);
    serve_port(port, serve, pending(), Duration::ZERO).await;
}

/// Serves a request. A client that sends or reads too slowly is disconnected.
async fn serve(stream: ByteStream, responder: Arc<impl Handler>, closing: Closing) {
    let config = responder.config();
    let from = stream.remote_addr();
    // `connection_max` limits the whole connection, so its steps need no timeouts.
    let limits = HttpLimits {
        buffer_bytes_max: config.request_bytes_max,
        keeps_alive: false,
        idle_timeout: None,
        write_timeout: None,
    };
    let responder = &*responder;
    let respond = move |request| async move { responder.handle(&request, from).await };
    let connection = async {
        let stream = match &config.tls {
            Some(tls) => tls.accept(stream).await?,
            None => stream,
        };
        let served = serve_connection(stream, limits, closing, respond).await;
        served.map_err(io::Error::other)
    };
    if let Ok(Err(error)) = timeout(config.connection_max, connection).await {
        tracing::debug!("a client of the status page was not served: {error}");
    }
}
