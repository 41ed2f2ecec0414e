//! The peer port: separates roster queries from the connections of the transport, and responds to the queries.

use std::collections::VecDeque;
use std::time::Duration;

use credentials::{ByteStream, Incoming, LogThrottle};
use quorate::{Node, NodeId};
use quorate_etcd::{Server, State};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::roster::{PREAMBLE, Response, Roster, RosterProtocol};
use crate::flags::Port;

/// Maximum number of connections that have not sent their first byte, and of queries in progress. Each uses a file descriptor.
const PENDING_MAX: usize = 32;
/// Timeout for the first byte of a connection.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of different errors of the listener that are logged in an hour.
const ACCEPT_ERRORS_MAX: usize = 4;

/// Spawns a task that sorts the connections of `port` by their first byte. Returns those of the transport, and the roster queries.
pub(super) fn split(port: Incoming) -> (Incoming, Incoming) {
    let ((to_transport, consensus), (to_responder, queries)) = (Incoming::channel(), Incoming::channel());
    tokio::spawn(for_each_connection(port, move |mut stream| {
        let (to_transport, to_responder) = (to_transport.clone(), to_responder.clone());
        async move {
            let Ok(Ok(Some(first))) = timeout(FIRST_BYTE_TIMEOUT, stream.peek()).await else { return };
            // A connection that cannot be queued is closed, and its caller retries.
            let _ = if first == PREAMBLE[0] { to_responder.send(stream) } else { to_transport.send(stream) };
        }
    }));
    (consensus, queries)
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
        let (port, protocol, node, server) = (port.clone(), protocol.clone(), node.clone(), server.clone());
        async move {
            // The caller logs the cause too, with the remedy.
            if let Err(error) = protocol.respond(stream, &port, read_roster(&node, &server)).await {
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
        members: members.into_iter().map(|member| (NodeId(member.id), member.peer_urls)).collect(),
    })
}

/// Runs `handle` in a task for each connection. At the limit, aborts the oldest task: a member finishes quickly, so the oldest connection
/// is most likely idle.
async fn for_each_connection<F>(mut connections: Incoming, handle: impl Fn(ByteStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (mut pending, mut errors) = (VecDeque::<AbortHandle>::new(), LogThrottle::new(ACCEPT_ERRORS_MAX));
    while !connections.has_ended() {
        match connections.accept().await {
            Ok(stream) => {
                pending.retain(|task| !task.is_finished());
                if pending.len() >= PENDING_MAX {
                    pending.pop_front().iter().for_each(AbortHandle::abort);
                }
                pending.push_back(tokio::spawn(handle(stream)).abort_handle());
                // Let the task run, so that a burst of connections does not abort those that are ready.
                tokio::task::yield_now().await;
            }
            Err(error) if errors.may_log(error.to_string()).is_some() => {
                tracing::warn!("a connection to the peer port could not be accepted: {error}");
            }
            Err(_) => {}
        }
    }
}
