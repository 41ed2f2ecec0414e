//! The Redis server of a member: accepts clients, authenticates them, and executes their commands on the node.
//!
//! Each client is a task on the node's single-threaded runtime, so no thread is woken between a client and the node.

mod backlog;
mod close_reason;
mod connection;
pub(crate) mod handshake;
mod info;
mod info_keyspace;
pub(crate) mod passwords;
mod pipeline;
pub(crate) mod query;
pub(crate) mod session;
mod unauthenticated;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use credentials::RefusalLog;
use quorate::Node;
use quorate::client::enable_keepalive;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::console;
use crate::credentials::ListenerTls;
use crate::protocol::limits::Limits;
use crate::server::backlog::Backlog;
use crate::server::close_reason::CloseReason;
use crate::server::connection::{Connection, close};
use crate::server::handshake::throttled;
use crate::server::passwords::Passwords;
use crate::server::session::Session;
use crate::server::unauthenticated::UnauthenticatedConnections;
use crate::state::store::Store;

/// Backoff after a failed `accept`, such as when the process has no file descriptors left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Maximum number of rejected clients that are being sent an error at a time. Further connections are closed without an error.
const REJECTING_MAX: usize = 64;

/// Minimum interval between log lines of the same kind, because a rejected client may retry often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all connections share. Each connection holds a reference, and INFO counts the references.
pub(crate) struct Server {
    pub node: Node<Store>,
    pub limits: Limits,
    pub passwords: Passwords,
    pub port: u16,
    pub since: Instant,
    pub backlog: Arc<Backlog>,
    pub unauthenticated: UnauthenticatedConnections,
    handshakes: sync::Mutex<()>,
    pub connections_received: AtomicU64,
    /// Number of commands received since the start.
    pub commands: AtomicU64,
    /// Number of failed authentications since the start.
    pub denied: AtomicU64,
    disconnect_log: LogThrottle,
    denied_log: LogThrottle,
    tls_refusals: RefusalLog,
}

/// Limits a kind of log line to 1 per [`LOG_INTERVAL`]. Holds the time of the last line.
#[derive(Default)]
pub(crate) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    /// Returns whether a line may be logged now. If so, starts a new interval.
    pub(crate) fn try_acquire(&self) -> bool {
        let mut last_logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last_logged.is_none_or(|last_logged| last_logged.elapsed() >= LOG_INTERVAL);
        if is_due {
            *last_logged = Some(Instant::now());
        }
        is_due
    }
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
            unauthenticated: UnauthenticatedConnections::default(),
            handshakes: sync::Mutex::default(),
            connections_received: AtomicU64::new(0),
            commands: AtomicU64::new(0),
            denied: AtomicU64::new(0),
            disconnect_log: LogThrottle::default(),
            denied_log: LogThrottle::default(),
            tls_refusals: RefusalLog::new("the TLS port for Redis clients"),
        }
    }

    fn log_disconnect(&self, client: Option<SocketAddr>, reason: &CloseReason) {
        if self.disconnect_log.try_acquire() {
            self.warn(client, format_args!("was disconnected: {reason}"));
        }
    }

    /// Counts a failed authentication, and logs the total at most once per minute.
    pub(crate) fn log_denied(&self, client: Option<SocketAddr>) {
        let denied = self.denied.fetch_add(1, Relaxed) + 1;
        if self.denied_log.try_acquire() {
            self.warn(
                client,
                format_args!("gave a wrong user or password; such attempts since the start: {denied}"),
            );
        }
    }

    fn warn(&self, client: Option<SocketAddr>, event: fmt::Arguments<'_>) {
        let client = client.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
        console::warn(format_args!("node {}: the client at {client} {event}", self.node.status().node));
    }
}

