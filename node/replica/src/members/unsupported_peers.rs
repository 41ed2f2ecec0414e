//! [`UnsupportedPeers`]: refuses the peers that run a release before 0.1.3.
//!
//! The TCP transport refuses such a peer in its handshake. On any other transport, the replica
//! recognizes the peer by a message, and drops its messages until it reports a supported version.

use std::collections::BTreeMap;

use quorate_consensus_api::{Message, NodeId, StoreId, Time};

use crate::context::Context;
use crate::members::versions::Versions;
use crate::message::attachment::Attachment;
use crate::message::peer_message::PeerMessage;

/// The peers whose messages are dropped.
#[derive(Default, Debug)]
pub(crate) struct UnsupportedPeers {
    peers: BTreeMap<NodeId, UnsupportedPeer>,
}

/// A peer that has shown an unsupported release.
#[derive(Debug)]
struct UnsupportedPeer {
    /// The store that the release runs on. A process on another store is not refused.
    store: StoreId,
    /// The earliest time at which the peer is asked for its version again.
    query_at: Time,
}

impl UnsupportedPeers {
    /// Returns whether [`refuses`](Self::refuses) has to see a message.
    #[inline]
    pub(crate) fn may_refuse<M: Message>(
        &self,
        message: &PeerMessage<M>,
        attachment: &Attachment,
    ) -> bool {
        !self.peers.is_empty() || message.is_of_unsupported_release(attachment)
    }

    /// Returns whether to drop a message, because its sender runs an unsupported release.
    #[cold]
    pub(crate) fn refuses<M: Message>(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: &PeerMessage<M>,
        attachment: &Attachment,
        versions: &Versions,
        cx: &mut Context,
    ) -> bool {
        let peers = &mut self.peers;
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
                    versions.send_version(from, true, cx);
                }
                true
            }
        }
    }
}
