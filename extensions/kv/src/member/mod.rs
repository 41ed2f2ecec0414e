//! [`Member`]: one node of the cluster with its server, on a thread of its own.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use clap::ValueEnum;
use quorate::{FileLog, Node, NodeId, Peers, StartError, TcpListener as PeerListener};
use tokio::net::{TcpSocket, lookup_host};
use tokio::runtime;
use tokio::spawn;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::console;
use crate::credentials::Shown;
use crate::http::Http;
use crate::options::Common;
use crate::server::serve;
use crate::sessions;
use crate::store::Store;
use crate::sweeper::{SweepTiming, sweep};
use crate::units::is_local;

/// What a member is made of.
pub struct Member {
    pub id: NodeId,
    pub common: Common,
    /// The folder of its log. It is created.
    pub data: PathBuf,
    /// Where clients connect.
    pub client: String,
    /// Where they connect with TLS.
    pub tls_listen: Option<String>,
    /// Where clients with sessions connect.
    pub sessions: Option<String>,
    /// Where browsers find its status pages.
    pub http: Http,
    /// Where the other members connect.
    pub peer_listener: PeerListener,
    /// Where the members are, as seen from here.
    pub peers: Peers,
    /// The initial members, if it is one.
    pub members: Vec<NodeId>,
    /// How it authenticates itself and the other members.
    pub shown: Shown,
    /// It bootstraps no cluster, and waits to be added.
    pub joins: bool,
}

/// The engines that are compiled in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum EngineChoice {
    #[cfg(feature = "raft")]
    Raft,
    #[cfg(feature = "multi-paxos")]
    MultiPaxos,
    #[cfg(feature = "paxos")]
    Paxos,
}

/// A member that serves.
pub struct Running {
    pub node: Node<Store>,
    thread: JoinHandle<Result<(), String>>,
}

/// Connections that the system queues until they are accepted.
const CLIENTS_WAITING_MAX: u32 = 1024;
/// How long clients have, after the node has stopped, to receive what they were answered.
const FAREWELL: Duration = Duration::from_millis(100);

/// Stops all members when one ends, for whatever reason: a process that serves no client must end, so that its supervisor notices.
struct Stopping(watch::Sender<bool>);

impl Drop for Stopping {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl Member {
    /// Starts the member and returns once it serves. It stops when `stop` is set, and sets it should it have to stop of
    /// itself: a cluster in one process stops as a whole.
    ///
    /// # Errors
    /// A sentence that says why it cannot serve, and what to do.
    pub async fn start(self, stop: watch::Sender<bool>) -> Result<Running, String> {
        let id = self.id;
        let sentence = move |error: &dyn Display| format!("node {id}: {error}");
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| sentence(&error))?;
        let (serving, served) = oneshot::channel();
        let run = move || {
            let stopping = Stopping(stop);
            runtime.block_on(self.run(serving, &stopping.0)).map_err(|error| sentence(&error))
        };
        let thread = thread::Builder::new().name(format!("node-{id}")).spawn(run);
        let thread = thread.map_err(|error| sentence(&error))?;
        match served.await {
            Ok(node) => Ok(Running { node, thread }),
            Err(_) => Err(join(thread).err().unwrap_or_else(|| sentence(&"it was stopped before it served"))),
        }
    }

