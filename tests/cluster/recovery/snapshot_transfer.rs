//! Snapshot transfer: delegation to a follower, failure of the sender or receiver, and no transfer to a member that lags only slightly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use quorate::config::SnapshotSource;
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::machine::Index;
use quorate::transport::Lane;
use quorate::{ApplyContext, FileLog, Node, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tests::watched::Watched;

/// A counter with padding, so that its snapshot has at least 3 chunks.
#[derive(Clone, Serialize, Deserialize)]
struct Heavy {
    count: u64,
    weight: String,
}

impl StateMachine for Heavy {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.count += add;
        self.count
    }

    snapshot_with_serde!();
}

/// A 3-node cluster that is configured to send snapshots from followers.
struct Cluster {
    dir: tempfile::TempDir,
    network: LocalNetwork,
    /// The number of snapshot chunks that each node has sent.
    chunks: [Arc<AtomicUsize>; 3],
    /// The number of chunks that each node may send before the node `cut` is isolated.
    chunks_max: [Arc<AtomicUsize>; 3],
    /// The ID of the node to isolate; 0 for the sender.
    cut: Arc<AtomicU64>,
    nodes: [Option<Node<Heavy>>; 3],
    /// The bytes of log that are retained behind a snapshot.
    keep_bytes: u64,
}

impl Cluster {
    fn start<E: Engine>() -> Self {
        Self::with_keep_bytes::<E>(0)
    }

    fn with_keep_bytes<E: Engine>(keep_bytes: u64) -> Self {
        let mut cluster = Self {
            keep_bytes,
            dir: tempfile::tempdir().unwrap(),
            network: LocalNetwork::new(),
            chunks: Default::default(),
            chunks_max: [(); 3].map(|()| Arc::new(AtomicUsize::new(usize::MAX))),
            cut: Arc::default(),
            nodes: [None, None, None],
        };
        (1..=3).for_each(|id| cluster.start_node::<E>(id));
        cluster
    }

    fn start_node<E: Engine>(&mut self, id: u64) {
        let config = NodeConfig::default()
            .snapshot_every_entries(30)
            .keep_bytes(self.keep_bytes)
            .snapshot_source(SnapshotSource::Follower);
        let at = id as usize - 1;
        let (network, cut) = (self.network.clone(), self.cut.clone());
        let (chunks, chunks_max) = (self.chunks[at].clone(), self.chunks_max[at].clone());
        let transport = Watched(self.network.transport(id), move |lane: Lane, _: &_| {
            if lane == Lane::Bulk
                && chunks.fetch_add(1, Ordering::SeqCst) >= chunks_max.load(Ordering::SeqCst)
            {
                let cut = cut.load(Ordering::SeqCst);
                network.isolate(NodeId(if cut == 0 { id } else { cut }));
            }
        });
        let machine = Heavy { count: 0, weight: "x".repeat(5 << 19) };
        let node = Node::builder("heavy", id, [1, 2, 3], machine)
            .storage(FileLog::open(self.dir.path().join(id.to_string())).unwrap())
            .transport(transport)
            .engine::<E>()
            .config(config);
        self.nodes[at] = Some(node.start().unwrap());
    }

    async fn stop(&mut self, id: u64) {
        self.nodes[id as usize - 1].take().expect("the node runs").shutdown().await;
    }

    fn node(&self, id: u64) -> &Node<Heavy> {
        self.nodes[id as usize - 1].as_ref().unwrap()
    }

    fn sent(&self, id: u64) -> usize {
        self.chunks[id as usize - 1].load(Ordering::SeqCst)
    }

