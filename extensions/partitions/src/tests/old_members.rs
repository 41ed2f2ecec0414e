//! A host with new partitions tells its transport to refuse members of release 0.1.3.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll};

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::wait::eventually;
use quorate::local::LocalNetwork;
use quorate::{Host, Raft};
use quorate_consensus_api::{
    Frame, Identity, Lane, NodeId, SendError, Transport, TransportError, TransportEvent,
};

use super::table::Table;
use crate::Partitions;

/// A transport that shows whether it has ever accepted old members.
struct Observed<T>(T, Arc<AtomicBool>);

impl<T: Transport> Transport for Observed<T> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.0.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.0.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.0.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.frame_bytes_max()
    }

    fn refuse_old_members(&self, refuses: bool) {
        self.1.fetch_or(!refuses, SeqCst);
    }
}

fn start_host() -> (Host<Raft>, Arc<AtomicBool>) {
    let has_accepted = Arc::<AtomicBool>::default();
    let transport = Observed(LocalNetwork::new().transport(1), has_accepted.clone());
    let builder = ClusterSetup::<Raft>::new("table", [1])
        .for_hosts()
        .host_builder(1);
    (builder.transport(transport).start().unwrap(), has_accepted)
}

#[tokio::test]
async fn new_partitions_refuse_also_after_split() {
    let (host, has_accepted) = start_host();
    let builder = Partitions::<Table>::open(&host).hosts([1]).by_range(["m"]);
    let partitions = builder.start().unwrap();
    eventually("a split", async || partitions.split("t").await).await;
    eventually("all replicas", async || host.status().groups == 4).await;
    assert!(!has_accepted.load(SeqCst));
}
