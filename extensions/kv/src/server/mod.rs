//! The Redis server of a member: accepts clients, authenticates them, and executes their commands
//! on the node.
//!
//! Each client is a task on the node's single-threaded runtime, so no thread is woken between a
//! client and the node.

mod backlog;
mod close_reason;
mod connection;
mod info;
mod info_keyspace;
mod input_charge;
mod long_reply;
pub(crate) mod passwords;
mod pipeline;
pub(crate) mod query;
pub(crate) mod session;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, io};

use quorate::Node;
use quorate::client::enable_keepalive;
use quorate_lock::lock;
use quorate_net::internal::{
    Admission, ConnectionTasks, MemoryShares, PortListener, RequestBudget,
};
use quorate_net::{ByteStream, LogThrottle, RefusalLog};
use quorate_service::internal::{ListenerTls, throttled};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::protocol::limits::Limits;
use crate::server::backlog::Backlog;
use crate::server::close_reason::CloseReason;
use crate::server::connection::{Connection, close};
use crate::server::passwords::Passwords;
use crate::server::session::Session;
use crate::state::store::Store;

/// The names of the ports in log lines.
const PLAIN_PORT: &str = "the port for Redis clients";
const TLS_PORT: &str = "the TLS port for Redis clients";

/// Timeout for the TLS handshake and the password together.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of rejected clients that are being sent an error at a time. Further connections
/// are closed without an error.
const REJECTING_MAX: usize = 64;

/// The state that all connections share. Each connection holds a reference, and INFO counts the
/// references.
pub(crate) struct Server {
    pub node: Node<Store>,
    pub limits: Limits,
    pub passwords: Passwords,
    pub port: u16,
    /// The time at which the server started.
    pub since: Instant,
    /// The memory budget for the replies that clients have not read yet.
    pub backlog: Arc<Backlog>,
    /// The memory budget for the commands that are being received, queued or executed.
    pub requests: RequestBudget,
    /// The lock that lets one TLS handshake at a time compute, so that the node's tasks run in
    /// between.
    handshakes: sync::Mutex<()>,
    pub connections_received: AtomicU64,
    /// Number of commands received since the start.
    pub commands: AtomicU64,
    /// Number of failed authentications since the start.
    pub denied: AtomicU64,
    disconnect_log: Mutex<LogThrottle<()>>,
    denied_log: Mutex<LogThrottle<()>>,
    tls_refusals: RefusalLog,
}

impl Server {
    pub(crate) fn new(node: Node<Store>, limits: Limits, passwords: Passwords, port: u16) -> Self {
        Self {
            node,
            limits,
            passwords,
            port,
            since: Instant::now(),
            backlog: Arc::new(Backlog::new(limits.answers_bytes_max)),
            requests: RequestBudget::new(MemoryShares::of(limits.memory_bytes).request_bytes),
            handshakes: sync::Mutex::default(),
            connections_received: AtomicU64::new(0),
            commands: AtomicU64::new(0),
            denied: AtomicU64::new(0),
            disconnect_log: Mutex::new(LogThrottle::new(1)),
            denied_log: Mutex::new(LogThrottle::new(1)),
            tls_refusals: RefusalLog::new(TLS_PORT),
        }
    }

    fn log_disconnect(&self, client: Option<SocketAddr>, reason: &CloseReason) {
        if lock(&self.disconnect_log).may_log(()).is_some() {
            self.warn(client, format_args!("was disconnected: {reason}"));
        }
    }

    /// Counts a failed authentication, and logs the total at growing intervals.
    pub(crate) fn log_denied(&self, client: Option<SocketAddr>) {
        let denied = self.denied.fetch_add(1, Relaxed) + 1;
        if lock(&self.denied_log).may_log(()).is_some() {
            self.warn(
                client,
                format_args!(
                    "gave a wrong user or password; such attempts since the start: {denied}"
                ),
            );
        }
    }

    fn warn(&self, client: Option<SocketAddr>, event: fmt::Arguments<'_>) {
        let client = client.map_or_else(
            || "an unknown address".to_owned(),
            |address| address.to_string(),
        );
        tracing::warn!(
            "node {}: the client at {client} {event}",
            self.node.status().node
        );
    }
}