/// Serves clients until `stopping` completes. Open connections stay open until the returned set is dropped.
///
/// `encrypted` is the listener for TLS clients.
pub(crate) async fn serve(
    listener: TcpListener,
    encrypted: Option<(TcpListener, ListenerTls)>,
    node: Node<Store>,
    limits: Limits,
    passwords: Passwords,
    stopping: impl Future<Output = ()>,
) -> io::Result<JoinSet<()>> {
    let server = Arc::new(Server::new(node, limits, passwords, listener.local_addr()?.port()));
    let (mut clients, mut rejecting) = (JoinSet::new(), JoinSet::new());
    let mut stopping = std::pin::pin!(stopping);
    loop {
        let (accepted, tls) = tokio::select! {
            () = &mut stopping => return Ok(clients),
            accepted = listener.accept() => (accepted, None),
            (accepted, tls) = accept(encrypted.as_ref()) => (accepted, Some(tls)),
            Some(_) = clients.join_next() => continue,
            Some(_) = rejecting.join_next() => continue,
            overdue = server.unauthenticated.abort_timed_out() => {
                server.log_disconnect(Some(overdue), &CloseReason::Unauthenticated);
                continue;
            }
        };
        if accepted.is_ok()
            && clients.len() >= limits.connections_max
            && let Some(oldest) = server.unauthenticated.abort_oldest()
        {
            server.log_disconnect(Some(oldest), &CloseReason::Evicted);
            clients.join_next().await; // completes at the latest when the aborted task ends
        }
        match accepted {
            Ok((stream, _)) if clients.len() >= limits.connections_max => {
                if tls.is_none() && rejecting.len() < REJECTING_MAX {
                    rejecting.spawn(reject(stream));
                }
            }
            Ok((stream, address)) => {
                let id = server.connections_received.fetch_add(1, Relaxed) + 1;
                let is_unauthenticated = tls.is_some() || server.passwords.are_required();
                // The task runs on this thread, so it cannot start before it is registered below.
                let task = clients.spawn(serve_client(server.clone(), stream, tls, id));
                if is_unauthenticated {
                    server.unauthenticated.add(id, address, task);
                }
            }
            Err(error) => {
                console::warn(format_args!("cannot accept a client: {error}"));
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Accepts a connection on the TLS listener. Never completes if there is no such listener.
async fn accept(
    encrypted: Option<&(TcpListener, ListenerTls)>,
) -> (io::Result<(TcpStream, SocketAddr)>, ListenerTls) {
    match encrypted {
        Some((listener, tls)) => (listener.accept().await, tls.clone()),
        None => pending().await,
    }
}

/// Serves a client. A socket error ends only this connection.
async fn serve_client(server: Arc<Server>, stream: TcpStream, tls: Option<ListenerTls>, id: u64) {
    let client = stream.peer_addr().ok();
    // If the connection is broken already, the first read reports the error.
    let _ = stream.set_nodelay(true);
    enable_keepalive(&stream);
    let session = Session::new(id, client, server.passwords.anonymous_permission());
    let ended = match tls {
        None => {
            let (from, to) = stream.into_split();
            Connection::new(from, to, session, &server).run().await
        }
        Some(tls) => Box::pin(serve_tls_client(&server, stream, tls, session)).await,
    };
    server.unauthenticated.remove(id);
    match ended {
        Ok(()) | Err(CloseReason::Io(_)) => {}
        Err(reason) => server.log_disconnect(client, &reason),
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
    let (stream, _) = accepted.inspect_err(|error| server.tls_refusals.record_tls(client, error))?;
    if session.permission.is_some() {
        server.unauthenticated.remove(session.id);
    }
    let (from, to) = tokio::io::split(stream);
    Connection::new(from, to, session, server).run().await
}

/// Sends the error for too many clients, and closes the connection.
async fn reject(stream: TcpStream) {
    let (from, mut to) = stream.into_split();
    if to.write_all(b"-ERR max number of clients reached\r\n").await.is_ok() {
        let _ = close(from, to).await;
    }
}
