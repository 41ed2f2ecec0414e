//! Members with wrong wall clocks: requests are not delayed, nothing expires early, and the member warns.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate::engine::Time;
use quorate::local::LocalNetwork;
use quorate::machine::LogTime;
use quorate::transport::{Clock, SystemClock, Timer};
use quorate::{ApplyContext, Node, NodeConfig, StateMachine};
use tests::engines::Needs;
use tests::nodes::local_node;
use tests::selected;

/// A state machine that responds with the log time of each command.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Times(Vec<u64>);

impl StateMachine for Times {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, at: ApplyContext, (): ()) -> u64 {
        self.0.push(at.time.0);
        at.time.0
    }

    quorate::snapshot_with_serde!();
}

/// A clock whose wall time is ahead by an adjustable number of milliseconds.
#[derive(Clone, Default)]
struct SkewedClock {
    system: SystemClock,
    ahead_ms: Arc<AtomicI64>,
}

impl Clock for SkewedClock {
    fn now(&self) -> Time {
        self.system.now()
    }

    fn wall(&self) -> LogTime {
        LogTime(self.system.wall().0.saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed)))
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.system.timer()
    }
}

struct Cluster {
    nodes: Vec<Node<Times>>,
    clocks: Vec<SkewedClock>,
}

const HOUR: i64 = 3_600_000;
const TEN_YEARS: i64 = 87_660 * HOUR;

impl Cluster {
    fn start() -> Self {
        let [heartbeat, election_timeout_min, election_timeout_max] =
            [20, 300, 600].map(Duration::from_millis);
        let config = NodeConfig::default()
            .heartbeat(heartbeat)
            .election_timeout_min(election_timeout_min)
            .election_timeout_max(election_timeout_max);
        let (network, clocks) = (
            LocalNetwork::new(),
            vec![SkewedClock::default(), SkewedClock::default(), SkewedClock::default()],
        );
        let nodes = (1..=3).zip(&clocks).map(|(id, clock)| {
            let node = local_node(&network, "clocks", id, &[1, 2, 3], Times::default());
            node.clock(clock.clone()).config(config.clone()).start().unwrap()
        });
        Self { nodes: nodes.collect(), clocks }
    }

    async fn leader(&self) -> usize {
        self.nodes[0].wait_for_leader().await.unwrap().0 as usize - 1
    }

    fn set_skew(&self, at: usize, ahead_ms: i64) {
        self.clocks[at].ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Writes through every member, and asserts that the log time is within 9 s of the real time.
    async fn write(&self) {
        for node in &self.nodes {
            let (time, real) = (node.propose(()).await.unwrap(), SystemClock::new().wall().0);
            assert!(time.abs_diff(real) < 9_000, "log time is {time} at {real}");
        }
    }
}

/// A leader whose clock is behind refuses no write, and a leader whose clock is ahead expires nothing early.
#[tokio::test]
async fn leader_with_wrong_clock_keeps_log_time_correct() {
    if !selected::can_take("leader_with_wrong_clock_keeps_log_time_correct", Needs::Leader) {
        return;
    }
    let cluster = Cluster::start();
    cluster.write().await;
    for ahead_ms in [-20_000, HOUR, -HOUR, TEN_YEARS, -TEN_YEARS] {
        cluster.set_skew(cluster.leader().await, ahead_ms);
        cluster.write().await;
        (0..3).for_each(|at| cluster.set_skew(at, 0));
    }
}

/// The clock is wrong from the start. This test also runs on an engine without a leader.
#[tokio::test]
async fn wrong_clock_is_outvoted_from_first_entry() {
    for ahead_ms in [HOUR, -TEN_YEARS] {
        let cluster = Cluster::start();
        cluster.set_skew(0, ahead_ms);
        cluster.write().await;
    }
}

#[tokio::test]
async fn leader_with_wrong_clock_warns_and_transfers_leadership() {
    if !selected::can_take(
        "leader_with_wrong_clock_warns_and_transfers_leadership",
        Needs::LeadershipTransfer,
    ) {
        return;
    }
    for one_is_gone in [false, true] {
        let cluster = Cluster::start();
        let wrong = cluster.leader().await;
        if one_is_gone {
            // Stop the member that the others know to have the median clock.
            let gone = (wrong + 1) % 3;
            cluster.set_skew(gone, 400);
            tokio::time::sleep(Duration::from_secs(2)).await;
            cluster.nodes[gone].shutdown().await;
        }
        cluster.set_skew(wrong, HOUR + 500);
        let warns = |node: &Node<Times>| {
            node.status().notes.iter().any(|note| note.contains("wall clock is 3600 s ahead of"))
        };
        let waited = async {
            let node = &cluster.nodes[wrong];
            while !warns(node) || node.wait_for_leader().await.unwrap().0 as usize - 1 == wrong {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), waited)
            .await
            .expect("the leader warns and transfers leadership");
        assert_eq!(cluster.nodes.iter().filter(|node| warns(node)).count(), 1);
    }
}

/// A clock was ahead and is corrected. Log time keeps advancing, although only a snapshot contains its latest value.
#[cfg(feature = "file")]
#[tokio::test]
async fn log_time_advances_after_a_snapshot_that_is_ahead_of_it() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), SkewedClock::default());
    clock.ahead_ms.store(HOUR, Ordering::Relaxed);
    let start = || {
        let log = quorate::FileLog::open(dir.path()).unwrap();
        tests::nodes::lone_node("clocks", Times::default()).storage(log).clock(clock.clone()).start().unwrap()
    };
    let node = start();
    let before = node.propose(()).await.unwrap();
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    clock.ahead_ms.store(0, Ordering::Relaxed);
    let node = start();
    let began = node.propose(()).await.unwrap();
    assert!(began >= before);
    let advances = async {
        while node.propose(()).await.unwrap() < began + 1_000 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), advances).await.expect("log time advances");
    node.shutdown().await;
}