    /// Stops a follower and writes until it needs a snapshot. Returns the IDs of the leader, the running follower and the stopped follower.
    async fn leave_one_behind(&mut self) -> (u64, u64, u64) {
        self.node(1).propose(1).await.unwrap();
        let leader = self.node(1).wait_for_leader().await.unwrap().0;
        let (follower, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        self.stop(lagging).await;
        for _ in 0..100 {
            self.node(leader).propose(1).await.unwrap();
        }
        for id in [leader, follower] {
            while self.node(id).take_snapshot().await.unwrap() < Index(80) {}
        }
        assert_eq!(
            self.node(follower).wait_for_leader().await.unwrap().0,
            leader,
            "the leader has not changed"
        );
        (leader, follower, lagging)
    }
}

pub(crate) async fn slightly_lagging_follower_gets_no_snapshot<E: Engine>() {
    let cluster = Cluster::with_keep_bytes::<E>(256 << 10);
    cluster.node(1).propose(1).await.unwrap();
    // The first snapshot, of the initial state, retains no log. So every node must have that snapshot before one falls behind.
    for id in 1..=3 {
        assert_eq!(cluster.node(id).read(|heavy| heavy.count).await, Ok(1));
        cluster.node(id).take_snapshot().await.unwrap();
    }
    let leads = |id: u64| cluster.node(id).status().leader == Some(NodeId(id));
    let behind = (1..=3).find(|id| !leads(*id)).unwrap_or(3); // without a leader, each node names itself
    let writer = cluster.node(behind % 3 + 1);
    cluster.network.isolate(NodeId(behind));
    for _ in 0..100 {
        writer.propose(1).await.unwrap();
    }
    // The other nodes compact several times, but retain the entries that the isolated node lacks.
    for id in (1..=3).filter(|id| *id != behind) {
        while cluster.node(id).take_snapshot().await.unwrap() < Index(80) {}
    }
    cluster.network.heal();
    while cluster.node(behind).read(|heavy| heavy.count).await != Ok(101) {}
    assert_eq!([1, 2, 3].map(|id| cluster.sent(id)), [0, 0, 0]);
}

pub(crate) async fn delegated_snapshot_is_sent_only_by_follower<E: Engine>() {
    let mut cluster = Cluster::start::<E>();
    let (leader, follower, lagging) = cluster.leave_one_behind().await;
    cluster.start_node::<E>(lagging);
    assert_eq!(
        cluster.node(lagging).read(|heavy| (heavy.count, heavy.weight.len())).await,
        Ok((101, 5 << 19))
    );
    assert!(cluster.sent(follower) >= 3, "the follower sent {} chunks", cluster.sent(follower));
    assert_eq!(cluster.sent(leader), 0, "the leader sent chunks");
    cluster.node(lagging).propose(1).await.unwrap();
}

/// The leader's snapshot replaces the partial snapshot from the follower. Snapshots of 2 members at the same index may differ in their
/// bytes, so a transfer cannot resume from another sender.
pub(crate) async fn delegate_failure_makes_leader_send_snapshot<E: Engine>() {
    let mut cluster = Cluster::start::<E>();
    let (leader, follower, lagging) = cluster.leave_one_behind().await;
    cluster.chunks_max[follower as usize - 1].store(1, Ordering::SeqCst);
    cluster.start_node::<E>(lagging);
    let read = async || cluster.node(lagging).read(|heavy| (heavy.count, heavy.weight.len())).await;
    let seen = loop {
        // The leader sends the snapshot itself only after the delegation times out.
        if let Ok(seen) = read().await {
            break seen;
        }
    };
    assert_eq!(seen, (101, 5 << 19));
    assert!(cluster.sent(follower) >= 2, "the follower was cut off while it sent");
    assert!(cluster.sent(leader) >= 3, "the leader sent {} chunks", cluster.sent(leader));
    cluster.network.heal();
    cluster.node(follower).propose(1).await.unwrap();
    assert_eq!(cluster.node(lagging).read(|heavy| heavy.count).await, Ok(102));
}

/// A node that restarts while it receives a snapshot gets only the remaining chunks.
pub(crate) async fn restarted_receiver_resumes_transfer<E: Engine>() {
    /// The number of chunks, out of 11, that arrive before the restart.
    const CHUNKS: usize = 8;
    let mut cluster = Cluster::start::<E>();
    let (sender, other, lagging) = cluster.leave_one_behind().await;
    cluster.stop(other).await; // leaves only a single possible sender
    cluster.cut.store(lagging, Ordering::SeqCst);
    cluster.chunks_max[sender as usize - 1].store(CHUNKS, Ordering::SeqCst);
    cluster.start_node::<E>(lagging);
    tests::wait_while(|| cluster.sent(sender) <= CHUNKS).await;
    cluster.stop(lagging).await;
    cluster.chunks_max[sender as usize - 1].store(usize::MAX, Ordering::SeqCst);
    cluster.network.heal();
    let before = cluster.sent(sender);
    cluster.start_node::<E>(lagging);
    let read = async || cluster.node(lagging).read(|heavy| (heavy.count, heavy.weight.len())).await;
    while read().await != Ok((101, 5 << 19)) {}
    // 3 chunks were missing. The first may be requested twice, and a slow machine may resend another.
    let sent = cluster.sent(sender) - before;
    assert!(sent < CHUNKS, "{sent} chunks were sent to a node that had {CHUNKS}");
}
