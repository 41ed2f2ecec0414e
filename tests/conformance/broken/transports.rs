//! Transports that each violate a single promise: wrappers around a [`LocalTransport`].

use std::collections::VecDeque;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate::NodeId;
use quorate::local::{LocalNetwork, LocalTransport};
use quorate::runtime::ClusterName;
use quorate::storage::Identity;
use quorate::transport::{Frame, Lane, SendError, Transport, TransportError, TransportEvent};
use quorate_testkit::conformance::transport;

use super::assert_breaks;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flaw {
    /// Flips a bit of large bodies.
    Alters,
    /// Delivers the head and the body joined in the head.
    JoinsParts,
    /// Reports node 3 as the sender of every frame.
    MistakesSender,
    /// Swaps two consecutive frames occasionally.
    Reorders,
    /// Drops one frame in ten without a report.
    Loses,
    /// Sends all frames in the same lane.
    OneLane,
    /// Sends all frames in the same lane, and loses the large frames behind the first 40 frames.
    OneLossyLane,
    /// Reports success when the queue is full.
    Unbounded,
    /// Accepts frames of other clusters.
    AcceptsOtherClusters,
    /// Accepts frames to unknown nodes.
    AcceptsUnknownPeers,
    /// Does not report refused peers.
    RefusesInSilence,
}

struct Flawed {
    inner: LocalTransport,
    flaw: Flaw,
    sends: u64,
    arrivals: u64,
    delayed: VecDeque<TransportEvent>,
}

impl Transport for Flawed {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        let mut identity = identity.clone();
        if self.flaw == Flaw::AcceptsOtherClusters {
            identity.cluster = ClusterName::new("everybody").expect("a name of 9 bytes");
        }
        self.inner.attach(&identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let lane = if matches!(self.flaw, Flaw::OneLane | Flaw::OneLossyLane) {
            Lane::Data
        } else {
            lane
        };
        self.sends += 1;
        if self.flaw == Flaw::OneLossyLane && self.sends > 40 && frame.len() > 100_000 {
            return Ok(());
        }
        match (self.inner.send(to, lane, frame), self.flaw) {
            (Err(SendError::Full), Flaw::Unbounded)
            | (Err(SendError::UnknownPeer), Flaw::AcceptsUnknownPeers) => Ok(()),
            (sent, _) => sent,
        }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        if let Some(arrival) = self.delayed.pop_front() {
            return Poll::Ready(arrival);
        }
        let arrival = std::task::ready!(self.inner.poll_arrival(cx));
        if self.flaw == Flaw::RefusesInSilence && matches!(arrival, TransportEvent::Refused { .. })
        {
            return self.poll_arrival(cx);
        }
        let TransportEvent::Frame {
            mut from,
            mut frame,
        } = arrival
        else {
            return Poll::Ready(arrival);
        };
        self.arrivals += 1;
        match self.flaw {
            Flaw::Alters if frame.body.len() > 10_000 => {
                let mut body = frame.body.to_vec();
                body[5_000] ^= 4;
                frame.body = Bytes::from(body);
            }
            Flaw::JoinsParts => {
                frame.head = [&frame.head[..], &frame.body[..]].concat().into();
                frame.body = Bytes::new();
            }
            Flaw::MistakesSender => from = NodeId(3),
            Flaw::Loses if self.arrivals % 10 == 9 => return self.poll_arrival(cx),
            Flaw::Reorders if self.arrivals % 10 == 9 => {
                if let Poll::Ready(next) = self.inner.poll_arrival(cx) {
                    self.delayed
                        .push_back(TransportEvent::Frame { from, frame });
                    return Poll::Ready(next);
                }
            }
            _ => {}
        }
        Poll::Ready(TransportEvent::Frame { from, frame })
    }

    fn frame_bytes_max(&self) -> usize {
        self.inner.frame_bytes_max()
    }
}

#[tokio::test]
#[ignore = "takes long"]
async fn flawed_transports_are_rejected_with_promise() {
    let flaws = [
        (Flaw::Alters, "Transport promise 1 (Integrity)"),
        (Flaw::JoinsParts, "Transport promise 1 (Integrity)"),
        (Flaw::MistakesSender, "Transport promise 1 (Integrity)"),
        (
            Flaw::Reorders,
            "Transport promise 2 (a good one keeps order",
        ),
        (Flaw::Loses, "Transport promise 2 (a good one keeps order"),
        (Flaw::Unbounded, "Transport promise 3 (Bounded)"),
        (Flaw::OneLane, "Transport promise 4 (Lanes)"),
        (Flaw::OneLossyLane, "Transport promise 4 (Lanes)"),
        (
            Flaw::AcceptsOtherClusters,
            "Transport promise 5 (Foreign nodes are rejected)",
        ),
        (
            Flaw::RefusesInSilence,
            "Transport promise 5 (Foreign nodes are rejected)",
        ),
        (
            Flaw::AcceptsUnknownPeers,
            "Transport::send (a frame for an unknown peer is refused)",
        ),
    ];
    for (flaw, promise) in flaws {
        let flawed = |inner| Flawed {
            inner,
            flaw,
            sends: 0,
            arrivals: 0,
            delayed: VecDeque::new(),
        };
        let found = transport::all(async || {
            let network = LocalNetwork::new();
            [1, 2, 3].map(|node| flawed(network.transport(node)))
        });
        assert_breaks(promise, found.await);
    }
}
