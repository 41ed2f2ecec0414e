//! [`MemberConfig`]: runs a node and its listeners on a dedicated thread.

mod client_port;
pub(crate) mod discovery;
pub(crate) mod http;
pub(crate) mod options;
pub(crate) mod ports;
pub(crate) mod waiting;

use std::error::Error;
use std::io;
use std::mem;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use program::Explanation;
use quorate::client::ClientAccess;
use quorate::transport::{Peers, TcpListener as PeerListener};
use quorate::{FileLog, Node, NodeId, StartError};
use tokio::net::{TcpListener, TcpSocket, lookup_host};
use tokio::runtime;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::console;
use crate::credentials::LoadedCredentials;
use crate::member::http::Http;
use crate::member::options::{EngineChoice, MemberOptions};
use crate::member::waiting::Waiting;
use crate::server::passwords::Passwords;
use crate::server::serve;
use crate::state::store::Store;
use crate::units::is_loopback;

/// Everything that a member needs to start: its identity, addresses, options and credentials.
pub(crate) struct MemberConfig {
    pub id: NodeId,
    pub common: MemberOptions,
    /// The data directory. Created if it does not exist.
    pub data: PathBuf,
    /// The address for Redis clients.
    pub listen: String,
    /// The address for Redis clients with TLS.
    pub tls_listen: Option<String>,
    /// The address for `kv client` and `quorate`.
    pub client_listen: Option<String>,
    pub http: Http,
    /// The listener for the other members.
    pub peer_listener: PeerListener,
    /// The addresses at which this member reaches the members.
    pub peers: Peers,
    /// The initial members. Unused if `joins` is set.
    pub members: Vec<NodeId>,
    /// The secret and the certificates of this member.
    pub credentials: LoadedCredentials,
    pub clients: ClientAuthentication,
    /// Whether the member waits to be added to a running cluster, instead of bootstrapping a
    /// cluster.
    pub joins: bool,
    /// The listeners that hold the member's ports until its node has started.
    pub waiting: Waiting,
}

/// The passwords and secrets that clients authenticate with. Clones share them, so a reload reaches
/// all listeners.
#[derive(Clone)]
pub(crate) struct ClientAuthentication {
    passwords: Passwords,
    access: ClientAccess,
}

impl ClientAuthentication {
    /// Reads the files, and registers them for reloading. An error names the file and the fault.
    pub(crate) fn load(
        options: &MemberOptions,
        credentials: &LoadedCredentials,
    ) -> Result<Self, String> {
        let passwords = options.passwords.load()?;
        let access = options.client_secrets.load(&credentials.reloader)?;
        passwords.add_to(&credentials.reloader);
        Ok(Self {
            passwords,
            access: credentials.secure_clients(access),
        })
    }
}

/// A handle to a started member.
pub(crate) struct RunningMember {
    pub node: Node<Store>,
    thread: JoinHandle<Result<(), Explanation>>,
}

/// The backlog of `listen`: the number of connections that the system queues until they are
/// accepted.
const LISTEN_BACKLOG: u32 = 1024;
/// Time that clients get to receive their last replies after the node has stopped.
const DRAIN_TIME: Duration = Duration::from_millis(100);

