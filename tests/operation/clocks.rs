//! Members with wrong wall clocks: requests are not delayed, nothing expires early, and the member
//! warns.

use std::time::Duration;

use quorate::transport::{Clock, SystemClock};
use quorate::{ApplyContext, Node, NodeConfig, StateMachine};
use quorate_tests::ClusterSetup;
use quorate_tests::engines::Needs;
use quorate_tests::selected::{self, Selected};
use quorate_tests::skewed_clock::SkewedClock;
use quorate_tests::wait::Wait;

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

/// The nodes of a cluster, each with its own clock.
struct Skewed {
    nodes: [Node<Times>; 3],
    clocks: [SkewedClock; 3],
}

const SOON: Wait = Wait {
    timeout: Duration::from_secs(30),
    interval: Duration::from_millis(100),
};
const HOUR: i64 = 3_600_000;
const TEN_YEARS: i64 = 87_660 * HOUR;

impl Skewed {
    fn start() -> Self {
        let [heartbeat, election_timeout_min, election_timeout_max] =
            [20, 300, 600].map(Duration::from_millis);
        let config = NodeConfig::default()
            .heartbeat(heartbeat)
            .election_timeout_min(election_timeout_min)
            .election_timeout_max(election_timeout_max);
        let setup = ClusterSetup::<Selected>::new("clocks", 1..=3).config(config);
        let clocks: [SkewedClock; 3] = Default::default();
        let start = |id| {
            setup
                .builder(id, Times::default())
                .clock(clocks[id as usize - 1].clone())
                .start()
        };
        Self {
            nodes: [1, 2, 3].map(|id| start(id).unwrap()),
            clocks,
        }
    }

    async fn leader(&self) -> usize {
        self.nodes[0].wait_for_leader().await.unwrap().0 as usize - 1
    }

    fn set_skew(&self, at: usize, ahead_ms: i64) {
        self.clocks[at].set_ahead_ms(ahead_ms);
    }

    /// Writes through every member, and asserts that the log time is within 9 s of the real time.
    async fn write(&self) {
        for node in &self.nodes {
            let time = node.propose(()).await.unwrap();
            let real = SystemClock::new().wall().0;
            assert!(time.abs_diff(real) < 9_000, "log time is {time} at {real}");
        }
    }
}

/// A leader whose clock is behind refuses no write, and a leader whose clock is ahead expires
/// nothing early.
#[tokio::test]
async fn leader_with_wrong_clock_keeps_log_time_correct() {
    if !selected::can_take(
        "leader_with_wrong_clock_keeps_log_time_correct",
        Needs::Leader,
    ) {
        return;
    }
    let cluster = Skewed::start();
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
        let cluster = Skewed::start();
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
        let cluster = Skewed::start();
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
            node.status()
                .warnings
                .iter()
                .any(|note| note.contains("wall clock is 3600 s ahead of"))
        };
        let node = &cluster.nodes[wrong];
        let has_transferred =
            async || warns(node) && node.wait_for_leader().await.unwrap() != node.id();
        SOON.until("the leader warns and transfers leadership", has_transferred)
            .await;
        assert_eq!(cluster.nodes.iter().filter(|node| warns(node)).count(), 1);
    }
}

/// A clock was ahead and is corrected. Log time keeps advancing, although only a snapshot contains
/// its latest value.
#[cfg(feature = "file")]
#[tokio::test]
async fn log_time_advances_after_a_snapshot_that_is_ahead_of_it() {
    let setup = ClusterSetup::<Selected>::new("clocks", [1]).on_files();
    let clock = SkewedClock::default();
    clock.set_ahead_ms(HOUR);
    let start = || {
        setup
            .builder(1, Times::default())
            .clock(clock.clone())
            .start()
            .unwrap()
    };
    let node = start();
    let before = node.propose(()).await.unwrap();
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    clock.set_ahead_ms(0);
    let node = start();
    let began = node.propose(()).await.unwrap();
    assert!(began >= before);
    SOON.until("log time advances", async || {
        node.propose(()).await.unwrap() >= began + 1_000
    })
    .await;
    node.shutdown().await;
}
