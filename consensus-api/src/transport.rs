//! [`Transport`]: how frames reach the other members.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use thiserror::Error;

use crate::{Identity, NodeId, StoreId};

/// The version of all that members send each other: the transport's frames and handshake, the node's and the engine's messages, and the
/// byte form of entries. Each has a test that pins its bytes under this number. A change of any of them raises the number, so that nodes
/// of different versions recognise each other.
pub const PROTOCOL_VERSION: u8 = 1;

/// How urgent a frame is. A lane never waits behind a later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Lane {
    /// Votes, heartbeats, acknowledgements, read confirmations: small, and sent first.
    Control,
    /// Entries of the log.
    Data,
    /// Snapshots: large, so they must not delay the other lanes.
    Bulk,
}

/// A message between two nodes, opaque to the transport. It has two parts, so that the part that is equal for all peers is encoded once
/// and shared. The receiver gets both parts as they were sent.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Frame {
    /// The message.
    pub head: Bytes,
    /// The entries or the chunk that go with it. Often empty.
    pub body: Bytes,
}

impl Frame {
    /// The bytes of both parts.
    pub fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Whether both parts are empty.
    pub fn is_empty(&self) -> bool {
        self.head.is_empty() && self.body.is_empty()
    }
}

/// What a transport reports.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[doc(alias("event", "message"))]
pub enum TransportEvent {
    /// A frame from a peer that proved, in the handshake, to be of this cluster, engine and version.
    Frame {
        /// The sender.
        from: NodeId,
        /// The frame.
        frame: Frame,
    },
    /// Frames may reach this peer from now on.
    Connected(NodeId),
    /// Frames to this peer are lost from now on, and some sent before may be. The node holds back what it can until the peer is connected
    /// or sends something.
    Unreachable(NodeId),
    /// A peer refused this node, or this node a peer, for a reason that does not pass by itself.
    Refused {
        /// The peer, if known.
        peer: Option<NodeId>,
        /// The reason and the remedy, for the operator.
        reason: String,
    },
}

/// A frame was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SendError {
    /// The peer's queue is full. The frame is dropped.
    #[error("the queue to this peer is full")]
    Full,
    /// No address is known for this node. The frame is dropped.
    #[error("no address is known for this node")]
    UnknownPeer,
    /// The peer is out of reach, and this is known. The frame is dropped.
    #[error("the peer is out of reach")]
    Unreachable,
    /// The frame exceeds what the transport carries at once. The frame is dropped.
    #[error("the frame is larger than the transport carries")]
    TooLarge,
}

/// The transport's connection to one peer, for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerConnection {
    /// The peer.
    pub peer: NodeId,
    /// The address at which the peer last answered or is being dialled, as configured. A name is resolved for each attempt.
    pub address: Arc<str>,
    /// Whether frames to the peer get through.
    pub reach: ConnectionState,
    /// Whether the peer has a connection to this node, on which it sends.
    #[doc(alias = "inbound")]
    pub calls: bool,
    /// Why the two nodes last refused each other, until they connect; or why the peer has been unreachable for a while.
    pub refusal: Option<PeerRefusal>,
}

/// Whether frames get through to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
#[doc(alias = "connection state")]
pub enum ConnectionState {
    /// No attempt has ended yet.
    #[default]
    Untried,
    /// Frames get through.
    Open,
    /// Frames do not get through. The transport retries.
    Closed,
}

impl fmt::Display for ConnectionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Untried => "not tried yet",
            Self::Open => "connected",
            Self::Closed => "out of reach",
        })
    }
}

/// Why two nodes are not connected: a kind for programs and a sentence for people.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerRefusal {
    /// What is wrong.
    pub kind: PeerRefusalKind,
    /// The problem, the two nodes, and the remedy.
    pub reason: Arc<str>,
}

