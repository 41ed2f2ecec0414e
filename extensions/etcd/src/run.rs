//! Runs a member until a signal stops it.

use std::fmt::Display;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::pin::pin;
use std::time::Duration;

use credentials::LogThrottle;
use futures::future::join;
use quorate::transport::Secret;
use quorate::transport::TransportError;
use quorate::{FileLog, MultiPaxos, Node, Paxos, Raft, StartError, Tcp};
use quorate_etcd::{PortServices, Server, State, Tls};
use tokio::net::{TcpListener, lookup_host};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::flags::{EngineChoice, Origin, Settings};

/// Backoff after a failed attempt to publish this member's name and URLs.
const ANNOUNCE_BACKOFF: Duration = Duration::from_millis(200);
/// Interval at which the peer certificates and the peer secret are reloaded, so that rotations take effect.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of different reload errors that are logged in an hour.
const RELOAD_ERRORS_MAX: usize = 16;
/// The file in the data directory that stores the member's [`Origin`].
const ORIGIN: &str = "origin.json";

/// Runs a member until SIGTERM or SIGINT.
///
/// # Errors
/// A message that says why the member could not start, or why it stopped.
pub async fn run(settings: Settings) -> Result<(), String> {
    let name = settings.announcement.name.clone();
    let with_name = |error: &dyn Display| format!("member {name}: {error}");
    let tls =
        settings.tls.clone().map(|files| Tls::from_files(files.certificate, files.key, files.authority));
    let tls = tls.transpose().map_err(|error| with_name(&error))?;
    let names_users = settings.tls.as_ref().is_some_and(|files| files.names_users);
    let tls = tls.map(|tls| if names_users { tls.name_users() } else { tls });
    let mut listeners = Vec::new();
    for port in &settings.ports {
        let tls = tls.clone().filter(|_| port.is_encrypted);
        listeners.push((listen(&port.address).await?, port.services, tls));
    }
    let origin = load_or_save_origin(&settings)?;
    let peers =
        Tcp::listen(resolve(&settings.peer_address).await?).await.map_err(|error| with_name(&error))?;
    let secret = peer_secret(&settings, peers.local_addr()).map_err(|error| with_name(&error))?;
    let transport = peers.with_peers(origin.id, &origin.members);
    let transport = secret.clone().into_iter().fold(transport, Tcp::with_secret);
    let peer_tls = peer_tls(&settings).map_err(|error| with_name(&error))?;
    let transport = peer_tls.iter().fold(transport, Tcp::with_tls);
    let state = State::default();
    let watches = state.watches();
    let node = start_node(&settings, &origin, state, transport).map_err(|error| with_name(&error))?;
    let server =
        Server::with_config(node.clone(), watches, &settings.server).map_err(|error| with_name(&error))?;
    tokio::spawn(node.supervise("the reloading of credentials", reload(peer_tls, secret)));
    settings.retention.into_iter().for_each(|retention| server.retain(retention));

    let serve = async {
        let mut ports = JoinSet::new();
        let mut open = |(listener, services, tls)| {
            let server = server.clone();
            let accepting = async move { server.accept_for(listener, services, tls).await };
            ports.spawn(node.supervise("its client listener", accepting));
        };
        // Metrics ports open first, so that probes and dashboards work without a majority.
        let (metrics_ports, client_ports): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|(_, services, _)| *services == PortServices::Metrics);
        metrics_ports.into_iter().for_each(&mut open);
        while let Err(status) = server.announce(settings.announcement.clone()).await {
            tracing::debug!("the cluster is not available yet: {}", status.message());
            if node.status().stopped.is_some() {
                return;
            }
            sleep(ANNOUNCE_BACKOFF).await;
        }
        tracing::info!(
            "member {name} ({:x}) is ready to serve client requests at {}",
            origin.id.0,
            settings.announcement.client_urls.join(", ")
        );
        client_ports.into_iter().for_each(&mut open);
        while ports.join_next().await.is_some() {}
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| with_name(&error))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| with_name(&error))?;
    let mut serve = pin!(serve);
    tokio::select! {
        // `serve` ends only when the node stops.
        () = &mut serve => return Err(with_name(&node.status().stopped.unwrap_or_default())),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    // Keep serving until the clients have received their pending responses.
    join(node.shutdown(), serve).await;
    Ok(())
}

/// Loads the peer certificates. As in etcd, they must name the members' hosts.
fn peer_tls(settings: &Settings) -> Result<Option<quorate::transport::Tls>, TransportError> {
    let Some(files) = &settings.peer_tls else { return Ok(None) };
    Ok(Some(
        quorate::transport::Tls::from_files(&files.certificate, &files.key, &files.authority)?.naming_hosts(),
    ))
}

async fn reload(tls: Option<quorate::transport::Tls>, secret: Option<Secret>) {
    let mut errors = LogThrottle::new(RELOAD_ERRORS_MAX);
    loop {
        sleep(RELOAD_INTERVAL).await;
        let certificates = tls.iter().map(|tls| ("certificates", tls.reload()));
        for (what, outcome) in certificates.chain(secret.iter().map(|secret| ("secrets", secret.reload()))) {
            if let Err(error) = outcome
                && errors.may_log(error.to_string()).is_some()
            {
                tracing::warn!(
                    "the {what} for members were not reloaded, so the previous {what} are used: {error}"
                );
            }
        }
    }
}

