//! Snapshot transfer: delegation to a follower, failure of the sender or receiver, and no transfer
//! to a member that lags only slightly.

use std::panic::{self, Location};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use quorate::config::SnapshotSource;
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::machine::Index;
use quorate::transport::{Frame, Lane};
use quorate::{ApplyContext, Node, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use quorate_node::internal::NodeInternals;
use quorate_tests::links::Links;
use quorate_tests::wait::eventually;
use quorate_tests::watched::Watched;
use quorate_tests::{ClusterSetup, TestCluster, stop};
use serde::{Deserialize, Serialize};

use crate::harness::ledger::{Ledger, ledgers};

/// A counter with padding, so that its snapshot has at least three chunks.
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

/// The snapshot chunks that the three nodes send.
#[derive(Default)]
struct Chunks {
    /// The number of chunks that each node has sent.
    sent: [AtomicUsize; 3],
    /// The offsets of the chunks of all nodes.
    offsets: Mutex<Vec<u64>>,
    limit: Mutex<Option<Limit>>,
}

/// Once `sender` has sent `chunks`, the next chunk isolates the node `isolates`.
#[derive(Clone, Copy)]
struct Limit {
    sender: u64,
    chunks: usize,
    isolates: u64,
}

impl Chunks {
    fn sent(&self, id: u64) -> usize {
        self.sent[id as usize - 1].load(Ordering::SeqCst)
    }

    fn set_limit(&self, limit: Option<Limit>) {
        *self.limit.lock().unwrap() = limit;
    }

    fn count(&self, sender: u64, frame: &Frame, network: &LocalNetwork) {
        // The offset follows the kind, the store ID and the total length.
        let offset = u64::from_le_bytes(*frame.head[1 + 16 + 8..].first_chunk().unwrap());
        self.offsets.lock().unwrap().push(offset);
        let before = self.sent[sender as usize - 1].fetch_add(1, Ordering::SeqCst);
        if let Some(limit) = *self.limit.lock().unwrap()
            && limit.sender == sender
            && before >= limit.chunks
        {
            network.isolate(limit.isolates);
        }
    }
}

/// Starts three nodes that send snapshots from followers, and retain `keep_bytes` of log behind a
/// snapshot.
fn start<E: Engine>(keep_bytes: u64) -> (TestCluster<Heavy>, Arc<Chunks>) {
    let config = NodeConfig::default()
        .snapshot_every_entries(30)
        .keep_bytes(keep_bytes)
        .snapshot_source(SnapshotSource::Follower);
    let setup = ClusterSetup::<E>::new("heavy", 1..=3)
        .config(config)
        .on_files();
    let chunks = Arc::new(Chunks::default());
    let counted = chunks.clone();
    let network = setup.network.clone();
    let setup = setup.transports(move |id| {
        let chunks = counted.clone();
        let network = network.clone();
        Watched(network.transport(id), move |lane: Lane, frame: &Frame| {
            if lane == Lane::Bulk {
                chunks.count(id, frame, &network);
            }
        })
    });
    (
        setup.start(|| Heavy {
            count: 0,
            weight: "x".repeat(5 << 19),
        }),
        chunks,
    )
}

/// Stops a follower and writes until it needs a snapshot. Returns the IDs of the leader, the
/// running follower and the stopped follower.
async fn leave_one_behind(cluster: &mut TestCluster<Heavy>) -> [u64; 3] {
    cluster.node(1).propose(1).await.unwrap();
    let [leader, follower, lagging] = cluster.roles().await;
    cluster.stop(lagging).await;
    for _ in 0..100 {
        cluster.node(leader).propose(1).await.unwrap();
    }
    for node in cluster.nodes() {
        while node.take_snapshot().await.unwrap() < Index(80) {}
    }
    assert_eq!(
        cluster.node(follower).wait_for_leader().await.unwrap().0,
        leader,
        "the leader has not changed"
    );
    [leader, follower, lagging]
}

pub(crate) async fn slightly_lagging_follower_gets_no_snapshot<E: Engine>() {
    let (cluster, chunks) = start::<E>(256 << 10);
    cluster.node(1).propose(1).await.unwrap();
    // The first snapshot, of the initial state, retains no log. So every node must have that
    // snapshot before one falls behind.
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
    assert_eq!([1, 2, 3].map(|id| chunks.sent(id)), [0, 0, 0]);
}

pub(crate) async fn delegated_snapshot_is_sent_only_by_follower<E: Engine>() {
    let (mut cluster, chunks) = start::<E>(0);
    let [leader, follower, lagging] = leave_one_behind(&mut cluster).await;
    cluster.start(lagging);
    assert_eq!(
        cluster
            .node(lagging)
            .read(|heavy| (heavy.count, heavy.weight.len()))
            .await,
        Ok((101, 5 << 19))
    );
    assert!(
        chunks.sent(follower) >= 3,
        "the follower sent {} chunks",
        chunks.sent(follower)
    );
    assert_eq!(chunks.sent(leader), 0, "the leader sent chunks");
    cluster.node(lagging).propose(1).await.unwrap();
}

pub(crate) async fn follower_with_old_snapshot_sends_new_snapshot<E: Engine>() {
    let (mut cluster, chunks) = start::<E>(0);
    let [leader, follower, lagging] = leave_one_behind(&mut cluster).await;
    // After its own snapshot, the follower has none due for the next entry.
    cluster.node(follower).take_snapshot().await.unwrap();
    cluster.node(leader).propose(1).await.unwrap();
    let count = async |node: &Node<Heavy>| node.read(|heavy| heavy.count).await;
    assert_eq!(count(cluster.node(follower)).await, Ok(102));
    cluster.node(leader).take_snapshot().await.unwrap();

    cluster.start(lagging);
    assert_eq!(count(cluster.node(lagging)).await, Ok(102));
    assert_eq!(chunks.sent(leader), 0, "the leader sent chunks");
    assert!(chunks.sent(follower) >= 3);
}

/// The leader's snapshot replaces the partial snapshot from the follower. Snapshots of two members
/// at the same index may differ in their bytes, so a transfer cannot resume from another sender.
pub(crate) async fn delegate_failure_makes_leader_send_snapshot<E: Engine>() {
    let (mut cluster, chunks) = start::<E>(0);
    let [leader, follower, lagging] = leave_one_behind(&mut cluster).await;
    chunks.set_limit(Some(Limit {
        sender: follower,
        chunks: 1,
        isolates: follower,
    }));
    cluster.start(lagging);
    let read = async || {
        cluster
            .node(lagging)
            .read(|heavy| (heavy.count, heavy.weight.len()))
            .await
    };
    // The leader sends the snapshot itself only after the delegation times out.
    let seen = eventually("the lagging node catches up", read).await;
    assert_eq!(seen, (101, 5 << 19));
    assert!(
        chunks.sent(follower) >= 2,
        "the follower was cut off while it sent"
    );
    assert!(
        chunks.sent(leader) >= 3,
        "the leader sent {} chunks",
        chunks.sent(leader)
    );
    cluster.network.heal();
    cluster.node(follower).propose(1).await.unwrap();
    assert_eq!(
        cluster.node(lagging).read(|heavy| heavy.count).await,
        Ok(102)
    );
}

/// A node that restarts while it receives a snapshot gets only the remaining chunks.
pub(crate) async fn restarted_receiver_resumes_transfer<E: Engine>() {
    /// The number of chunks before the isolation. The next chunk needs the second acknowledgement.
    const CHUNKS: usize = 3;
    let (mut cluster, chunks) = start::<E>(0);
    let [sender, other, lagging] = leave_one_behind(&mut cluster).await;
    cluster.stop(other).await; // leaves only a single possible sender
    chunks.set_limit(Some(Limit {
        sender,
        chunks: CHUNKS,
        isolates: lagging,
    }));
    cluster.start(lagging);
    eventually("the first chunks", async || chunks.sent(sender) > CHUNKS).await;
    cluster.stop(lagging).await;
    chunks.set_limit(None);
    cluster.network.heal();
    let mut before = std::mem::take(&mut *chunks.offsets.lock().unwrap());
    cluster.start(lagging);
    let read = async || {
        cluster
            .node(lagging)
            .read(|heavy| (heavy.count, heavy.weight.len()))
            .await
    };
    while read().await != Ok((101, 5 << 19)) {}
    // A new transfer begins with the first chunk, whose acknowledgement says where to resume.
    before.retain(|offset| *offset > 0);
    let after = chunks.offsets.lock().unwrap();
    assert!(
        !after.contains(&before[0]),
        "{before:?}, and then {after:?}"
    );
}

pub(crate) async fn snapshot_before_first_commit_waits_for_that_commit<E: Engine>() {
    // A node catches the panic of a read, so only a hook sees that panic.
    static HAS_HANDLE_PANICKED: AtomicBool = AtomicBool::new(false);

    // The delay separates the election from the first commit.
    let links = Links::with_round_trip(3, Duration::from_millis(100));
    let setup = ledgers::<E>(1..=3).transports(move |id| links.transport(id));
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, Ledger::default()));
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let is_in_handle = |at: &Location| at.file().starts_with("node/src/handle/");
        HAS_HANDLE_PANICKED.fetch_or(panic.location().is_some_and(is_in_handle), Ordering::SeqCst);
        print(panic);
    }));
    let snapshots = nodes.iter().map(async |node| {
        node.wait_for_leader().await.unwrap();
        // The client listener has such a handle.
        node.erased().take_snapshot().await.unwrap()
    });
    for upto in join_all(snapshots).await {
        assert!(upto > Index::ZERO);
    }
    assert!(!HAS_HANDLE_PANICKED.load(Ordering::SeqCst));
    stop(nodes).await;
}
