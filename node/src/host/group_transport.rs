//! [`GroupTransport`]: the transport of one group on a host. [`GroupRegistration`]: the reservation of the group's ID.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use consensus_api::{
    Frame, GroupId, Identity, Lane, NodeId, PeerConnection, SendError, StoreId, Transport, TransportError,
    TransportEvent,
};

use crate::host::bundle::OVERHEAD_BYTES;
use crate::host::link::GROUPS_MAX;
use crate::host::mailbox::Mailbox;
use crate::host::shared::Exchange;
use crate::lock::lock;

/// The transport of a group. Group 0 uses the host's transport directly, like a plain node, and manages the peer addresses. Other groups
/// send bundles.
#[derive(Clone)]
pub(crate) struct Post {
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) group: GroupId,
}

/// The reservation of a group ID on a host. While it exists, the group's frames go to its mailbox, and no other replica of the group can
/// start.
pub(crate) struct Claim(pub(crate) Post);

impl Claim {
    /// Registers `mailbox` for `group`. The error message continues a sentence that begins with the group.
    pub(crate) fn new(exchange: &Arc<Exchange>, group: GroupId, mailbox: Mailbox) -> Result<Self, String> {
        let mut mailboxes = lock(&exchange.mailboxes);
        if let Some(cause) = exchange.stopped.get() {
            return Err(format!("cannot start, because its host has stopped: {cause}"));
        }
        if mailboxes.len() >= GROUPS_MAX {
            return Err(format!(
                "would be one more than the {GROUPS_MAX} groups that a host can have; start it on another"
            ));
        }
        let Entry::Vacant(place) = mailboxes.entry(group) else {
            return Err(
                "is in use on this host; await its `shutdown` first, or choose another number".to_owned()
            );
        };
        Ok(Self(Post { exchange: exchange.clone(), mailbox: place.insert(Arc::new(mailbox)).clone(), group }))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Post { exchange, mailbox, group } = &self.0;
        lock(&exchange.mailboxes).remove(group);
        exchange.counts.mail_bytes.fetch_sub(mailbox.clear(), Relaxed);
        exchange.departures.notify_waiters();
        exchange.wake_task();
    }
}

impl Post {
    /// Calls the host's transport if this is group 0. Otherwise returns the default value.
    fn of_first<T: Default>(&self, call: impl FnOnce(&mut dyn Transport) -> T) -> T {
        (self.group == GroupId::ZERO)
            .then(|| self.exchange.with_transport(call))
            .flatten()
            .unwrap_or_default()
    }
}

impl Transport for Post {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        if self.group == GroupId::ZERO {
            return self
                .exchange
                .with_transport(|transport| transport.send(to, lane, frame))
                .unwrap_or(Err(SendError::Unreachable));
        }
        if frame.len() > self.frame_bytes_max() {
            return Err(SendError::TooLarge);
        }
        let mut peers = lock(&self.exchange.peers);
        let peer = peers.to(to);
        peer.is_used = true;
        peer.outbox.push(self.group, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.mailbox.poll(cx, &self.exchange.counts.mail_bytes)
    }

    fn frame_bytes_max(&self) -> usize {
        let overhead = if self.group == GroupId::ZERO { 0 } else { OVERHEAD_BYTES };
        self.exchange.settings.frame_bytes_max.saturating_sub(overhead)
    }

    /// Sets a peer's address. An address from a group other than 0 may be stale, so it is only a suggestion if the peer has an address.
    fn set_address(&self, node: NodeId, address: &str) {
        if let Some(peer) =
            lock(&self.exchange.peers).by_node.get_mut(&node).filter(|_| self.group == GroupId::ZERO)
        {
            peer.unused_since = None;
        }
        self.exchange.with_transport(|transport| {
            let known =
                transport.peers().into_iter().find(|known| known.peer == node && !known.address.is_empty());
            match known {
                Some(known) if self.group != GroupId::ZERO && *known.address == *address => {}
                Some(_) if self.group != GroupId::ZERO => transport.suggest_address(node, address),
                _ => transport.set_address(node, address),
            }
        });
    }

    fn suggest_address(&self, node: NodeId, address: &str) {
        self.exchange.with_transport(|transport| transport.suggest_address(node, address));
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        self.exchange
            .with_transport(|transport| transport.check_address(address))
            .unwrap_or_else(|| Ok(address.to_owned()))
    }

    fn advertised_address(&self) -> Option<String> {
        self.of_first(|transport| transport.advertised_address())
    }

    /// Removes a peer, if this is group 0. If other groups use the peer, the host's task removes it once they have stopped using it.
    fn forget(&self, node: NodeId) {
        if self.group == GroupId::ZERO {
            match lock(&self.exchange.peers).by_node.get_mut(&node) {
                Some(peer) => peer.unused_since = Some(self.exchange.clock.now()),
                None => self.of_first(|transport| transport.forget(node)),
            }
        }
    }

    fn set_store(&self, node: NodeId, store: Option<StoreId>) {
        self.of_first(|transport| transport.set_store(node, store));
    }

    fn peers(&self) -> Vec<PeerConnection> {
        self.of_first(|transport| transport.peers())
    }
}
