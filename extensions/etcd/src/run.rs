//! Runs a member until a signal stops it.

use std::fmt::Display;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::pin::pin;
use std::time::Duration;

use futures::future::join;
use quorate::{FileLog, MultiPaxos, Node, Paxos, Raft, StartError, Tcp};
use quorate_etcd::{Server, State};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::clients::ClientPorts;
use crate::flags::{EngineChoice, Origin, Settings};
use crate::{peers, systemd, wal_directory};

/// Backoff after a failed attempt to publish this member's name and URLs.
const ANNOUNCE_BACKOFF: Duration = Duration::from_millis(200);
/// The file in the data directory that stores the member's [`Origin`].
const ORIGIN: &str = "origin.json";

/// Runs a member until SIGTERM or SIGINT.
///
/// # Errors
/// A message that says why the member could not start, or why it stopped.
pub async fn run(settings: Settings) -> Result<(), String> {
    let name = settings.announcement.name.clone();
    let with_name = |error: &dyn Display| format!("member {name}: {error}");
    let client_ports = ClientPorts::open(&settings).await.map_err(|error| with_name(&error))?;
    let origin = load_or_save_origin(&settings)?;
    wal_directory::check(&settings.data, &settings.log)?;
    let (transport, credentials) =
        peers::transport(&settings, origin.id, &origin.members).await.map_err(|error| with_name(&error))?;
    let state = State::default();
    let watches = state.watches();
    let node = start_node(&settings, &origin, state, transport).map_err(|error| with_name(&error))?;
    let server =
        Server::with_config(node.clone(), watches, &settings.server).map_err(|error| with_name(&error))?;
    credentials.keep_current(&node);
    settings.retention.into_iter().for_each(|retention| server.retain(retention));

    let serve = async {
        let mut ports = client_ports.serve(&server, &node, &settings);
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
        systemd::notify_ready();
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
        .storage(FileLog::open(&settings.log)?)
        .transport(transport);
    let builder = if origin.joins { builder.join() } else { builder };
    match settings.engine {
        EngineChoice::Raft => builder.engine::<Raft>().start(),
        EngineChoice::MultiPaxos => builder.engine::<MultiPaxos>().start(),
        EngineChoice::Paxos => builder.engine::<Paxos>().start(),
    }
}
