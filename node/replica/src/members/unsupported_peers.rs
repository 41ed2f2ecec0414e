//! [`UnsupportedPeers`]: refuses the peers that run a release before 0.1.3.
//!
//! The TCP transport refuses such a peer in its handshake. On any other transport, the replica
//! recognizes the peer by a message, and drops its messages until it reports a supported version.
//!
//! A *store* is a node's disk, identified by a random ID. A *hello* identifies the sender's cluster
//! in a handshake.

use std::collections::BTreeMap;

use quorate_consensus_api::{Engine, NodeId, StoreId, Time};

use crate::message::attachment::Attachment;
use crate::message::peer_message::PeerMessage;
use crate::replica::Replica;

/// The peers whose messages are dropped.
pub(super) type UnsupportedPeers = BTreeMap<NodeId, UnsupportedPeer>;

/// A peer that has shown an unsupported release.
#[derive(Debug)]
pub(super) struct UnsupportedPeer {
    /// The store that the release runs on. A process on another store is not refused.
    store: StoreId,
    /// The earliest time at which the peer is asked for its version again.
    query_at: Time,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns whether to drop a message, because its sender runs an unsupported release.
    #[cold]
    pub(super) fn refuses_release(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: &PeerMessage<E::Message>,
        attachment: &Attachment,
    ) -> bool {
        let cx = &mut self.cx;
        let peers = &mut self.unsupported_peers;
        if message.is_of_unsupported_release(attachment) {
            let query_at = cx.now + cx.config.heartbeat;
            peers.insert(from, UnsupportedPeer { store, query_at });
            cx.warn(format!(
                "node {from} runs a version of quorate before 0.1.3, and is refused; upgrade all \
                 members to 0.1.3 first"
            ));
            return true;
        }
        let Some(peer) = peers.get_mut(&from).filter(|peer| peer.store == store) else {
            return false;
        };
        match message {
            PeerMessage::Version { .. } => {
                peers.remove(&from);
                false
            }
            // An upgraded peer that is still bootstrapping reports no version.
            PeerMessage::StoreQuery | PeerMessage::Hello | PeerMessage::StoreVerdict { .. } => {
                false
            }
            _ => {
                // The peer may have been upgraded, and its version may have been lost.
                if peer.query_at <= cx.now {
                    peer.query_at = cx.now + cx.config.heartbeat;
                    self.members.versions.send_version(from, true, cx);
                }
                true
            }
        }
    }
}
