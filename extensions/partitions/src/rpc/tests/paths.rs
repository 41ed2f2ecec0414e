//! Tests of the choice between the lanes and the path for large frames.

use std::sync::mpsc;

use ::quorate_tests::virtual_clock::VirtualClock;
use futures::FutureExt;
use quorate_consensus_api::{Identity, TransportError};

use super::*;
use crate::routed::{EncodedStep, Request};

/// A transport that reports for each frame whether it takes the path for large frames.
struct Paths(mpsc::Sender<bool>);

impl Transport for Paths {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, _: NodeId, _: Lane, _: Frame) -> Result<(), SendError> {
        self.0.send(false).map_err(|_| SendError::Unreachable)
    }

    fn send_large(&mut self, _: NodeId, _: Frame) -> Result<(), SendError> {
        self.0.send(true).map_err(|_| SendError::Unreachable)
    }

    fn poll_arrival(&mut self, _: &mut Context<'_>) -> Poll<TransportEvent> {
        Poll::Pending
    }

    fn frame_bytes_max(&self) -> usize {
        usize::MAX
    }
}

#[tokio::test]
async fn large_call_and_any_step_take_path_for_large_frames() {
    let (sender, paths) = mpsc::channel();
    let identity = Arc::new(IdentityCheck::new(Arc::default(), false));
    let clock = Arc::new(VirtualClock::begin());
    let rpc = Rpc::new(Paths(sender), identity, clock, Duration::from_secs(60), 1);
    let kind = Kind::Command {
        group: GroupId(1),
        to: Incarnation::random(2),
    };
    for (order, bytes, uses_large_path) in [
        (Order::Any, 1, false),
        (Order::Any, 1 << 20, true),
        (EncodedStep::ORDER, 1 << 20, true),
        (EncodedStep::ORDER, 1, true),
    ] {
        let call = rpc.call_with(order, NodeId(2), kind, vec![0; bytes].into(), Time::MAX);
        assert!(call.now_or_never().is_none());
        assert_eq!(paths.try_recv(), Ok(uses_large_path), "{order:?} {bytes}");
    }
}