/// Stops all members of the process when dropped, also on a panic. A process that serves no client
/// must exit, so that its supervisor notices.
struct StopOnDrop(watch::Sender<bool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl MemberConfig {
    /// Starts the member, and returns once it serves clients. An error states the cause and the
    /// remedy.
    ///
    /// The member stops when `stop` is set. A member that fails sets `stop`, so that a cluster in a
    /// single process stops as a whole.
    pub(crate) async fn start(
        self,
        stop: watch::Sender<bool>,
    ) -> Result<RunningMember, Explanation> {
        let id = self.id;
        let message = move |error: &(dyn Error + 'static)| {
            Explanation::of(error).with_context(format!("node {id}"))
        };
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| message(&error))?;
        let (serving, served) = oneshot::channel();
        let run = move || {
            let stopping = StopOnDrop(stop);
            runtime
                .block_on(self.run(serving, &stopping.0))
                .map_err(|error| message(&*error))
        };
        let thread = thread::Builder::new().name(format!("node-{id}")).spawn(run);
        let thread = thread.map_err(|error| message(&error))?;
        match served.await {
            Ok(node) => Ok(RunningMember { node, thread }),
            Err(_) => Err(join(thread).err().unwrap_or_else(|| {
                message(&Explanation::new(
                    "the member was stopped before it served clients",
                ))
            })),
        }
    }

    /// Starts the node and its listeners, sends the node to `serving`, and serves clients until
    /// `stop` is set or the node stops.
    async fn run(
        mut self,
        serving: oneshot::Sender<Node<Store>>,
        stop: &watch::Sender<bool>,
    ) -> Result<(), Box<dyn Error>> {
        let ClientAuthentication { passwords, access } = self.clients.clone();
        self.credentials.reloader.set_node(self.id);
        let credentials_check = self.credentials.health_check();
        let (limits, warnings) = self.common.limits.effective();
        for message in &warnings {
            console::warn(format_args!("node {}: {message}", self.id));
        }
        let socket = reserve(&self.listen).await?;
        let encrypted = match self
            .tls_listen
            .as_ref()
            .zip(self.credentials.client_tls.clone())
        {
            Some((address, tls)) => Some((reserve(address).await?, tls)),
            None => None,
        };
        let page_tls = self.credentials.client_tls.clone();
        self.check_open_ports(passwords.are_required())?;
        let admin_command = self.admin_command();
        let client_address = self.client_listen.clone();
        let http = self.http.clone();
        let waiting = mem::take(&mut self.waiting);
        let node = self.start_node()?;
        let _credentials_check = node.add_health_check(credentials_check);
        waiting.close().await;
        let client_listener = match client_address {
            Some(address) => {
                Some(client_port::open(&address, node.clone(), &limits, access).await?)
            }
            None => None,
        };
        let _pages = http
            .open(&admin_command, node.clone(), passwords.clone(), page_tls)
            .await?;
        let listener = listen(socket)?;
        let encrypted =
            encrypted.map(|(socket, tls)| listen(socket).map(|listener| (listener, tls)));
        let _ = serving.send(node.clone());
        let mut stopping = stop.subscribe();
        let mut status = node.watch();
        let stopped = async {
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => {}
                _ = status.wait_for(|status| status.stopped.is_some()) => {}
            }
        };
        let clients = serve(
            listener,
            encrypted.transpose()?,
            node.clone(),
            limits,
            passwords,
            stopped,
        )
        .await?;
        let cause = node.status().stopped;
        // The shutdown completes the requests in flight. Their replies then need time to be sent.
        node.shutdown().await;
        sleep(DRAIN_TIME).await;
        drop((clients, client_listener));
        match cause {
            Some(cause) => Err(cause.as_ref().into()),
            None => Ok(()),
        }
    }

    /// Returns the start of the commands that the status page suggests. The reader of the page may
    /// be on another machine.
    fn admin_command(&self) -> String {
        let (program, address) = match &self.client_listen {
            Some(address)
                if self
                    .common
                    .client_secrets
                    .client_admin_secret_file
                    .is_some() =>
            {
                ("quorate", address)
            }
            _ => ("kv admin", &self.listen),
        };
        let own_address = self
            .peers
            .address(self.id)
            .and_then(|address| address.rsplit_once(':'));
        match address.rsplit_once(':') {
            Some(("0.0.0.0" | "[::]", port)) => {
                format!(
                    "{program} --endpoint {}:{port}",
                    own_address.map_or("127.0.0.1", |(host, _)| host)
                )
            }
            _ => format!("{program} --endpoint {address}"),
        }
    }

    /// Warns about ports that other machines can reach without authentication.
    ///
    /// # Errors
    /// If clients need a password or secret on some port while another port is open. That includes
    /// the peer port, where a client could impersonate a member. If clients need neither, as in
    /// version 0.1.0, an open port causes only a warning.
    fn check_open_ports(&self, requires_password: bool) -> Result<(), Explanation> {
        let requires_secret = self.common.client_secrets.are_required();
        let peers = self.peer_listener.local_addr().to_string();
        let open_password_port =
            |address| open_port(address, requires_password, "--requirepass-file");
        let mut open: Vec<_> = [Some(&self.listen), self.tls_listen.as_ref()]
            .into_iter()
            .filter_map(open_password_port)
            .collect();
        open.extend(open_port(
            Some(&peers),
            self.credentials.are_required(),
            "--secret-file",
        ));
        // The libraries log their own warnings about these ports.
        let mut library_ports = Vec::new();
        if self.common.passwords.http_password_file.is_none() {
            library_ports.extend(open_password_port(self.http.address.as_ref()));
            library_ports.extend(open_password_port(self.http.https.as_ref()));
        }
        library_ports.extend(open_port(
            self.client_listen.as_ref(),
            requires_secret,
            "--client-secret-file",
        ));
        if let Some((address, option)) = open.first().or(library_ports.first())
            && (requires_password || requires_secret)
        {
            return Err(Explanation::new(format!(
                "{address} would be open to anybody, although clients need a password or secret elsewhere"
            ))
            .with_remedy(format!("set {option}, too, or listen on 127.0.0.1 there")));
        }
        let (addresses, mut options): (Vec<_>, Vec<_>) = open.into_iter().unzip();
        options.dedup();
        if !addresses.is_empty() {
            console::warn(format_args!(
                "node {}: any client that reaches {} can change all data: set {}, or restrict access with a firewall",
                self.id,
                addresses.join(" or "),
                options.join(" and ")
            ));
        }
        Ok(())
    }

    /// Builds and starts the node.
    fn start_node(self) -> Result<Node<Store>, StartError> {
        let config = self.common.node_config();
        let log = self.common.log_config();
        let builder = Node::builder(self.common.cluster, self.id, self.members, Store::default())
            .config(config)
            .storage(FileLog::open_with_config(&self.data, log)?)
            .transport(
                self.credentials
                    .secure(self.peer_listener.with_peers(self.id, self.peers)),
            );
        let builder = if self.joins { builder.join() } else { builder };
        let lease_drift_ppm_max = self.common.lease_drift_ppm;
        let is_new = builder.engine_of_log()?.is_none();
        // Without a choice, an existing log keeps its engine.
        let engine = match self.common.engine {
            None if is_new => EngineChoice::default_of_features(),
            chosen => chosen,
        };
        match engine {
            None => builder.start(),
            #[cfg(feature = "__raft")]
            Some(EngineChoice::Raft) => {
                let options =
                    quorate::config::RaftConfig::default().lease_drift_ppm_max(lease_drift_ppm_max);
                builder
                    .engine::<quorate::Raft>()
                    .engine_options(options)
                    .start()
            }
            #[cfg(feature = "__multi-paxos")]
            Some(EngineChoice::MultiPaxos) => {
                let options = quorate::config::MultiPaxosConfig::default()
                    .lease_drift_ppm_max(lease_drift_ppm_max);
                builder
                    .engine::<quorate::MultiPaxos>()
                    .engine_options(options)
                    .start()
            }
            #[cfg(feature = "__paxos")]
            Some(EngineChoice::Paxos) if lease_drift_ppm_max.is_some() => {
                let problem = "is for engines with a leader, which may hold a lease; leave it out";
                Err(StartError::Options {
                    field: "lease_drift_ppm",
                    problem,
                })
            }
            #[cfg(feature = "__paxos")]
            Some(EngineChoice::Paxos) => builder.engine::<quorate::Paxos>().start(),
        }
    }
}

