//! [`OwnListener`]: the port of a service's own server, with the TLS and the credentials of the
//! gateway.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::Request;
use futures::Stream;
use futures::stream::poll_fn;
use quorate::client::{ClientAccess, Permission, enable_keepalive};
use quorate::config::ClientListenerConfig;
use quorate_net::http::{Closing, serve_port};
use quorate_net::internal::{AcceptLoop, Admission, Changes, ConnectionLimit, Grant, Guarded};
use quorate_net::{ByteStream, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::access::{Access, Caller};
use super::error::GatewayError;
use super::server::PENDING_CONNECTIONS_MIN;
use crate::member::jobs::Stopping;
use crate::members::drain_timeout;
use crate::supervisor::Supervisor;

/// The settings of a member that the gateway and the service's own servers share.
#[derive(Clone, Debug)]
pub(crate) struct PortSettings {
    pub(crate) access: ClientAccess,
    pub(crate) limits: ClientListenerConfig,
    pub(crate) hosts: Vec<String>,
}

/// The port of a [server](crate::Service::server) that the service brings.
#[derive(Debug)]
pub struct OwnListener {
    flag: &'static str,
    tcp: TcpListener,
    settings: PortSettings,
    pub(crate) stopping: Stopping,
    drain_timeout: Duration,
    /// Dropped once the port and all its connections are closed.
    is_open: oneshot::Sender<()>,
}

impl OwnListener {
    pub(crate) fn new(
        flag: &'static str,
        tcp: TcpListener,
        settings: PortSettings,
        node: &dyn Supervisor,
        stopping: &Stopping,
        is_open: oneshot::Sender<()>,
    ) -> Self {
        Self {
            flag,
            tcp,
            settings,
            stopping: stopping.clone(),
            drain_timeout: drain_timeout(node),
            is_open,
        }
    }

    /// Returns the connections of a protocol of your own. **Anybody can connect, so the server must
    /// [authorize](Connection::authorizer) each request.** For gRPC, `grpc::serve` does that.
    ///
    /// Accepts connections until the member stops, which closes the port and ends the stream. The
    /// stream yields no error, because the port logs its errors and continues. The stop waits for
    /// the open connections, so close each after its current request.
    ///
    /// If the client port has TLS, each connection has completed its handshake, which offers the
    /// ALPN `protocols`: `h2` for gRPC. Of the connections without an
    /// [authorized](Authorizer::authorize) request, the port keeps the newest `connections_max`.
    /// All other limits are up to the server.
    pub fn unchecked_connections(
        self,
        protocols: &'static [&'static str],
    ) -> impl Stream<Item = io::Result<Connection>> + Send + use<> {
        let PortSettings {
            access,
            limits,
            hosts,
        } = self.settings;
        let access = Arc::new(Access::of_own_server(access, self.flag, hosts, protocols));
        let limit = ConnectionLimit::Pending(limits.connections_max.max(PENDING_CONNECTIONS_MIN));
        let port = AcceptLoop::new(self.flag, self.tcp.into(), limit);
        let (accepted, mut connections) = mpsc::channel(1);
        let port_state = Port {
            access,
            handshake_timeout: limits.io_timeout,
            accepted,
        };
        let serve =
            move |stream, admission, closing| port_state.clone().serve(stream, admission, closing);
        let stop = self.stopping.wait();
        let serving = serve_port(port, serve, stop, self.drain_timeout);
        let is_open = self.is_open;
        tokio::spawn(async move {
            serving.await;
            drop(is_open);
        });
        poll_fn(move |cx| connections.poll_recv(cx).map(|next| next.map(Ok)))
    }
}

/// The state that all connections of a port share.
#[derive(Clone)]
struct Port {
    access: Arc<Access>,
    handshake_timeout: Duration,
    accepted: mpsc::Sender<Connection>,
}

