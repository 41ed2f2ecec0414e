//! [`Restricted`]: a custom transport that enforces its frame limit.

use std::task::{Context, Poll};

use quorate::NodeId;
use quorate::local::{LocalNetwork, LocalTransport};
use quorate::transport::{
    Frame, Identity, Lane, SendError, Transport, TransportError, TransportEvent,
};

/// A transport that sends no frame above its limit, and receives any frame.
pub(super) struct Restricted {
    inner: LocalTransport,
    bytes_max: usize,
}

impl Restricted {
    pub(super) fn new(network: &LocalNetwork, node: u64, bytes_max: usize) -> Self {
        Self {
            inner: network.transport(node),
            bytes_max,
        }
    }
}

impl Transport for Restricted {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        if frame.len() > self.bytes_max {
            return Err(SendError::TooLarge);
        }
        self.inner.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.inner.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.bytes_max
    }
}
