//! Runs a member until a signal stops it.

use std::pin::pin;
use std::time::Duration;

use futures::future::join;
use quorate_consensus_api::StopCause;
use quorate_etcd::{Server, State};
use quorate_program::Explanation;
use quorate_program::signals::Termination;
use tokio::time::sleep;

use crate::clients::ClientPorts;
use crate::flags::Settings;
use crate::lifecycle::Lifecycle;
use crate::operators::OperatorPort;
use crate::peers::PeerPorts;

/// Backoff after a failed attempt to publish this member's name and URLs.
const ANNOUNCE_BACKOFF: Duration = Duration::from_millis(200);

/// Runs a member until SIGTERM or SIGINT, or until it is removed from its cluster.
///
/// # Errors
/// A message that says why the member could not start, or why it stopped.
pub async fn run(settings: Settings) -> Result<(), Explanation> {
    let outcome = run_member(&settings).await;
    outcome.map_err(|error| error.with_context(format!("member {}", settings.announcement.name)))
}

async fn run_member(settings: &Settings) -> Result<(), Explanation> {
    let name = &settings.announcement.name;
    // First, because an unprotected peer port must fail before any certificate is generated.
    let mut peer_ports = PeerPorts::open(settings).await?;
    let client_ports = ClientPorts::open(settings).await?;
    let operator_port = OperatorPort::open(settings).await?;
    let mut termination = Termination::new()?;
    let mut lifecycle = tokio::select! {
        prepared = Lifecycle::prepare(settings, peer_ports.tls.clone(), peer_ports.secret.clone()) => prepared?,
        () = termination.requested() => return Ok(()),
    };
    peer_ports.connections = lifecycle.divert_roster_queries(peer_ports.connections);
    let id = lifecycle.origin().id;
    let members = &lifecycle.origin().members;
    let (transport, credentials) = peer_ports
        .transport(settings, id, members)
        .map_err(Explanation::new)?;
    let state = State::default();
    let watches = state.watches();
    let node = lifecycle.start_node(state, transport)?;
    let server =
        Server::with_config(node.clone(), watches, &settings.server).map_err(Explanation::new)?;
    let announcement = lifecycle.announcement().clone();
    let removed = lifecycle.monitor(&node, &server);
    credentials.keep_current(
        &node,
        operator_port.as_ref().map(|port| port.secret.clone()),
    );
    let _operators = operator_port
        .map(|port| port.serve(node.clone(), settings))
        .transpose()?;
    if let Some(retention) = settings.retention {
        server.retain(retention);
    }

    let serve = async {
        let mut ports = client_ports.serve(&server, &node, settings);
        while let Err(status) = server.announce(announcement.clone()).await {
            tracing::debug!("the cluster is not available yet: {}", status.message());
            if node.status().stopped.is_some() {
                return;
            }
            sleep(ANNOUNCE_BACKOFF).await;
        }
        tracing::info!(
            "member {name} ({:x}) is ready to serve client requests at {}",
            id.0,
            settings.announcement.client_urls.join(", ")
        );
        quorate_program::systemd::notify_ready();
        while ports.join_next().await.is_some() {}
    };
    let mut serve = pin!(serve);
    tokio::select! {
        // `serve` ends only when the node stops.
        () = &mut serve => {
            let cause = node.status().stopped.unwrap_or(StopCause::ShutDown);
            return Err(Explanation::new(cause));
        }
        removed = removed => removed?,
        () = termination.requested() => {}
    }
    // Keep serving until the clients have received their pending responses.
    join(node.shutdown(), serve).await;
    Ok(())
}
