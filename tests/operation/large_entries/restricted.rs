//! [`Restricted`]: a custom transport that enforces its frame limit.

use std::task::{Context, Poll, ready};

use quorate::NodeId;
use quorate::local::{LocalNetwork, LocalTransport};
use quorate::transport::{
    Frame, Identity, Lane, SendError, Transport, TransportError, TransportEvent,
};

/// The offset of a message's fields in its head, after the kind and the store ID.
const FIELDS_AT: usize = 17;
/// The offset of the flag `large` in the head of a version.
const FLAG_AT: usize = FIELDS_AT + 17 + 11;
/// The offset of the reason in the head of a refusal.
const REASON_AT: usize = FIELDS_AT + 16;

/// A transport that sends no frame above its limit, and receives any frame.
pub(super) struct Restricted {
    inner: LocalTransport,
    bytes_max: usize,
    is_earlier_release: bool,
}

impl Restricted {
    pub(super) fn new(network: &LocalNetwork, node: u64, bytes_max: usize) -> Self {
        Self {
            inner: network.transport(node),
            bytes_max,
            is_earlier_release: false,
        }
    }

    /// Makes the node look like release 0.1.2 to its peers: its version lacks the flag `large`, and
    /// it must receive only messages that this release can decode.
    pub(super) fn of_earlier_release(self) -> Self {
        Self {
            is_earlier_release: true,
            ..self
        }
    }
}

impl Transport for Restricted {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, mut frame: Frame) -> Result<(), SendError> {
        if frame.len() > self.bytes_max {
            return Err(SendError::TooLarge);
        }
        if self.is_earlier_release && frame.head[FIELDS_AT..].starts_with(b"version of node:") {
            let mut head = frame.head.to_vec();
            head[FLAG_AT] = 0;
            frame.head = head.into();
        }
        self.inner.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let event = ready!(self.inner.poll_arrival(cx));
        if self.is_earlier_release
            && let TransportEvent::Frame { frame, .. } = &event
        {
            let kind = frame.head[0];
            assert_ne!(kind, 25, "an earlier release gets a probe");
            assert!(kind != 3 || frame.head[REASON_AT] <= 3, "a new refusal");
        }
        Poll::Ready(event)
    }

    fn frame_bytes_max(&self) -> usize {
        self.bytes_max
    }
}