    async fn run(
        self,
        serving: oneshot::Sender<Node<Store>>,
        stop: &watch::Sender<bool>,
    ) -> Result<(), Box<dyn Error>> {
        let (passwords, access) = (self.common.passwords.load()?, self.common.client_secrets.load()?);
        let (limits, lowered) = self.common.limits.kept();
        lowered.iter().for_each(|sentence| console::warn(format_args!("node {}: {sentence}", self.id)));
        let socket = reserve(&self.client).await?;
        let encrypted = match self.tls_listen.as_ref().zip(self.shown.to_clients.clone()) {
            Some((address, tls)) => Some((reserve(address).await?, tls)),
            None => None,
        };
        let (access, page_tls) = (self.shown.secure_clients(access), self.shown.to_clients.clone());
        self.check_open_ports(passwords.are_asked_for())?;
        let (client, sessions, http) = (self.client.clone(), self.sessions.clone(), self.http.clone());
        let node = self.assemble()?;
        let sessions = match sessions {
            Some(address) => Some(sessions::open(&address, node.clone(), &limits, access).await?),
            None => None,
        };
        let _pages = http.open(&client, node.clone(), passwords.clone(), page_tls).await?;
        let listener = socket.listen(CLIENTS_WAITING_MAX)?;
        let encrypted =
            encrypted.map(|(socket, tls)| Ok::<_, io::Error>((socket.listen(CLIENTS_WAITING_MAX)?, tls)));
        let _ = serving.send(node.clone());
        let (mut stopping, mut status) = (stop.subscribe(), node.watch());
        let stopped = async {
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => {}
                _ = status.wait_for(|status| status.stopped.is_some()) => {}
            }
        };
        let sweeper =
            spawn(node.supervise("the sweeper of expired keys", sweep(node.clone(), SweepTiming::USUAL)));
        let clients =
            serve(listener, encrypted.transpose()?, node.clone(), limits, passwords, stopped).await?;
        sweeper.abort();
        let cause = node.status().stopped;
        // What is under way is answered first, and the answers get some time to leave.
        node.shutdown().await;
        sleep(FAREWELL).await;
        drop((clients, sessions));
        cause.map_or(Ok(()), |cause| Err(cause.as_ref().into()))
    }

    /// Says which ports ask for nothing, although other machines may reach them.
    ///
    /// # Errors
    /// A sentence, if clients need a password or secret on one port, and another one is open, that of the members included: a client that
    /// reaches it could pose as a member. Where clients need none, as in version 0.1.0, a warning has to do.
    fn check_open_ports(&self, are_passwords_asked_for: bool) -> Result<(), String> {
        let are_secrets_asked_for = self.common.client_secrets.are_asked_for();
        let peers = self.peer_listener.local_addr().to_string();
        let of_redis = |address| open_port(address, are_passwords_asked_for, "--requirepass-file");
        let mut open: Vec<_> =
            [Some(&self.client), self.tls_listen.as_ref()].into_iter().filter_map(of_redis).collect();
        open.extend(open_port(Some(&peers), self.shown.are_asked_for(), "--secret-file"));
        // Of these, the libraries warn.
        let mut others: Vec<_> =
            [self.http.address.as_ref(), self.http.https.as_ref()].into_iter().filter_map(of_redis).collect();
        others.extend(open_port(self.sessions.as_ref(), are_secrets_asked_for, "--client-secret-file"));
        if let Some((address, option)) = open.first().or(others.first())
            && (are_passwords_asked_for || are_secrets_asked_for)
        {
            return Err(format!(
                "{address} would be open to anybody, although clients need a password or secret elsewhere; set {option}, too, or \
                 listen on 127.0.0.1 there"
            ));
        }
        let (addresses, mut options): (Vec<_>, Vec<_>) = open.into_iter().unzip();
        options.dedup();
        if !addresses.is_empty() {
            console::warn(format_args!(
                "node {}: any client that reaches {} can change all data: set {}, or keep strangers out with a firewall",
                self.id,
                addresses.join(" or "),
                options.join(" and ")
            ));
        }
        Ok(())
    }

    /// Puts the node together and starts it.
    fn assemble(self) -> Result<Node<Store>, StartError> {
        let (options, log) = (self.common.node_options(), self.common.log_options());
        let builder = Node::builder(self.common.cluster, self.id, self.members, Store::default())
            .options(options)
            .storage(FileLog::open_with(&self.data, log)?)
            .transport(self.shown.secure(self.peer_listener.with_peers(self.id, self.peers)));
        let builder = if self.joins { builder.join() } else { builder };
        let lease_drift_ppm_max = self.common.lease_drift_ppm;
        match self.common.engine {
            None => builder.start(),
            #[cfg(feature = "raft")]
            Some(EngineChoice::Raft) => {
                let options = quorate::RaftConfig::default().lease_drift_ppm_max(lease_drift_ppm_max);
                builder.engine::<quorate::Raft>().engine_options(options).start()
            }
            #[cfg(feature = "multi-paxos")]
            Some(EngineChoice::MultiPaxos) => {
                let options = quorate::MultiPaxosConfig::default().lease_drift_ppm_max(lease_drift_ppm_max);
                builder.engine::<quorate::MultiPaxos>().engine_options(options).start()
            }
            #[cfg(feature = "paxos")]
            Some(EngineChoice::Paxos) if lease_drift_ppm_max.is_some() => {
                let problem = "is for engines with a leader, which may hold a lease; leave it out";
                Err(StartError::Options { field: "lease_drift_ppm", problem })
            }
            #[cfg(feature = "paxos")]
            Some(EngineChoice::Paxos) => builder.engine::<quorate::Paxos>().start(),
        }
    }
}

impl Running {
    /// Waits for the member's end.
    ///
    /// # Errors
    /// A sentence that says why it stopped of itself.
    pub fn join(self) -> Result<(), String> {
        join(self.thread)
    }
}

fn join(thread: JoinHandle<Result<(), String>>) -> Result<(), String> {
    thread.join().unwrap_or_else(|_| Err("a node's thread has panicked".into()))
}

/// The address and the option that would close it, if it asks for nothing and other machines may reach it.
fn open_port<'a>(
    address: Option<&'a String>,
    asks: bool,
    option: &'static str,
) -> Option<(&'a str, &'static str)> {
    let address = address.filter(|address| !asks && !is_local(address))?;
    Some((address, option))
}

/// Binds the clients' address, but accepts no connection yet: before the node runs, none could be served.
async fn reserve(address: &str) -> Result<TcpSocket, String> {
    bind(address).await.map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("{address} is in use; stop the other process, or serve clients elsewhere")
        }
        _ => format!("cannot serve clients on {address}: {error}"),
    })
}

async fn bind(address: &str) -> io::Result<TcpSocket> {
    let address = lookup_host(address).await?.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // A restart need not wait for what the system remembers of connections before it.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_whose_thread_panics_stops_the_others() {
        let (stop, stopping) = watch::channel(false);
        let ended = thread::spawn(move || {
            let _stopping = Stopping(stop);
            panic!("on purpose");
        });
        assert!(ended.join().is_err());
        assert!(*stopping.borrow(), "a process that serves nobody must end");
    }
}
