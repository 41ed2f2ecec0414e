//! [`GroupTransport`]: the transport of one group on a host. [`GroupRegistration`]: the reservation
//! of the group's ID.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{
    Frame, GroupId, GroupProblem, Identity, Lane, NodeId, PeerConnection, SendError, StoreId,
    Transport, TransportError, TransportEvent,
};
use quorate_lock::lock;

use crate::host::bundle::{self, OVERHEAD_BYTES};
use crate::host::link::GROUPS_MAX;
use crate::host::mailbox::Mailbox;
use crate::host::shared::{HostShared, OldMembers};

/// The transport of a group. Group 0 uses the host's transport directly, like a plain node, and
/// manages the peer addresses. Other groups send bundles.
#[derive(Clone)]
pub(crate) struct GroupTransport {
    pub(crate) shared: Arc<HostShared>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) group: GroupId,
    /// Whether all frames from and to the group's replica are dropped.
    pub(crate) is_detached: bool,
}

/// The reservation of a group ID on a host. While it exists, the group's frames go to its mailbox,
/// and no other replica of the group can start.
pub(crate) struct GroupRegistration {
    pub(crate) transport: GroupTransport,
}

impl GroupRegistration {
    /// Registers `mailbox` for `group`.
    pub(crate) fn new(
        shared: &Arc<HostShared>,
        group: GroupId,
        mailbox: Mailbox,
    ) -> Result<Self, GroupProblem> {
        let mut mailboxes = lock(&shared.mailboxes);
        if let Some(cause) = shared.stopped.get() {
            return Err(GroupProblem::HostStopped(cause.clone()));
        }
        if mailboxes.len() >= GROUPS_MAX {
            return Err(GroupProblem::TooManyGroups {
                groups_max: GROUPS_MAX,
            });
        }
        let Entry::Vacant(vacant) = mailboxes.entry(group) else {
            return Err(GroupProblem::InUse);
        };
        let mailbox = vacant.insert(Arc::new(mailbox)).clone();
        Ok(Self {
            transport: GroupTransport {
                shared: shared.clone(),
                mailbox,
                group,
                is_detached: false,
            },
        })
    }
}

impl Drop for GroupRegistration {
    fn drop(&mut self) {
        let GroupTransport {
            shared,
            mailbox,
            group,
            ..
        } = &self.transport;
        self.transport.update_old_members(|_| {});
        lock(&shared.mailboxes).remove(group);
        shared
            .counts
            .queued_bytes
            .fetch_sub(mailbox.clear(), Relaxed);
        shared.departures.notify_waiters();
        shared.wake_task();
    }
}

impl GroupTransport {
    /// Records that the group does not know yet whether it has members of release 0.1.3.
    pub(crate) fn begin_joining(&self) {
        self.update_old_members(|old| {
            old.joining.insert(self.group);
        });
    }

    /// Replaces the group's part in [`OldMembers`] with what `record` adds, and tells the host's
    /// transport the result.
    fn update_old_members(&self, record: impl FnOnce(&mut OldMembers)) {
        let mut old = lock(&self.shared.old_members);
        old.mixed.remove(&self.group);
        old.joining.remove(&self.group);
        record(&mut old);
        self.shared
            .with_transport(|transport| transport.refuse_old_members(old.are_refused()));
    }

    /// Calls the host's transport if this is group 0. Otherwise returns the default value.
    fn if_group_zero<T: Default>(&self, call: impl FnOnce(&mut dyn Transport) -> T) -> T {
        if self.group != GroupId::ZERO {
            return T::default();
        }
        self.shared.with_transport(call).unwrap_or_default()
    }

