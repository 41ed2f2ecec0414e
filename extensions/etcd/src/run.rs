//! [`Member`]: the stages of a member's process, from its first probe to its stop.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join};
use quorate::{ClientListener, Node};
use quorate_consensus_api::StopCause;
use quorate_etcd::{Announcement, Server, StartingServer, State};
use quorate_node::internal::run_on_thread;
use quorate_program::Explanation;
use quorate_program::life_cycle::{self, Daemon};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::clients::ClientPorts;
use crate::flags::Settings;
use crate::lifecycle::Lifecycle;
use crate::operators::OperatorPort;
use crate::peers::{PeerCredentials, PeerPorts};

/// The file in the data directory with the digest of the accounts with which the member last
/// served.
const ACCOUNTS_DIGEST: &str = "accounts.sha256";
/// Backoff after a failed attempt to publish this member's name and URLs.
const ANNOUNCE_BACKOFF: Duration = Duration::from_millis(200);

/// Runs a member until SIGTERM or SIGINT, or until it is removed from its cluster.
///
/// # Errors
/// A message that says why the member could not start, or why it stopped.
pub async fn run(settings: Settings) -> Result<(), Explanation> {
    let mut was_removed = false;
    let member = Member {
        settings: &settings,
        ports: JoinSet::new(),
        node: None,
        removal: pending().boxed_local(),
        operator_listener: None,
        was_removed: &mut was_removed,
    };
    match life_cycle::run(member).await {
        Err(error) if !was_removed => {
            Err(error.with_context(format!("member {}", settings.announcement.name)))
        }
        _ => Ok(()),
    }
}

/// The parts of a member that have started.
struct Member<'a> {
    settings: &'a Settings,
    /// The tasks of the client ports.
    ports: JoinSet<()>,
    node: Option<Node<State>>,
    /// Ends once the member was removed, and keeps the data directory locked until then.
    removal: LocalBoxFuture<'static, Result<(), Explanation>>,
    operator_listener: Option<ClientListener>,
    /// Whether a removal has ended the start or the service, which is no failure.
    was_removed: &'a mut bool,
}

impl Daemon for Member<'_> {
    async fn start(&mut self) -> Result<(), Explanation> {
        let settings = self.settings;
        // First, because an unprotected peer port must fail before any certificate is generated.
        let peer_ports = PeerPorts::open(settings).await?;
        let client_ports = ClientPorts::open(settings).await?;
        let operator_port = OperatorPort::open(settings).await?;
        let starting = StartingServer::new(&settings.server).map_err(Explanation::new)?;
        self.ports = client_ports.serve(&starting);

        let state = State::default();
        let watches = state.watches();
        let start = Box::pin(start_node(settings.clone(), peer_ports, state));
        let (lifecycle, node, credentials) = on_thread(start).await?;
        self.node = Some(node.clone());
        let announcement = lifecycle.announcement().clone();
        let server = starting.start(node.clone(), watches, |server| {
            server.hold_requests(settings.data.join(ACCOUNTS_DIGEST));
            self.removal = lifecycle.monitor(&node, server).boxed_local();
        });
        let operator_secret = operator_port.as_ref().map(|port| port.secret.clone());
        credentials.keep_current(&node, operator_secret);
        self.operator_listener = operator_port
            .map(|port| port.serve(node.clone(), settings))
            .transpose()?;
        if let Some(retention) = settings.retention {
            server.retain(retention);
        }

        tokio::select! {
            () = announce(&server, &announcement) => {}
            cause = self.ended() => return Err(cause),
        }
        tracing::info!(
            "member {} ({:x}) is ready to serve client requests at {}",
            announcement.name,
            node.id().0,
            announcement.client_urls.join(", ")
        );
        Ok(())
    }

    async fn serve(&mut self) -> Result<(), Explanation> {
        Err(self.ended().await)
    }

    async fn stop(mut self) -> Result<(), Explanation> {
        if let Some(node) = &self.node {
            // Keep serving until the clients have received their pending responses.
            let drained = async { while self.ports.join_next().await.is_some() {} };
            join(node.shutdown(), drained).await;
        }
        Ok(())
    }
}

impl Member<'_> {
    /// Waits until the member cannot continue, and returns the cause.
    async fn ended(&mut self) -> Explanation {
        tokio::select! {
            port = self.ports.join_next() => {
                if let Some(Err(panic)) = port {
                    return format!("its client listener has failed: {panic}").into();
                }
                let cause = self.node.as_ref().and_then(|node| node.status().stopped);
                Explanation::new(cause.unwrap_or(StopCause::ShutDown))
            }
            removal = &mut self.removal => {
                *self.was_removed = removal.is_ok();
                removal.err().unwrap_or_else(|| Explanation::new("it was removed"))
            }
        }
    }
}

/// Determines the member's identity, reads its log, and starts its node. Blocks the thread for a
/// time that grows with the data.
async fn start_node(
    settings: Settings,
    mut ports: PeerPorts,
    state: State,
) -> Result<(Lifecycle, Node<State>, PeerCredentials), Explanation> {
    let prepared = Lifecycle::prepare(&settings, ports.tls.clone(), ports.secret.clone());
    let mut lifecycle = prepared.await?;
    ports.connections = lifecycle.divert_roster_queries(ports.connections);
    let origin = lifecycle.origin();
    let (transport, credentials) = ports
        .transport(&settings, origin.id, &origin.members)
        .map_err(Explanation::new)?;
    let node = lifecycle.start_node(state, transport)?;
    Ok((lifecycle, node, credentials))
}

/// Polls `work` on a new thread, so that it may block. Its sockets, timers and tasks belong to the
/// current runtime. Dropping the future drops `work` when that next waits.
async fn on_thread<T: Send + 'static>(
    work: impl Future<Output = Result<T, Explanation>> + Send + 'static,
) -> Result<T, Explanation> {
    let (_is_awaited, dropped) = oneshot::channel::<()>();
    let work = async {
        tokio::select! {
            // The timers of a runtime that has shut down must not be polled.
            biased;
            _ = dropped => Err(Explanation::new("the start was cancelled")),
            outcome = work => outcome,
        }
    };
    let outcome = run_on_thread(|| Handle::current().block_on(work)).await;
    outcome.map_err(|failure| format!("the start has failed: {failure}"))?
}

/// Publishes the member's name and URLs, once the cluster is available.
async fn announce(server: &Server, announcement: &Announcement) {
    while let Err(status) = server.announce(announcement.clone()).await {
        tracing::debug!("the cluster is not available yet: {}", status.message());
        sleep(ANNOUNCE_BACKOFF).await;
    }
}