impl RunningMember {
    /// Waits until the member has stopped. Returns the cause if the member failed.
    pub(crate) fn join(self) -> Result<(), Explanation> {
        join(self.thread)
    }
}

fn join(thread: JoinHandle<Result<(), Explanation>>) -> Result<(), Explanation> {
    thread
        .join()
        .unwrap_or_else(|_| Err(Explanation::new("a node's thread has panicked")))
}

/// Returns `address` and the `option` that secures it, if other machines can reach the address
/// without authentication.
fn open_port<'a>(
    address: Option<&'a String>,
    is_secured: bool,
    option: &'static str,
) -> Option<(&'a str, &'static str)> {
    let address = address.filter(|address| !is_secured && !is_loopback(address))?;
    Some((address, option))
}

/// Binds the address for clients without listening on it, because no client can be served before
/// the node runs.
async fn reserve(address: &str) -> Result<TcpSocket, Explanation> {
    bind(address)
        .await
        .map_err(|error| listen_error(address, &error))
}

/// Listens on a reserved socket. Another listener may have taken the address meanwhile.
fn listen(socket: TcpSocket) -> Result<TcpListener, Explanation> {
    let address = socket.local_addr().map_err(|error| error.to_string())?;
    socket
        .listen(LISTEN_BACKLOG)
        .map_err(|error| listen_error(&address.to_string(), &error))
}

fn listen_error(address: &str, error: &io::Error) -> Explanation {
    match error.kind() {
        io::ErrorKind::AddrInUse => Explanation::new(format!("{address} is in use"))
            .with_remedy("stop the other process, or serve clients elsewhere"),
        _ => format!("cannot serve clients on {address}: {error}").into(),
    }
}

async fn bind(address: &str) -> io::Result<TcpSocket> {
    let address = lookup_host(address)
        .await?
        .next()
        .ok_or(io::ErrorKind::AddrNotAvailable)?;
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Lets a restarted member bind while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_thread_panic_stops_other_members() {
        let (stop, stopping) = watch::channel(false);
        let ended = thread::spawn(move || {
            let _stopping = StopOnDrop(stop);
            panic!("on purpose");
        });
        assert!(ended.join().is_err());
        assert!(*stopping.borrow(), "a process that serves nobody must end");
    }
}
