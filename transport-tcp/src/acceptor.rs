//! [`Acceptor`]: the task that accepts connections of peers.

use std::collections::HashMap;
use std::sync::Arc;

use quorate_consensus_api::NodeId;
use quorate_net::internal::{AcceptLoop, ConnectionLimit};
use quorate_net::{ByteStream, Incoming, Socket};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tracing::{Instrument, debug};

use crate::caller::Caller;
use crate::close_reason::CloseReason;
use crate::frame::FrameError;
use crate::handshake::Handshake;
use crate::hello::Purpose;
use crate::peer_processes::PeerProcess;
use crate::reader::Reader;
use crate::registry::Registry;

/// The first bytes of a TLS connection.
const TLS_PREFIX: [u8; 2] = [0x16, 0x03];
/// The first bytes of a connection of a client.
const CLIENT_PREFIX: [u8; 2] = *b"qr";

/// An inbound connection whose handshake succeeded.
#[derive(Debug)]
struct InboundConnection {
    socket: Socket<ByteStream>,
    handshake: Handshake,
    /// The incarnation of the peer that has dialled.
    process: Arc<PeerProcess>,
}

/// Accepts connections and owns their tasks. Dropping the acceptor aborts these tasks.
#[derive(Debug)]
pub(crate) struct Acceptor {
    /// Accepts connections, and runs their handshakes. A refused connection has the result `None`.
    handshakes: AcceptLoop<Option<InboundConnection>>,
    registry: Arc<Registry>,
    readers: JoinSet<Option<()>>,
    /// The reader of each peer and purpose.
    current: HashMap<(NodeId, Purpose), AbortHandle>,
    /// Receives the IDs of removed peers, whose connections must be closed.
    removed_peers: UnboundedReceiver<NodeId>,
}

impl Acceptor {
    pub(crate) fn new(
        incoming: Incoming,
        registry: Arc<Registry>,
        removed_peers: UnboundedReceiver<NodeId>,
    ) -> Self {
        let limit = ConnectionLimit::Pending(registry.config.handshakes_max);
        Self {
            handshakes: AcceptLoop::new("the members' port", incoming, limit),
            registry,
            readers: JoinSet::new(),
            current: HashMap::new(),
            removed_peers,
        }
    }

    /// Runs the accept loop until the task is aborted.
    pub(crate) async fn run(mut self) {
        loop {
            let handshake = |stream, _| admit_peer(stream, Arc::clone(&self.registry));
            tokio::select! {
                admitted = self.handshakes.next_result(handshake) => {
                    if let Some(connection) = admitted {
                        self.start_reading(connection);
                    }
                }
                Some(_) = self.readers.join_next() => {}
                Some(peer) = self.removed_peers.recv() => self.abort_readers(peer),
            }
        }
    }

    /// Spawns the reader of a connection, and aborts the peer's previous reader for the same
    /// purpose.
    fn start_reading(&mut self, connection: InboundConnection) {
        let InboundConnection {
            socket,
            handshake,
            process,
        } = connection;
        let key = (handshake.peer, handshake.purpose);
        if !self.registry.knows(handshake.peer) {
            return; // the peer was removed during the handshake
        }
        let grant = handshake.grant.clone();
        let reader = Reader::new(socket, handshake, process, &self.registry);
        let reader = self
            .readers
            .spawn(grant.run(reader.run()).in_current_span());
        if let Some(older) = self.current.insert(key, reader) {
            older.abort();
        }
    }

    /// Aborts all readers of `peer`.
    fn abort_readers(&mut self, peer: NodeId) {
        self.current.retain(|(from, _), reader| {
            let is_other_peer = *from != peer;
            if !is_other_peer {
                reader.abort();
            }
            is_other_peer
        });
    }
}

/// Runs the handshake of a new connection. Logs a refusal, and then returns `None`.
async fn admit_peer(stream: ByteStream, registry: Arc<Registry>) -> Option<InboundConnection> {
    let address = Caller(stream.remote_addr());
    match accept_handshake(stream, address, &registry).await {
        Ok(connection) => Some(connection),
        Err(close_reason) => {
            log_refusal(&registry, address, &close_reason);
            None
        }
    }
}

/// Runs the TLS handshake, if any, and the protocol handshake on an accepted connection, within the
/// handshake timeout.
async fn accept_handshake(
    stream: ByteStream,
    source: Caller,
    registry: &Registry,
) -> Result<InboundConnection, CloseReason> {
    let wait_max = registry.config.handshake_timeout;
    let handshake = async {
        let socket = registry.security.accept(stream).await?;
        let (socket, handshake, process) = Handshake::accept(socket, source, registry).await?;
        Ok(InboundConnection {
            socket,
            handshake,
            process,
        })
    };
    timeout(wait_max, handshake)
        .await
        .unwrap_or(Err(CloseReason::HandshakeTimeout { wait_max }))
}

/// Logs why an incoming connection was refused.
fn log_refusal(registry: &Registry, address: Caller, close_reason: &CloseReason) {
    let me = registry.identity.node;
    match close_reason {
        CloseReason::Refused(_) => {} // logged already
        CloseReason::Closed => {
            debug!(%address, "an incoming connection was closed before its handshake");
        }
        CloseReason::Frame(FrameError::Magic { first: TLS_PREFIX }) => {
            let reason = format!(
                "a connection from {address} uses TLS, and node {me} was given none; that is expected while the cluster moves to TLS; otherwise use TLS on all nodes or on none"
            );
            registry.report_unidentified_refusal(address, "encryption", &reason);
        }
        CloseReason::Frame(FrameError::Magic {
            first: CLIENT_PREFIX,
        }) => {
            let reason =
                "a client dialled the members' port; give it the address of the client port";
            registry.log_dropped_connection(address, "client", &reason);
        }
        #[cfg(feature = "tls")]
        CloseReason::Tls { error } => match crate::tls::failure_message(error, me, address) {
            Some(failure_message) => {
                registry.report_unidentified_refusal(address, "certificate", &failure_message);
            }
            None => registry.log_dropped_connection(address, close_reason.name(), close_reason),
        },
        close_reason => registry.log_dropped_connection(address, close_reason.name(), close_reason),
    }
}