    /// Passes a frame straight to the host's transport, so that the group gets the transport's
    /// result. The frame of a group other than 0 gets a bundle of its own.
    fn send_alone(
        &self,
        frame: Frame,
        send: impl FnOnce(&mut dyn Transport, Frame) -> Result<(), SendError>,
    ) -> Result<(), SendError> {
        if self.is_detached {
            return Err(SendError::Unreachable);
        }
        let frame = if self.group == GroupId::ZERO {
            frame
        } else {
            bundle::of_frame(self.group, frame)
        };
        self.shared
            .with_transport(|transport| send(transport, frame))
            .unwrap_or(Err(SendError::Unreachable))
    }

    /// Returns the size of the group's largest frame within a frame of `bytes_max` bytes.
    fn without_overhead(&self, bytes_max: usize) -> usize {
        if self.group == GroupId::ZERO {
            bytes_max
        } else {
            bytes_max.saturating_sub(OVERHEAD_BYTES)
        }
    }
}

impl Transport for GroupTransport {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        if self.is_detached {
            return Err(SendError::Unreachable);
        }
        // The log may hold entries of members with higher limits. The transport decides whether it
        // carries them.
        if self.group == GroupId::ZERO || frame.len() > self.frame_bytes_max() {
            return self.send_alone(frame, |transport, frame| transport.send(to, lane, frame));
        }
        self.shared.send(self.group, to, lane, frame)
    }

    fn send_large(&mut self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        self.send_alone(frame, |transport, frame| transport.send_large(to, frame))
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        loop {
            let arrival = self.mailbox.poll(cx, &self.shared.counts.queued_bytes);
            if !self.is_detached || arrival.is_pending() {
                return arrival;
            }
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.without_overhead(self.shared.settings.frame_bytes_max)
    }

    fn send_bytes_max(&self) -> usize {
        let bytes_max = self
            .shared
            .with_transport(|transport| transport.send_bytes_max());
        self.without_overhead(bytes_max.unwrap_or(self.shared.settings.frame_bytes_max))
    }

    /// Sets a peer's address. An address from a group other than 0 may be stale, so it is only a
    /// suggestion if the peer has an address.
    fn set_address(&self, node: NodeId, address: &str) {
        if let Some(peer) = lock(&self.shared.peers).by_node.get_mut(&node)
            && self.group == GroupId::ZERO
        {
            peer.unused_since = None;
        }
        self.shared.with_transport(|transport| {
            let known = transport
                .peers()
                .into_iter()
                .find(|known| known.peer == node && !known.address.is_empty());
            match known {
                Some(known) if self.group != GroupId::ZERO && *known.address == *address => {}
                Some(_) if self.group != GroupId::ZERO => transport.suggest_address(node, address),
                _ => transport.set_address(node, address),
            }
        });
    }

    fn suggest_address(&self, node: NodeId, address: &str) {
        self.shared
            .with_transport(|transport| transport.suggest_address(node, address));
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        self.shared
            .with_transport(|transport| transport.check_address(address))
            .unwrap_or_else(|| Ok(address.to_owned()))
    }

    fn advertised_address(&self) -> Option<String> {
        self.if_group_zero(|transport| transport.advertised_address())
    }

    /// Removes a peer, if this is group 0. If other groups use the peer, the host's task removes it
    /// once they have stopped using it.
    fn forget(&self, node: NodeId) {
        if self.group == GroupId::ZERO {
            match lock(&self.shared.peers).by_node.get_mut(&node) {
                Some(peer) => peer.unused_since = Some(self.shared.clock.now()),
                None => self.if_group_zero(|transport| transport.forget(node)),
            }
        }
    }

    fn set_store(&self, node: NodeId, store: Option<StoreId>) {
        self.if_group_zero(|transport| transport.set_store(node, store));
    }

    fn refuse_old_members(&self, refuses: bool) {
        self.update_old_members(|old| {
            old.has_refused |= refuses;
            if !refuses {
                old.mixed.insert(self.group);
            }
        });
    }

    fn peers(&self) -> Vec<PeerConnection> {
        self.if_group_zero(|transport| transport.peers())
    }

    fn check_health(&self, findings: &mut Findings) {
        self.shared
            .with_transport(|transport| transport.check_health(findings));
    }
}
