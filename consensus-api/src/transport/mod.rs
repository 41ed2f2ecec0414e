//! The [`Transport`] trait, which sends frames between members, and its events and errors.

pub(crate) mod address;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use thiserror::Error;

use crate::health::Findings;
use crate::{Identity, NodeId, StoreId};

/// The version of the protocol between members: the transport's frames and handshake, the messages
/// of the node and the engines, and the encoding of entries.
///
/// Tests pin the bytes of each of these formats to this version. A change that an older node would
/// misread must raise the version, so that nodes detect the mismatch. An addition that an older
/// node ignores or never receives keeps the version. `transport-tcp/FORMAT.md` lists the cases.
pub const PROTOCOL_VERSION: u8 = 1;

/// The priority class of a frame, from highest to lowest. A frame never queues behind the frames of
/// a lower-priority lane.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Lane {
    /// Votes, heartbeats, acknowledgements, read confirmations: small, and sent first.
    Control,
    /// Entries of the log.
    Data,
    /// Snapshots: large, so they must not delay the other lanes.
    Bulk,
}

/// A message between two nodes, opaque to the transport.
///
/// A frame has two parts, so that the part that is equal for all peers can be encoded once and
/// shared. The receiver gets both parts unchanged.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Frame {
    /// The encoded message.
    pub head: Bytes,
    /// The entries or the snapshot chunk sent with the message. Often empty.
    pub body: Bytes,
}

impl Frame {
    /// Size in bytes above which a frame is large. Such a frame takes the default election timeout
    /// on a link of 2 Mbit/s.
    const SMALL_BYTES_MAX: usize = 256 << 10;

    /// Returns the total size of both parts, in bytes.
    pub fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Returns whether both parts are empty.
    pub fn is_empty(&self) -> bool {
        self.head.is_empty() && self.body.is_empty()
    }

    /// Returns whether the frame has more than 256 KiB, so that other frames should not wait behind
    /// it. See [`Transport::send_large`].
    pub fn is_large(&self) -> bool {
        self.len() > Self::SMALL_BYTES_MAX
    }
}

/// An event that a transport reports through [`Transport::poll_arrival`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[doc(alias("event", "message"))]
pub enum TransportEvent {
    /// A frame arrived from a peer whose handshake matched this node's cluster, engine and protocol
    /// version.
    Frame {
        /// The sender.
        from: NodeId,
        /// The received frame.
        frame: Frame,
    },
    /// The connection to this peer is established.
    Connected(NodeId),
    /// The connection to this peer is lost. New frames to the peer are dropped, and earlier frames
    /// may have been dropped. The node holds back what it can until the peer is connected again or
    /// sends a frame.
    Unreachable(NodeId),
    /// The process of this peer has ended: after its connection was lost, its machine refused a new
    /// connection. The event follows [`Unreachable`](Self::Unreachable), and is optional. If the
    /// peer was the leader, the followers elect another leader at once.
    ///
    /// A false report is safe, but a majority of false reports causes an election.
    Down(NodeId),
    /// A connection was rejected by this node or by the peer, for a reason that needs an operator's
    /// attention.
    Refused {
        /// The peer, if known.
        peer: Option<NodeId>,
        /// The reason and the remedy, for the operator.
        reason: String,
    },
    /// A node has passed the transport's authentication, and was rejected only because it is not a
    /// peer. The event is optional, and is repeated while that node keeps connecting. A member that
    /// has lost contact with its cluster responds with [`set_address`](Transport::set_address),
    /// because its peers may have been replaced while it was offline.
    UnknownPeer {
        /// The rejected node.
        peer: NodeId,
        /// The address at which the rejected node listens.
        address: String,
    },
    /// Frames from or to this peer are arriving slowly, so heartbeats may wait behind them. The
    /// event is optional. Repeat it about every 50 ms while the receiver gets further bytes.
    ///
    /// The event counts as contact with the peer, for at most `request_timeout` after its last
    /// message. A false report is safe, but delays an election.
    Transmitting(NodeId),
}