/// Loads the members' shared secret. Without a secret or TLS, any host that reaches the peer port can pose as a member and bypass
/// authentication. That causes a warning, or an error if clients need certificates.
fn peer_secret(settings: &Settings, listens_at: SocketAddr) -> Result<Option<Secret>, String> {
    if let Some(file) = &settings.peer_secret {
        return Secret::from_file(file).map(Some).map_err(|error| format!("--peer-secret-file: {error}"));
    }
    if settings.peer_tls.is_none() && !listens_at.ip().is_loopback() {
        let warning = format!(
            "any host that reaches {listens_at} can change all data: give --peer-secret-file or --peer-cert-file to all members"
        );
        if settings.tls.as_ref().is_some_and(|files| files.authority.is_some()) {
            return Err(format!("clients need a certificate, but {warning}"));
        }
        tracing::warn!("{warning}");
    }
    Ok(None)
}

async fn listen(address: &str) -> Result<TcpListener, String> {
    let bound = TcpListener::bind(resolve(address).await?).await;
    bound.map_err(|error| format!("cannot serve clients at {address}: {error}"))
}

/// Resolves a listen address. Prefers IPv4, because clients that are given the name try its IPv4 address.
async fn resolve(address: &str) -> Result<SocketAddr, String> {
    let found = lookup_host(address).await.map_err(|error| format!("cannot find {address}: {error}"))?;
    found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{address} has no address"))
}

/// Loads the [`Origin`] that the first start saved, or saves it now. As in etcd, the `--initial-*` flags apply only to the first start.
fn load_or_save_origin(settings: &Settings) -> Result<Origin, String> {
    let (data, file) = (&settings.data, settings.data.join(ORIGIN));
    let problem = |error: &dyn Display| format!("{}: {error}", file.display());
    if data.join("member").exists() {
        return Err(format!(
            "{} holds the data of etcd itself, which has another format; choose another --data-dir",
            data.display()
        ));
    }
    match fs::read(&file) {
        // An empty file is all that an interrupted first start leaves behind.
        Ok(text) if !text.is_empty() => serde_json::from_slice(&text).map_err(|error| problem(&error)),
        _ => {
            save_origin(settings)?;
            Ok(settings.origin.clone())
        }
    }
}

/// Saves the member's [`Origin`] in its data directory.
///
/// # Errors
/// If the directory cannot be written.
pub fn save_origin(settings: &Settings) -> Result<(), String> {
    let problem = |error: &dyn Display| format!("{}: {error}", settings.data.display());
    let text = serde_json::to_vec_pretty(&settings.origin).map_err(|error| problem(&error))?;
    create_data_directory(settings).map_err(|error| problem(&error))?;
    let path = settings.data.join(ORIGIN);
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(&text)).map_err(|error| problem(&error))
}

/// Creates the data directory and its parents with mode 0700. Existing directories keep their modes.
///
/// # Errors
/// If a directory cannot be created.
pub fn create_data_directory(settings: &Settings) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(&settings.data)
}

fn start_node(
    settings: &Settings,
    origin: &Origin,
    state: State,
    transport: Tcp,
) -> Result<Node<State>, StartError> {
    let members = origin.members.iter().map(|(id, _)| *id);
    let builder = Node::builder(origin.cluster.clone(), origin.id, members, state)
        .config(settings.node_config.clone())
        .storage(FileLog::open(settings.data.join("log"))?)
        .transport(transport);
    let builder = if origin.joins { builder.join() } else { builder };
    match settings.engine {
        EngineChoice::Raft => builder.engine::<Raft>().start(),
        EngineChoice::MultiPaxos => builder.engine::<MultiPaxos>().start(),
        EngineChoice::Paxos => builder.engine::<Paxos>().start(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Action;

    #[test]
    fn open_peer_port_with_client_certificates_is_rejected() {
        let secret = |flags: &str, at: &str| {
            let Ok(Action::Member(flags)) =
                Action::read(flags.split(' ').map(str::to_owned), std::iter::empty())
            else {
                panic!("{flags}")
            };
            peer_secret(&Settings::from_flags(&flags).unwrap(), at.parse().unwrap())
                .map(|secret| secret.is_some())
        };
        let closed = "--listen-client-urls=https://a:1 --cert-file=c --key-file=k --trusted-ca-file=a";
        assert!(secret(closed, "0.0.0.0:2380").unwrap_err().contains("give --peer-secret-file"));
        assert_eq!(secret(closed, "127.0.0.1:2380"), Ok(false));
        assert_eq!(secret("--name=a", "0.0.0.0:2380"), Ok(false));
        assert!(secret("--peer-secret-file=/nowhere", "0.0.0.0:2380").unwrap_err().contains("/nowhere"));
    }
}
