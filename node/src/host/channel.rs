//! [`HostChannel`]: a transport between hosts that belongs to no group.

use std::fmt;
use std::task::{Context, Poll};

use quorate_consensus_api::{
    Frame, GroupId, GroupProblem, Identity, Lane, NodeId, SendError, StartError, Transport,
    TransportError, TransportEvent,
};

use crate::host::Host;
use crate::host::group_transport::GroupRegistration;
use crate::host::mailbox::Mailbox;

impl<D, E> Host<D, E> {
    /// Returns a transport to the channels with the same number on the other hosts, over this
    /// host's connections. It is meant for layers above the groups, such as a router. No group on
    /// any host may use the number.
    ///
    /// # Errors
    /// [`StartError::Group`] if the number is 0 or is in use on this host, or if the host has
    /// stopped.
    pub fn channel(&self, number: impl Into<GroupId>) -> Result<HostChannel, StartError> {
        let group = number.into();
        if group == GroupId::ZERO {
            let problem = GroupProblem::ReservedNumber;
            return Err(StartError::Group { group, problem });
        }
        let registration =
            GroupRegistration::new(&self.inner.state.shared, group, Mailbox::default());
        registration
            .map(HostChannel)
            .map_err(|problem| StartError::Group { group, problem })
    }
}

/// A transport between hosts that belongs to no group. See [`Host::channel`]. It needs no
/// [`attach`](Transport::attach), and may lose frames like any transport. It keeps the host
/// running, unless the host is shut down.
pub struct HostChannel(GroupRegistration);

impl Transport for HostChannel {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let transport = &mut self.0.transport;
        if to == transport.shared.settings.node {
            return Err(SendError::UnknownPeer);
        }
        transport.send(to, lane, frame)
    }

    fn send_large(&mut self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        let transport = &mut self.0.transport;
        if to == transport.shared.settings.node {
            return Err(SendError::UnknownPeer);
        }
        transport.send_large(to, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.0.transport.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.transport.frame_bytes_max()
    }

    fn send_bytes_max(&self) -> usize {
        self.0.transport.send_bytes_max()
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        self.0.transport.check_address(address)
    }

    fn set_address(&self, node: NodeId, address: &str) {
        self.0.transport.set_address(node, address);
    }
}

impl fmt::Debug for HostChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HostChannel({})", self.0.transport.group)
    }
}