/// What keeps two nodes from connecting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum PeerRefusalKind {
    /// They have no protocol version in common.
    Version,
    /// They belong to different clusters.
    Cluster,
    /// They run different engines.
    Engine,
    /// Another node answers at the peer's address.
    WrongNode,
    /// The dialling node is not among the peers of the other.
    Stranger,
    /// Two processes use the same node id.
    SameNode,
    /// One node runs on a copy of the other's disk.
    SameStore,
    /// One node lacks a protocol feature that the other requires.
    Feature,
    /// One node could not prove that it knows the shared secret.
    Secret,
    /// A certificate is not trusted, or belongs to another node.
    Certificate,
    /// One node uses TLS and the other does not.
    Encryption,
    /// The peer has been unreachable for a while: nothing answers at its address, or the address does not resolve.
    OutOfReach,
    /// A reason that this version does not know.
    Other,
}

/// Carries opaque frames between the members of a cluster.
///
/// What a transport promises:
/// 1. **Nothing invented.** A frame that arrives was sent by the peer it names, byte for byte. A damaged frame is dropped, if need be
///    with its connection.
/// 2. **May lose, delay, duplicate, reorder.** Engines are safe under all of that. A good transport keeps the order within a lane and
///    loses frames only with a connection; that makes engines fast.
/// 3. **Bounded.** Every queue has a limit in bytes. A full queue drops the frame and reports it.
/// 4. **Lanes.** A frame does not wait behind frames of a later lane, except for one that is already being sent.
/// 5. **Strangers are refused.** Frames of another cluster, engine or protocol version never arrive. The refusal is reported once, as
///    [`TransportEvent::Refused`], with reason and remedy.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transport",
    note = "give the builder one with `.transport(...)`: `Tcp`, or `LocalNetwork::transport` within one process"
)]
pub trait Transport: Send + 'static {
    /// Starts to carry frames for this identity. Called once, before anything else, within the runtime that drives the node.
    ///
    /// # Errors
    /// A sentence that says what is wrong and what to do.
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError>;

    /// Queues a frame for a peer, without waiting.
    ///
    /// # Errors
    /// [`SendError`] when the frame was dropped at once. A frame that was accepted may still be lost.
    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError>;

    /// The next arrival.
    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent>;

    /// The most bytes one frame may have.
    fn frame_bytes_max(&self) -> usize;

    /// Sets the address of a new peer, or of one that has moved. A connection to the peer at another address ends. A transport that needs
    /// no addresses does nothing. A transport that was configured with addresses may still try those when this one does not answer.
    fn set_address(&self, node: NodeId, address: &str) {
        let _ = (node, address);
    }

    /// A member may be at this address, which is a hint and may be wrong. The transport tries it beside the others whenever it has to
    /// connect, until the next hint. It ends no connection. A transport that cannot tell which node answers does nothing.
    fn suggest_address(&self, node: NodeId, address: &str) {
        let _ = (node, address);
    }

    /// Checks an address that an operator gives for a member, before it goes into the membership. Returns it in the form that
    /// [`set_address`](Self::set_address) takes. A transport with its own kind of addresses accepts any.
    ///
    /// # Errors
    /// A sentence that says what is wrong with it, and the right form.
    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        Ok(address.to_owned())
    }

    /// The configured address at which the peers reach this node, in the form of [`peers`](Self::peers). The members record it in their
    /// log if they reach the node there. `None` if none is configured, or if the transport uses no addresses.
    fn advertised_address(&self) -> Option<String> {
        None
    }

    /// Removes a peer: connections to it and from it end, and this node refuses it when it dials. A transport that keeps no list of peers
    /// does nothing.
    fn forget(&self, node: NodeId) {
        let _ = node;
    }

    /// Sets the disk that the membership records for this peer; `None` if there is none yet. A process on another disk that uses the peer's
    /// id may run by mistake, so it must not keep out the process on this disk. A transport that accepts any node does nothing.
    fn set_store(&self, node: NodeId, store: Option<StoreId>) {
        let _ = (node, store);
    }

    /// The connection to each peer, by id. Empty for a transport that does not track them.
    fn peers(&self) -> Vec<PeerConnection> {
        Vec::new()
    }
}

/// A transport that cannot start.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct TransportError(pub String);
