//! The peer port: separates roster queries from the connections of the transport, and responds to
//! the queries.

use std::time::Duration;

use quorate::{Node, NodeId};
use quorate_etcd::{Server, State};
use quorate_net::internal::{AcceptLoop, ConnectionLimit};
use quorate_net::{ByteStream, Incoming, IncomingSender};
use quorate_node::internal::UpgradeInternals;
use tokio::time::timeout;

use super::roster::{Response, Roster, RosterProtocol};
use crate::flags::Port;
use crate::peers::PREAMBLE;

/// Maximum number of connections that have not sent their first byte, and of queries in progress.
/// Each uses a file descriptor.
const PENDING_MAX: usize = 32;
/// Timeout for the first byte of a connection.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);

/// A peer port that does not accept connections yet.
pub(super) struct PeerPort {
    port: Incoming,
    to_transport: IncomingSender,
}

/// Returns the source of the transport's connections, and the port that feeds it.
pub(super) fn divert(port: Incoming) -> (Incoming, PeerPort) {
    let (to_transport, consensus) = Incoming::channel();
    (consensus, PeerPort { port, to_transport })
}

/// Spawns a task that sorts the connections of a port by their first byte. Returns the roster
/// queries. Call it once the node runs: a full queue closes connections at once, which a new member
/// takes for a proxy.
pub(super) fn accept(PeerPort { port, to_transport }: PeerPort) -> Incoming {
    let (to_responder, queries) = Incoming::channel();
    tokio::spawn(for_each_connection(port, move |mut stream| {
        let to_transport = to_transport.clone();
        let to_responder = to_responder.clone();
        async move {
            let Ok(Ok(Some(first))) = timeout(FIRST_BYTE_TIMEOUT, stream.peek()).await else {
                return;
            };
            // A connection that cannot be queued is closed, and its caller retries.
            let _ = if first == PREAMBLE[0] {
                to_responder.send(stream)
            } else {
                to_transport.send(stream)
            };
        }
    }));
    queries
}

/// Responds to the roster queries at `port`.
pub(super) async fn respond(
    queries: Incoming,
    port: Port,
    protocol: RosterProtocol,
    node: Node<State>,
    server: Server,
) {
    for_each_connection(queries, move |stream| {
        let port = port.clone();
        let protocol = protocol.clone();
        let node = node.clone();
        let server = server.clone();
        async move {
            let accepts_old = node.upgrade().refuses_old_members() == Some(false);
            // The caller logs the cause too, with the remedy.
            if let Err(error) = protocol
                .respond(stream, &port, accepts_old, read_roster(&node, &server))
                .await
            {
                tracing::debug!("a roster query failed: {error}");
            }
        }
    })
    .await;
}

async fn read_roster(node: &Node<State>, server: &Server) -> Response {
    const NO_MAJORITY: &str = "it reaches no majority; start the other members";
    // Do not wait for a leader: the caller asks all members, and retries.
    if node.status().why_no_leader().is_some() {
        return Err(NO_MAJORITY.to_owned());
    }
    let members = server.members().await.map_err(|_| NO_MAJORITY)?;
    Ok(Roster {
        cluster: node.cluster().to_string(),
        cluster_id: node.cluster_id(),
        has_random_id: server.has_random_cluster_id(),
        members: members
            .into_iter()
            .map(|member| (NodeId(member.id), member.peer_urls))
            .collect(),
    })
}

/// Runs `handle` in a task for each connection. Beyond [`PENDING_MAX`] tasks, aborts the oldest.
async fn for_each_connection<F>(connections: Incoming, handle: impl Fn(ByteStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut port = AcceptLoop::new(
        "the peer port",
        connections,
        ConnectionLimit::Pending(PENDING_MAX),
    );
    port.run(move |stream, _| handle(stream)).await;
}
