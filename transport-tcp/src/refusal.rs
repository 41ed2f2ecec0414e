//! [`Refusal`]: why two nodes cannot connect, and its encoding.
//!
//! ```text
//!  0  u8  the reason code
//!  1  ..  the reason, as text (UTF-8)
//! ```

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_consensus_api::{ClusterName, NodeId, PeerRefusalKind};
use quorate_net::printable;
use thiserror::Error;

use crate::caller::Caller;
use crate::frame::FrameError;

/// The reason why two nodes cannot connect. The messages name both nodes, so that they read the
/// same on either side. In the variants, `me` is the node that refuses, and `ours` is its value.
/// `peer` is the other node, and `theirs` is its value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum Refusal {
    #[error(
        "node {peer} speaks the protocol versions {} to {}, node {me} {} to {}; upgrade the older one",
        theirs.start(), theirs.end(), ours.start(), ours.end()
    )]
    Version {
        me: NodeId,
        ours: RangeInclusive<u8>,
        peer: NodeId,
        theirs: RangeInclusive<u8>,
    },
    #[error(
        "node {peer} runs a version of quorate before 0.1.3, and node {me} refuses it; upgrade all members to 0.1.3 first"
    )]
    UnsupportedRelease { me: NodeId, peer: NodeId },
    #[error(
        "node {peer} runs quorate 0.1.3, whose secret encrypts nothing, and node {me} refuses it, because it knows of no such member in its cluster; upgrade node {peer}. During an upgrade, start node {me} with --join if it has lost its data, and let a wrapper of its transport forward `refuse_old_members`"
    )]
    OldHandshake { me: NodeId, peer: NodeId },
    #[error(
        "node {peer} belongs to the cluster {theirs:?}, node {me} to {ours:?}; correct the name or the address"
    )]
    Cluster {
        me: NodeId,
        ours: ClusterName,
        peer: NodeId,
        theirs: ClusterName,
    },
    #[error(
        "node {peer} runs the engine {theirs:?}, node {me} runs {ours:?}; run one engine on all nodes: give a new node an empty directory and the cluster's engine, or complete the change of engine on each member"
    )]
    Engine {
        me: NodeId,
        ours: String,
        peer: NodeId,
        theirs: String,
    },
    #[error(
        "node {peer} looked for node {wanted} where node {me} answers; correct the address of node {wanted}"
    )]
    Address {
        peer: NodeId,
        wanted: NodeId,
        me: NodeId,
    },
    #[error(
        "node {me} reached itself at the address of node {wanted}; give each node an address of its own"
    )]
    OwnAddress { me: NodeId, wanted: NodeId },
    #[error(
        "node {peer} is not among the peers of node {me}; that is expected while either node waits to be added or catches up, and after its removal; otherwise correct their lists of peers"
    )]
    UnknownPeer { peer: NodeId, me: NodeId },
    #[error(
        "two processes call themselves node {node}; stop one, or give it a number of its own; restart the other if it stays refused"
    )]
    SameNode { node: NodeId },
    /// [`Self::SameNode`] on the accepting side, which knows both addresses.
    #[error(
        "two processes call themselves node {node}, at {called} and at {caller}; stop the wrong process, or give it a node ID and a data directory of its own"
    )]
    OwnId {
        node: NodeId,
        called: Caller,
        caller: Caller,
    },
    #[error(
        "two processes call themselves node {node}: node {me} accepts the process at {admitted} and refuses the process at {refused}; stop the wrong process, or give it a node ID and a data directory of its own"
    )]
    SecondProcess {
        me: NodeId,
        node: NodeId,
        admitted: Arc<str>,
        refused: Arc<str>,
    },
    #[error(
        "two processes call themselves node {node}: the member runs at {original}, so node {me} refuses the process at {clone}, which runs on a copy of its disk; stop the process at {clone} and delete its data"
    )]
    ClonedDisk {
        me: NodeId,
        node: NodeId,
        original: Arc<str>,
        clone: Arc<str>,
    },
    #[error(
        "node {peer} and node {me} run on the same store: one disk is a copy of the other; empty it and add its node anew"
    )]
    SameStore { me: NodeId, peer: NodeId },
    #[error(
        "node {demands} demands features of the protocol that node {lacks} lacks ({features:#x}); upgrade the older one"
    )]
    Feature {
        demands: NodeId,
        lacks: NodeId,
        features: u32,
    },
    #[error(
        "node {demands} demands proof of a shared secret, and node {lacks} was given none; give all nodes the same, with --secret-optional at first if the cluster runs without one"
    )]
    NoSecret { demands: NodeId, lacks: NodeId },
    #[error("node {peer} and node {me} were given different secrets; give all nodes the same")]
    WrongSecret { me: NodeId, peer: NodeId },
    #[cfg(feature = "tls")]
    #[error(
        "the certificate of node {peer} is not accepted by node {me}: {problem}; give node {peer} one for its own name, valid now, that the authority of node {me} has signed"
    )]
    Certificate {
        me: NodeId,
        peer: NodeId,
        problem: String,
    },
    #[cfg(feature = "tls")]
    #[error("{problem}; use TLS on all nodes or on none")]
    Encryption { problem: String },
    #[cfg(feature = "tls")]
    #[error(
        "the process that answers as node {peer} uses TLS for another service (its ALPN is not quorate); give the node's member port, not its client port, or let a proxy between the nodes pass TLS through unchanged"
    )]
    Application { peer: NodeId },
}

