//! Paused processes and late responses, while all clocks are correct: no member reports clock skew.
//! The clusters run in virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::Node;
use quorate::engine::Time;
use quorate::health::ProblemKind;
use quorate::machine::LogTime;
use quorate::transport::{Clock, Timer};
use quorate_tests::ClusterSetup;
use quorate_tests::links::Links;
use quorate_tests::selected::Selected;
use quorate_tests::sum::Sum;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use quorate_tests::wait::eventually;
use tokio::time::sleep;

/// The length of a pause, which is three times `clock_ahead_max`.
const PAUSE: Duration = Duration::from_millis(300);

/// A correct clock whose reader may be paused just before it reads the wall-clock time. Time then
/// passes for all clocks of the cluster.
#[derive(Clone)]
struct PausingClock {
    inner: VirtualClock,
    /// The total length of the pauses in the cluster, in milliseconds.
    paused_ms: Arc<AtomicU64>,
    /// The number of further wall-clock readings, of which every second follows a pause.
    readings_left: Arc<AtomicU64>,
}

impl Clock for PausingClock {
    fn now(&self) -> Time {
        self.inner.now() + Duration::from_millis(self.paused_ms.load(Relaxed))
    }

    fn wall(&self) -> LogTime {
        let counted = self
            .readings_left
            .try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        if counted.is_ok_and(|left| left % 2 == 0) {
            self.paused_ms.fetch_add(PAUSE.as_millis() as u64, Relaxed);
        }
        LogTime(self.inner.wall().0 + self.paused_ms.load(Relaxed))
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(PausingTimer {
            inner: self.inner.timer(),
            paused_ms: self.paused_ms.clone(),
        })
    }
}

struct PausingTimer {
    inner: Box<dyn Timer>,
    paused_ms: Arc<AtomicU64>,
}

impl Timer for PausingTimer {
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()> {
        let paused = Time::ZERO + Duration::from_millis(self.paused_ms.load(Relaxed));
        self.inner
            .poll_until(cx, Time::ZERO + deadline.since(paused))
    }
}

/// Starts three nodes with their clocks. The timeouts are so long that no pause causes an election.
fn start(round_trip: Duration) -> [(Node<Sum>, PausingClock); 3] {
    let config = inline_config()
        .heartbeat(Duration::from_millis(500))
        .election_timeout_min(Duration::from_secs(30))
        .election_timeout_max(Duration::from_secs(60))
        .request_timeout(Duration::from_secs(600))
        .clock_ahead_max(PAUSE / 3);
    let links = Links::with_round_trip(3, round_trip);
    let setup = ClusterSetup::<Selected>::new("pauses", 1..=3)
        .config(config)
        .transports(move |id| links.transport(id));
    let inner = VirtualClock::begin();
    let paused_ms = Arc::<AtomicU64>::default();
    [1, 2, 3].map(|id| {
        let clock = PausingClock {
            inner: inner.clone(),
            paused_ms: paused_ms.clone(),
            readings_left: Arc::default(),
        };
        let node = setup.builder(id, Sum(0)).clock(clock.clone()).start();
        (node.unwrap(), clock)
    })
}

#[track_caller]
fn assert_no_clock_warning(node: &Node<Sum>) {
    let warnings = node.status().warnings;
    assert!(
        !warnings.iter().any(|note| note.contains("wall clock")),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn pause_between_clock_readings_is_no_clock_skew() {
    let cluster = start(Duration::from_millis(2));
    cluster[0].0.propose(1).await.unwrap();
    let leader = cluster[0].0.wait_for_leader().await.unwrap();
    let (node, clock) = &cluster[leader.0 as usize - 1];
    let generation = node.status().generation;
    clock.readings_left.store(2000, Relaxed);
    eventually("the end of the pauses", async || {
        let problems = node.health().await.problems;
        assert!(
            problems.iter().all(|it| it.kind != ProblemKind::ClockSkew),
            "{problems:?}"
        );
        clock.readings_left.load(Relaxed) == 0
    })
    .await;
    assert_no_clock_warning(node);
    assert_eq!(node.status().generation, generation, "the leader stays");
}

/// A node that is paused after its first query sees the same as with this round trip.
#[tokio::test(start_paused = true)]
async fn late_clock_readings_are_no_clock_skew() {
    let cluster = start(Duration::from_secs(3));
    cluster[0].0.propose(1).await.unwrap();
    sleep(Duration::from_secs(30)).await;
    for (node, _) in &cluster {
        assert_no_clock_warning(node);
    }
}