/// Serves clients until `stopping` completes. Open connections stay open until the returned tasks
/// are dropped.
///
/// `encrypted` is the listener for TLS clients. Both listeners share one limit, and a client beyond
/// it gets an error, so this function combines the parts of the library's `AcceptLoop` itself.
pub(crate) async fn serve(
    listener: TcpListener,
    encrypted: Option<(TcpListener, ListenerTls)>,
    node: Node<Store>,
    limits: Limits,
    passwords: Passwords,
    stopping: impl Future<Output = ()>,
) -> io::Result<ConnectionTasks<()>> {
    let server = Arc::new(Server::new(
        node,
        limits,
        passwords,
        listener.local_addr()?.port(),
    ));
    let mut plain = PortListener::new(PLAIN_PORT, listener.into());
    let mut encrypted =
        encrypted.map(|(listener, tls)| (PortListener::new(TLS_PORT, listener.into()), tls));
    let mut clients = ConnectionTasks::new(PLAIN_PORT);
    let mut rejecting = JoinSet::new();
    let mut stopping = std::pin::pin!(stopping);
    loop {
        let (stream, tls) = tokio::select! {
            () = &mut stopping => return Ok(clients),
            stream = plain.accept() => (stream, None),
            (stream, tls) = accept_encrypted(encrypted.as_mut()) => (stream, Some(tls)),
            _ = clients.join_next() => continue,
            Some(_) = rejecting.join_next() => continue,
        };
        if clients.count() >= limits.connections_max {
            let Some(evicted) = clients.evict_oldest() else {
                if tls.is_none() && rejecting.len() < REJECTING_MAX {
                    rejecting.spawn(reject(stream));
                }
                continue;
            };
            server.log_disconnect(evicted.remote_addr, &CloseReason::Evicted);
            clients.join_next().await; // completes at the latest when the evicted task ends
        }
        clients.spawn(stream, |stream, admission| {
            if tls.is_none() && !server.passwords.are_required() {
                admission.admit();
            }
            serve_client(server.clone(), stream, tls, admission)
        });
    }
}

/// Accepts a connection on the TLS listener. Never completes if there is no such listener.
async fn accept_encrypted(
    encrypted: Option<&mut (PortListener, ListenerTls)>,
) -> (ByteStream, ListenerTls) {
    match encrypted {
        Some((listener, tls)) => (listener.accept().await, tls.clone()),
        None => pending().await,
    }
}

/// Serves a client. A socket error ends only this connection.
async fn serve_client(
    server: Arc<Server>,
    stream: ByteStream,
    tls: Option<ListenerTls>,
    admission: Admission,
) {
    let client = stream.remote_addr();
    // Both listeners are TCP listeners, and the TLS handshake needs the socket itself.
    let Ok(stream) = stream.into_tcp() else {
        return;
    };
    enable_keepalive(&stream);
    let id = server.connections_received.fetch_add(1, Relaxed) + 1;
    let session = Session::new(
        id,
        client,
        server.passwords.anonymous_permission(),
        admission.clone(),
    );
    let revoked = session.revoked();
    let connection = std::pin::pin!(async {
        match tls {
            None => {
                let (from, to) = stream.into_split();
                Connection::new(from, to, session, &server).run().await
            }
            Some(tls) => Box::pin(serve_tls_client(&server, stream, tls, session)).await,
        }
    });
    let ended = tokio::select! {
        biased;
        () = revoked => Err(CloseReason::Revoked),
        () = authentication_timed_out(&admission) => Err(CloseReason::Unauthenticated),
        ended = connection => ended,
    };
    match ended {
        Ok(()) | Err(CloseReason::Io(_)) => {}
        Err(reason) => server.log_disconnect(client, &reason),
    }
}

/// Completes if the client is still not admitted after [`AUTHENTICATION_TIMEOUT`].
async fn authentication_timed_out(admission: &Admission) {
    sleep(AUTHENTICATION_TIMEOUT).await;
    if !admission.is_pending() {
        pending::<()>().await;
    }
}

async fn serve_tls_client(
    server: &Arc<Server>,
    stream: TcpStream,
    tls: ListenerTls,
    session: Session,
) -> Result<(), CloseReason> {
    stream.readable().await?; // an idle client must not queue for the handshake lock
    let client = stream.peer_addr().ok();
    let accepted = throttled(&server.handshakes, tls.accept(stream)).await;
    let (stream, _) =
        accepted.inspect_err(|error| server.tls_refusals.record_tls(client, error))?;
    if session.permission.is_some() {
        session.admission.admit();
    }
    let (from, to) = tokio::io::split(stream);
    Connection::new(from, to, session, server).run().await
}

/// Sends the error for too many clients, and closes the connection.
async fn reject(stream: ByteStream) {
    let (from, mut to) = tokio::io::split(stream);
    if to
        .write_all(b"-ERR max number of clients reached\r\n")
        .await
        .is_ok()
    {
        let _ = close(from, to).await;
    }
}