impl Refusal {
    /// Returns the reason code on the wire, which is also the key for throttling reports.
    pub(crate) const fn code(&self) -> u8 {
        match self {
            Self::Version { .. } | Self::UnsupportedRelease { .. } | Self::OldHandshake { .. } => 1,
            Self::Cluster { .. } => 2,
            Self::Engine { .. } => 3,
            Self::Address { .. } | Self::OwnAddress { .. } => 4,
            Self::UnknownPeer { .. } => 5,
            Self::SameNode { .. }
            | Self::OwnId { .. }
            | Self::SecondProcess { .. }
            | Self::ClonedDisk { .. } => 6,
            Self::SameStore { .. } => 7,
            Self::Feature { .. } => 8,
            Self::NoSecret { .. } | Self::WrongSecret { .. } => 9,
            #[cfg(feature = "tls")]
            Self::Certificate { .. } => 10,
            #[cfg(feature = "tls")]
            Self::Encryption { .. } | Self::Application { .. } => 11,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.code()];
        out.extend_from_slice(self.to_string().as_bytes());
        out
    }
}

/// Maps a reason code to its kind. Later versions may add codes.
pub(crate) const fn kind_of(code: u8) -> PeerRefusalKind {
    match code {
        1 => PeerRefusalKind::Version,
        2 => PeerRefusalKind::Cluster,
        3 => PeerRefusalKind::Engine,
        4 => PeerRefusalKind::WrongNode,
        5 => PeerRefusalKind::UnknownPeer,
        6 => PeerRefusalKind::SameNode,
        7 => PeerRefusalKind::SameStore,
        8 => PeerRefusalKind::Feature,
        9 => PeerRefusalKind::Secret,
        10 => PeerRefusalKind::Certificate,
        11 => PeerRefusalKind::Encryption,
        _ => PeerRefusalKind::Other,
    }
}

/// Decodes a refusal into its code and text. The text is untrusted, so control characters, which
/// could garble a log or a terminal, are removed.
pub(crate) fn decode_refusal(bytes: &[u8]) -> Result<(u8, String), FrameError> {
    let (&code, text) = bytes
        .split_first()
        .ok_or(FrameError::Malformed { what: "refusal" })?;
    Ok((code, printable(&String::from_utf8_lossy(text))))
}