impl Port {
    /// Passes a connection to the server, and waits until the server drops it. Dropping the future,
    /// as an eviction does, breaks the connection.
    async fn serve(self, stream: ByteStream, admission: Admission, mut closing: Closing) {
        if let Some(stream) = stream.as_tcp() {
            enable_keepalive(stream);
            // Small responses must not wait for the client's delayed acknowledgement.
            let _ = stream.set_nodelay(true);
        }
        let secured = tokio::select! {
            secured = timeout(self.handshake_timeout, self.access.secure(stream)) => secured,
            () = closing.wait() => return,
        };
        let Ok(Ok((socket, caller, grant))) = secured else {
            return;
        };
        if self.access.require_tls(caller).is_err() {
            return;
        }
        let lease = Lease::default();
        let (is_open, closed) = oneshot::channel();
        let connection = Connection {
            stream: grant.and(lease.grant()).guard(socket),
            authorizer: Authorizer {
                access: self.access,
                caller,
                admission,
            },
            _is_open: is_open,
        };
        let _ = self.accepted.send(connection).await;
        // The stream of connections ends with its last sender.
        drop(self.accepted);
        let _ = closed.await;
    }
}

/// Revokes its grant when it is dropped.
#[derive(Default)]
struct Lease {
    has_ended: Arc<AtomicBool>,
    changes: Changes,
}

impl Lease {
    fn grant(&self) -> Grant {
        let has_ended = self.has_ended.clone();
        Grant::new([self.changes.clone()], move || {
            !has_ended.load(Ordering::SeqCst)
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::SeqCst);
        self.changes.announce();
    }
}

/// A client's connection to an [`OwnListener`]. It breaks once a reload has changed the permission
/// of the client's certificate.
#[derive(Debug)]
pub struct Connection {
    stream: Guarded<Socket<ByteStream>>,
    authorizer: Authorizer,
    _is_open: oneshot::Sender<()>,
}

impl Connection {
    /// Returns the value that checks the requests of this connection.
    pub fn authorizer(&self) -> Authorizer {
        self.authorizer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, bytes)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Checks the requests of a [`Connection`] against the secrets and the certificates of the
/// cluster's clients.
#[derive(Clone)]
pub struct Authorizer {
    access: Arc<Access>,
    caller: Caller,
    admission: Admission,
}

impl Authorizer {
    /// Checks an HTTP request as the gateway does: it must have the permission `required`, and must
    /// not come from a web page of another site. Logs a refusal.
    pub fn authorize_http<B>(
        &self,
        request: &Request<B>,
        required: Permission,
    ) -> Result<Authorization, GatewayError> {
        let (permission, grant) = self.access.authorize(self.caller, request, required)?;
        self.admission.admit();
        Ok(Authorization { permission, grant })
    }

    /// Checks that a request has the permission `required`, by the connection's certificate or by
    /// `authorization`, which is a header's value such as `Bearer SECRET`. Logs a refusal.
    ///
    /// For a protocol that browsers speak, use [`authorize_http`](Self::authorize_http).
    pub fn authorize(
        &self,
        authorization: Option<&[u8]>,
        required: Permission,
    ) -> Result<Authorization, GatewayError> {
        let (permission, grant) =
            self.access
                .check_credential(self.caller, authorization, required)?;
        self.admission.admit();
        Ok(Authorization { permission, grant })
    }

    /// Returns the client's address.
    pub const fn remote_addr(&self) -> Option<SocketAddr> {
        self.caller.address
    }
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorizer")
            .field("remote_addr", &self.caller.address)
            .finish_non_exhaustive()
    }
}

/// The permission of an authorized request.
#[derive(Debug)]
pub struct Authorization {
    /// The highest permission that the client has.
    pub permission: Permission,
    grant: Grant,
}

impl Authorization {
    /// Completes once a reload has removed the request's secret. End a stream then.
    pub async fn revoked(self) {
        self.grant.revoked().await;
    }
}