/// The reason why [`Transport::send`] dropped a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SendError {
    /// The queue to the peer is full.
    #[error("the queue to this peer is full")]
    Full,
    /// No address is known for the peer.
    #[error("no address is known for this node")]
    UnknownPeer,
    /// The peer is known to be unreachable.
    #[error("the peer is unreachable")]
    Unreachable,
    /// The frame is larger than [`Transport::send_bytes_max`], or than the peer accepts.
    #[error("the frame is larger than the transport carries")]
    TooLarge,
}

/// The status of the connection to a peer, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerConnection {
    /// The ID of the peer.
    pub peer: NodeId,
    /// The configured address at which the peer last responded or is being dialled. A host name is
    /// resolved for each attempt.
    pub address: Arc<str>,
    /// The state of the outbound connection.
    pub reach: ConnectionState,
    /// Whether the peer has an inbound connection to this node.
    #[doc(alias = "inbound")]
    pub calls: bool,
    /// The reason for the last rejected connection attempt, until the nodes connect, or the reason
    /// why the peer has long been unreachable.
    pub refusal: Option<PeerRefusal>,
}

/// The state of the outbound connection to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
#[doc(alias = "connection state")]
pub enum ConnectionState {
    /// No connection attempt has finished yet.
    #[default]
    Untried,
    /// The peer is connected.
    Open,
    /// The peer is unreachable. The transport keeps retrying.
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

/// The reason why two nodes are not connected, as a kind for programs and a message for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerRefusal {
    /// The category of the problem.
    pub kind: PeerRefusalKind,
    /// The message, which names the problem, both nodes and the remedy.
    pub reason: Arc<str>,
}

/// The category of a [`PeerRefusal`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum PeerRefusalKind {
    /// The nodes have no protocol version in common.
    Version,
    /// The nodes belong to different clusters.
    Cluster,
    /// The nodes run different engines.
    Engine,
    /// A different node listens at the peer's address.
    WrongNode,
    /// The dialling node is an unknown peer to the listening node.
    UnknownPeer,
    /// Two processes use the same node ID.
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
    /// The peer has been unreachable for a while: nothing listens at its address, or the address
    /// does not resolve.
    Unreachable,
    /// A reason that this version does not know.
    Other,
}

