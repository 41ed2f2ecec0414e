//! [`serve`]: lets clients in, each as a task of the runtime that the node runs on as well. Between a client and the
//! node no thread is woken.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use quorate::{Node, enable_keepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::backlog::Backlog;
use crate::connection::{CloseReason, Connection, part};
use crate::console;
use crate::credentials::ListenerTls;
use crate::handshake::in_turn;
use crate::limits::Limits;
use crate::passwords::Passwords;
use crate::session::Session;
use crate::store::Store;
use crate::strangers::Strangers;

/// How long to wait when the system grants no more sockets.
const PAUSE: Duration = Duration::from_millis(100);

/// How many refused clients get an error at a time. For the others the connection is just closed.
const TURNED_AWAY_MAX: usize = 64;

/// Of clients refused for the same reason, one a minute is logged, because a client may retry often.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// What every connection knows of its server. Each client's connection holds one reference.
pub struct Server {
    pub node: Node<Store>,
    pub limits: Limits,
    pub passwords: Passwords,
    pub port: u16,
    pub since: Instant,
    pub backlog: Arc<Backlog>,
    pub strangers: Strangers,
    handshakes: sync::Mutex<()>,
    pub connections_received: AtomicU64,
    /// Of all clients, since the start.
    pub commands: AtomicU64,
    /// Wrong passwords, since the start.
    pub denied: AtomicU64,
    disconnected_told: Occasionally,
    denied_told: Occasionally,
}

/// When clients of a kind were last logged.
#[derive(Default)]
pub struct Occasionally(Mutex<Option<Instant>>);

impl Occasionally {
    /// Whether it is time for another line.
    pub fn is_due(&self) -> bool {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = told.is_none_or(|told| told.elapsed() >= TOLD_EVERY);
        if is_due {
            *told = Some(Instant::now());
        }
        is_due
    }
}

impl Server {
    pub fn new(node: Node<Store>, limits: Limits, passwords: Passwords, port: u16) -> Self {
        Self {
            node,
            limits,
            passwords,
            port,
            since: Instant::now(),
            backlog: Arc::new(Backlog::new(limits.answers_bytes_max)),
            strangers: Strangers::default(),
            handshakes: sync::Mutex::default(),
            connections_received: AtomicU64::new(0),
            commands: AtomicU64::new(0),
            denied: AtomicU64::new(0),
            disconnected_told: Occasionally::default(),
            denied_told: Occasionally::default(),
        }
    }

    fn tell(&self, client: Option<SocketAddr>, ending: &CloseReason) {
        if self.disconnected_told.is_due() {
            self.warn(client, format_args!("was disconnected: {ending}"));
        }
    }

    /// Counts a wrong password, and logs one a minute with their number.
    pub fn tell_denied(&self, client: Option<SocketAddr>) {
        let denied = self.denied.fetch_add(1, Relaxed) + 1;
        if self.denied_told.is_due() {
            self.warn(
                client,
                format_args!("gave a wrong user or password; such attempts since the start: {denied}"),
            );
        }
    }

    fn warn(&self, client: Option<SocketAddr>, did: fmt::Arguments<'_>) {
        let client = client.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
        console::warn(format_args!("node {}: the client at {client} {did}", self.node.status().node));
    }
}

/// Serves clients until `stopping` is done. Connections that are open then stay open until the returned set is dropped.
///
/// `encrypted` is where they connect with TLS.
pub async fn serve(
    listener: TcpListener,
    encrypted: Option<(TcpListener, ListenerTls)>,
    node: Node<Store>,
    limits: Limits,
    passwords: Passwords,
    stopping: impl Future<Output = ()>,
) -> io::Result<JoinSet<()>> {
    let server = Arc::new(Server::new(node, limits, passwords, listener.local_addr()?.port()));
    let (mut clients, mut turned_away) = (JoinSet::new(), JoinSet::new());
    let mut stopping = std::pin::pin!(stopping);
    loop {
        let (accepted, tls) = tokio::select! {
            () = &mut stopping => return Ok(clients),
            accepted = listener.accept() => (accepted, None),
            (accepted, tls) = accept(encrypted.as_ref()) => (accepted, Some(tls)),
            Some(_) = clients.join_next() => continue,
            Some(_) = turned_away.join_next() => continue,
            overdue = server.strangers.end_overdue() => {
                server.tell(Some(overdue), &CloseReason::Unauthenticated);
                continue;
            }
        };
        if accepted.is_ok()
            && clients.len() >= limits.connections_max
            && let Some(oldest) = server.strangers.end_oldest()
        {
            server.tell(Some(oldest), &CloseReason::Outnumbered);
            clients.join_next().await; // its end at the latest
        }
        match accepted {
            Ok((stream, _)) if clients.len() >= limits.connections_max => {
                if tls.is_none() && turned_away.len() < TURNED_AWAY_MAX {
                    turned_away.spawn(turn_away(stream));
                }
            }
            Ok((stream, address)) => {
                let id = server.connections_received.fetch_add(1, Relaxed) + 1;
                let is_stranger = tls.is_some() || server.passwords.are_asked_for();
                // It begins after it was added, for it runs on this thread.
                let task = clients.spawn(attend(server.clone(), stream, tls, id));
                if is_stranger {
                    server.strangers.add(id, address, task);
                }
            }
            Err(error) => {
                console::warn(format_args!("cannot take in a client: {error}"));
                sleep(PAUSE).await;
            }
        }
    }
}

/// Waits for a client with TLS; for ever, if there is no place for any.
async fn accept(
    encrypted: Option<&(TcpListener, ListenerTls)>,
) -> (io::Result<(TcpStream, SocketAddr)>, ListenerTls) {
    match encrypted {
        Some((listener, tls)) => (listener.accept().await, tls.clone()),
        None => pending().await,
    }
}

/// Serves one client. An error of its socket ends only this connection.
async fn attend(server: Arc<Server>, stream: TcpStream, tls: Option<ListenerTls>, id: u64) {
    let client = stream.peer_addr().ok();
    // A connection that is lost already says so when it is read.
    let _ = stream.set_nodelay(true);
    enable_keepalive(&stream);
    let session = Session::new(id, client, server.passwords.without());
    let ended = match tls {
        None => Connection::new(stream.into_split(), session, &server).run().await,
        Some(tls) => Box::pin(attend_encrypted(&server, stream, tls, session)).await,
    };
    server.strangers.remove(id);
    match ended {
        Ok(()) | Err(CloseReason::Lost(_)) => {}
        Err(ending) => server.tell(client, &ending),
    }
}

async fn attend_encrypted(
    server: &Arc<Server>,
    stream: TcpStream,
    tls: ListenerTls,
    session: Session,
) -> Result<(), CloseReason> {
    stream.readable().await?; // a silent client takes no turn
    let accepted = in_turn(&server.handshakes, tls.accept(stream)).await;
    let (stream, _) = accepted.map_err(CloseReason::Unencrypted)?;
    if session.permission.is_some() {
        server.strangers.remove(session.id);
    }
    Connection::new(tokio::io::split(stream), session, server).run().await
}

/// Tells a client that there is no room for it.
async fn turn_away(stream: TcpStream) {
    let (from, mut to) = stream.into_split();
    if to.write_all(b"-ERR max number of clients reached\r\n").await.is_ok() {
        let _ = part(from, to).await;
    }
}
