//! Nodes report their metrics through the `metrics` crate, and `docs/metrics.md` lists exactly
//! those metrics.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metrics::{
    Counter, CounterFn, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    set_default_local_recorder,
};
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};
use quorate_tests::{ClusterSetup, lone_node, selected};
use quorate_tests::{
    stop,
    sum::Sum,
    virtual_clock::{VirtualClock, inline_config},
};
use tokio::time::sleep;

/// Returns the metric names in `docs/metrics.md`: those that an exporter always has, and those
/// that depend on the node's parts.
fn documented() -> [BTreeSet<String>; 2] {
    let page = fs::read_to_string(quorate_tests::root().join("docs/metrics.md")).unwrap();
    let section = page
        .split("\n## ")
        .find(|section| section.starts_with("Metrics\n"))
        .unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `"));
    let (optional, required): (Vec<_>, Vec<_>) = rows
        .filter(|row| !row.contains("(status page only)"))
        .partition(|row| row.contains("; only with "));
    [required, optional].map(|rows| {
        rows.iter()
            .map(|row| row.split('`').next().unwrap().to_owned())
            .collect()
    })
}

/// Returns the sum of a counter, or the count of a histogram, over all nodes and labels.
fn total(snapshotter: &Snapshotter, name: &str) -> u64 {
    let counted = snapshotter.snapshot().into_vec().into_iter();
    let of_that_name = counted.filter(|(key, ..)| key.key().name() == name);
    of_that_name
        .map(|(.., value)| match value {
            DebugValue::Counter(count) => count,
            DebugValue::Histogram(values) => values.len() as u64,
            DebugValue::Gauge(_) => 0,
        })
        .sum()
}

#[tokio::test]
async fn reported_metrics_match_documentation() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _recorder = set_default_local_recorder(&recorder);
    println!("engine {}", selected::name());

    let [a, b, c] = ClusterSetup::<selected::Selected>::new("sums", 1..=3)
        .start(Sum::default)
        .into_nodes();
    for add in 1..=10 {
        a.propose(add).await.unwrap();
        b.read(|sum| sum.0).await.unwrap();
    }
    let _ = c.propose(0).await.unwrap();
    a.health().await;

    let snapshot = snapshotter.snapshot().into_vec();
    let names: BTreeSet<String> = snapshot
        .iter()
        .map(|(key, ..)| key.key().name().to_owned())
        .collect();
    let [required, optional] = documented();
    assert_eq!(&names - &optional, required);
    for (key, unit, description, _) in &snapshot {
        let has = |name| key.key().labels().any(|label| label.key() == name);
        assert!(
            has("node") && has("cluster"),
            "{key:?} has the labels node and cluster"
        );
        assert!(
            unit.is_some() && description.is_some(),
            "{key:?} has a unit and a description"
        );
    }
    drop(snapshot);

    a.propose(1).await.unwrap();
    // A snapshot of the recorder resets all counters, so each check needs a new request.
    assert!(total(&snapshotter, "quorate_proposals_total") >= 1);
    a.propose(1).await.unwrap();
    assert!(
        total(&snapshotter, "quorate_writes_total") >= 2,
        "a majority wrote the entry"
    );
    a.propose(1).await.unwrap();
    assert!(
        total(&snapshotter, "quorate_frames_received_total") >= 2,
        "members exchanged frames"
    );
    b.read(|sum| sum.0).await.unwrap();
    assert!(total(&snapshotter, "quorate_reads_total") >= 1);
    for name in ["proposal", "read", "queue", "apply"] {
        a.propose(1).await.unwrap();
        a.read(|sum| sum.0).await.unwrap();
        let name = format!("quorate_{name}_seconds");
        assert!(total(&snapshotter, &name) >= 1, "{name}");
    }

    stop([a, b, c]).await;
    let levels = snapshotter.snapshot().into_vec().into_iter();
    let leaders = levels.filter(|(key, .., value)| {
        key.key().name() == "quorate_is_leader" && *value == DebugValue::Gauge(1.0.into())
    });
    assert_eq!(leaders.count(), 0, "a stopped node is no leader");
}

/// A recorder that counts the increments by 0 of each counter. Some exporters drop counters that
/// are not updated.
#[derive(Default)]
struct RefreshRecorder(Mutex<Vec<(Key, Arc<RefreshCount>)>>);

#[derive(Default)]
struct RefreshCount(AtomicU64);

impl CounterFn for RefreshCount {
    fn increment(&self, by: u64) {
        self.0.fetch_add(u64::from(by == 0), Relaxed);
    }

    fn absolute(&self, _: u64) {}
}

impl Recorder for RefreshRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let refreshes = Arc::new(RefreshCount::default());
        self.0
            .lock()
            .unwrap()
            .push((key.clone(), refreshes.clone()));
        Counter::from_arc(refreshes)
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Needs a current-thread runtime, because the recorder is thread-local.
#[tokio::test(start_paused = true)]
async fn idle_node_refreshes_every_counter() {
    const MINUTES: u64 = 5;
    let recorder = RefreshRecorder::default();
    let _recorder = set_default_local_recorder(&recorder);
    let node = lone_node("quiet", Sum::default()).clock(VirtualClock::begin());
    let node = node.config(inline_config()).start().unwrap();
    for _ in 0..MINUTES {
        sleep(Duration::from_secs(61)).await;
        node.read(|_| ()).await.unwrap();
    }
    let counters = recorder.0.lock().unwrap();
    assert!(counters.len() > 10, "there are {}", counters.len());
    for (key, refreshes) in &*counters {
        assert!(
            refreshes.0.load(Relaxed) >= MINUTES,
            "{key:?} is not refreshed, so exporters would drop it"
        );
    }
}

#[tokio::test]
async fn hosted_groups_have_separate_series() {
    let recorder = DebuggingRecorder::new();
    let _recorder = set_default_local_recorder(&recorder);
    let host = ClusterSetup::<selected::Selected>::new("shop", [1])
        .for_hosts()
        .start_host(1);
    let [seven, _eight] =
        [7, 8].map(|group| host.group(group, [1], Sum::default()).start().unwrap());
    seven.propose(1).await.unwrap();
    let mut proposals = BTreeSet::new();
    for (key, .., value) in recorder.snapshotter().snapshot().into_vec() {
        let group = key
            .key()
            .labels()
            .find(|label| label.key() == "group")
            .expect("every series names its group");
        if let ("quorate_proposals_total", DebugValue::Counter(count)) = (key.key().name(), value) {
            proposals.insert((group.value().to_owned(), count));
        }
    }
    assert_eq!(proposals, [("7".to_owned(), 1), ("8".to_owned(), 0)].into());
}