/// The network layer, which sends opaque frames between the members of a cluster.
///
/// # Contract
///
/// 1. **Integrity.** A received frame was sent, byte for byte, by the peer that it names. A corrupt
///    frame is dropped, with its connection if necessary.
/// 2. **Best effort.** Frames may be lost, delayed, duplicated and reordered, and engines are safe
///    regardless. For performance, a transport should keep the order within a lane, and lose frames
///    only when a connection breaks.
/// 3. **Bounded.** Every queue has a limit in bytes. A full queue drops the frame and reports the
///    drop.
/// 4. **Lanes.** A frame does not wait behind frames of a lower-priority [`Lane`], except for a
///    frame that is already being sent.
/// 5. **Foreign nodes are rejected.** Frames of another cluster, engine or protocol version are
///    never delivered. The rejection is reported once, as [`TransportEvent::Refused`], with the
///    reason and the remedy.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transport",
    note = "give the builder one with `.transport(...)`: `Tcp`, or `LocalNetwork::transport` within one process"
)]
pub trait Transport: Send + 'static {
    /// Starts the transport for `identity`. Called once, before any other method, within the
    /// runtime that drives the node.
    ///
    /// # Errors
    /// Returns a [`TransportError`] that names the problem and the remedy.
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError>;

    /// Queues a frame for a peer, without waiting.
    ///
    /// # Errors
    /// Returns [`SendError`] if the frame was dropped at once. A frame that was accepted may still
    /// be lost.
    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError>;

    /// Queues a frame of [`Lane::Data`] on the *path for large frames*, such as a connection of its
    /// own, on which the frame delays no frame of [`send`](Self::send).
    ///
    /// The node uses this path for [large](Frame::is_large) frames, and for the small frames that
    /// must follow them. A transport should keep the order within the path, but needs no order
    /// between the path and the lanes. The default calls `send`.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    fn send_large(&mut self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        self.send(to, Lane::Data, frame)
    }

    /// Polls for the next received frame or connection event.
    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent>;

    /// Returns the maximum size of a frame, in bytes. The node's own commands must fit into it.
    ///
    /// The node does not start unless the size is at least 64 KiB, and unless its options
    /// `command_bytes_max`, `entry_bytes_max` and `inflight_frame_bytes_max` each fit into a frame
    /// with 1 KiB to spare. A leader does not know which frames its peers accept, so a transport
    /// should accept larger frames than it sends.
    fn frame_bytes_max(&self) -> usize;

    /// Returns the size in bytes of the largest frame that [`send`](Self::send) accepts. A leader
    /// refuses a forwarded command that needs a larger frame.
    ///
    /// A value above [`frame_bytes_max`](Self::frame_bytes_max), which is the default, lets this
    /// node replicate the commands of members that have higher limits.
    fn send_bytes_max(&self) -> usize {
        self.frame_bytes_max()
    }

    /// Sets the address of a new or moved peer, and closes a connection to the peer at any other
    /// address. A transport may fall back to its configured addresses if the peer does not respond
    /// at `address`. The default does nothing, for transports without addresses.
    fn set_address(&self, node: NodeId, address: &str) {
        let _ = (node, address);
    }

    /// Adds a hint, possibly wrong, that `node` is at `address`. Until the next hint, the transport
    /// tries the address in addition to the known addresses whenever it connects. A hint closes no
    /// connection. A transport that cannot identify the responding node ignores hints.
    fn suggest_address(&self, node: NodeId, address: &str) {
        let _ = (node, address);
    }

    /// Validates an address that an operator supplied for a member, before the address is stored in
    /// the membership. Returns the address in the format that [`set_address`](Self::set_address)
    /// takes. The default accepts any address.
    ///
    /// # Errors
    /// Returns a [`TransportError`] that names the problem and the expected format.
    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        Ok(address.to_owned())
    }

    /// Returns the configured address at which peers reach this node, in the format of
    /// [`peers`](Self::peers). The members record the address in the log if they reach the node
    /// there. Returns `None` if no address is configured, or the transport uses no addresses.
    fn advertised_address(&self) -> Option<String> {
        None
    }

    /// Removes a peer: closes the connections in both directions, and rejects the peer's future
    /// connections. The default does nothing, for transports without a list of peers.
    fn forget(&self, node: NodeId) {
        let _ = node;
    }

    /// Sets the store that the membership records for `node`, or `None` if no store is recorded
    /// yet.
    ///
    /// A process with the same node ID but a different store may have been started by mistake, and
    /// must not lock out the process with the recorded store. The default does nothing, for
    /// transports that accept any node.
    fn set_store(&self, node: NodeId, store: Option<StoreId>) {
        let _ = (node, store);
    }

    /// Sets whether the transport refuses members of release 0.1.3, whose secret encrypts nothing.
    /// The node passes `true` in a new cluster, and once all members are upgraded. The default does
    /// nothing, for transports without secrets.
    fn refuse_old_members(&self, refuses: bool) {
        let _ = refuses;
    }

    /// Returns the status of the connection to each peer, ordered by ID. The default returns an
    /// empty list.
    fn peers(&self) -> Vec<PeerConnection> {
        Vec::new()
    }

    /// Adds the transport's certificates and current faults to a health check. Must not block. The
    /// default adds nothing.
    fn check_health(&self, findings: &mut Findings) {
        let _ = findings;
    }
}

/// The error for a transport that cannot start, or for an invalid address.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct TransportError(pub String);
