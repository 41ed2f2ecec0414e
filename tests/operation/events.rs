//! Log output: one line per event such as an election, no line per entry, and every line names its
//! node.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use quorate::config::ApplyOn;
use quorate::engine::AutoEngine;
use quorate::runtime::Role;
use quorate::{ApplyContext, Node, NodeConfig, StateMachine};
use quorate_tests::engines::Needs;
use quorate_tests::selected::{self, Selected};
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, lone_node};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

/// A captured `tracing` event.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    /// The event's target, which is a module path.
    #[cfg_attr(
        not(feature = "tcp"),
        allow(dead_code, reason = "only tests of optional features read it")
    )]
    target: &'static str,
    level: Level,
    /// The enclosing spans with their fields, innermost first.
    pub(crate) spans: Vec<String>,
    pub(crate) text: String,
}

/// A `tracing` layer that stores all events.
#[derive(Clone, Default)]
pub(crate) struct Capture(Arc<Mutex<Vec<Line>>>);

impl Capture {
    /// Captures the events of this thread until the guard is dropped.
    pub(crate) fn of_this_thread() -> (Self, DefaultGuard) {
        let capture = Self::default();
        // With only a single subscriber, another test's thread could disable a callsite for all
        // threads.
        std::mem::forget(tracing::Dispatch::new(
            tracing::subscriber::NoSubscriber::new(),
        ));
        (
            capture.clone(),
            tracing::subscriber::set_default(tracing_subscriber::registry().with(capture)),
        )
    }

    pub(crate) fn lines(&self) -> Vec<Line> {
        self.0.lock().unwrap().clone()
    }

    /// Returns the lines of level `INFO` or more severe.
    fn info_lines(&self) -> Vec<Line> {
        self.lines()
            .into_iter()
            .filter(|line| line.level <= Level::INFO)
            .collect()
    }
}

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let _ = write!(self.0, "{}={value:?} ", field.name());
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Capture {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut text = Text(format!("{} ", attributes.metadata().name()));
        attributes.record(&mut text);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(text);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut text = Text(String::new());
        event.record(&mut text);
        let spans = context.event_scope(event).into_iter().flatten();
        let spans = spans
            .filter_map(|span| span.extensions().get::<Text>().map(|text| text.0.clone()))
            .collect();
        self.0.lock().unwrap().push(Line {
            target: event.metadata().target(),
            level: *event.metadata().level(),
            spans,
            text: text.0,
        });
    }
}

fn sums(members: u64) -> ClusterSetup<Selected> {
    ClusterSetup::new("sums", 1..=members)
}

/// Needs a current-thread runtime, because the capture is thread-local.
#[tokio::test]
async fn one_line_per_event_and_none_per_entry() {
    let test = "one_line_per_event_and_none_per_entry, those of leaders";
    let has_leaders = selected::can_take(test, Needs::Leader);
    let (capture, _guard) = Capture::of_this_thread();
    let cluster = sums(3).start(Sum::default);
    let nodes = cluster.nodes();
    nodes[0].propose(1).await.unwrap();
    let leaders = |lines: &[Line]| {
        lines
            .iter()
            .filter(|line| line.text.contains("message=became leader "))
            .count()
    };
    if has_leaders {
        assert!(
            leaders(&capture.info_lines()) >= 1,
            "{:?}",
            capture.info_lines()
        );
    }
    for line in capture
        .lines()
        .iter()
        .filter(|line| line.level <= Level::DEBUG)
    {
        assert!(
            line.spans.iter().any(|span| span.starts_with("node ")),
            "the line does not name its node: {line:?}"
        );
    }

    let before = capture.lines().len();
    for _ in 0..500 {
        nodes[1].propose(1).await.unwrap();
    }
    let above_trace = capture.lines()[before..]
        .iter()
        .filter(|line| line.level < Level::TRACE)
        .count();
    assert!(
        above_trace < 50,
        "{above_trace} lines for 500 entries: {:?}",
        &capture.lines()[before..]
    );

    if has_leaders {
        let led = leaders(&capture.info_lines());
        let [leader, follower] = cluster.roles().await.map(|id| cluster.node(id));
        leader.shutdown().await;
        tokio::time::timeout(Duration::from_secs(60), follower.propose(1))
            .await
            .unwrap()
            .unwrap();
        assert!(
            leaders(&capture.info_lines()) > led,
            "the new leader is logged: {:?}",
            capture.info_lines()
        );
    }
}

/// Returns the number of lines of `node` that contain `fragment`.
fn count_lines(capture: &Capture, node: &Node<Sum>, fragment: &str) -> usize {
    let node_field = format!("node={} ", node.id());
    capture
        .info_lines()
        .iter()
        .filter(|line| line.text.contains(fragment) && line.text.contains(&node_field))
        .count()
}

#[tokio::test]
async fn leadership_loss_is_logged_with_cause() {
    println!("engine {}", selected::name());
    if !selected::capabilities().leadership_transfer {
        return;
    }
    let (capture, _guard) = Capture::of_this_thread();
    let cluster = sums(3).start(Sum::default);
    cluster.node(1).propose(1).await.unwrap();
    let [first] = cluster.roles().await.map(|id| cluster.node(id));
    first.transfer_leadership(None).await.unwrap();
    assert_eq!(
        count_lines(
            &capture,
            first,
            "lost leadership: it transferred leadership"
        ),
        1,
        "{:?}",
        capture.info_lines()
    );

    let leads = async || {
        cluster
            .nodes()
            .iter()
            .find(|node| node.status().role == Role::Leader)
    };
    let second = eventually("the next leader", leads).await;
    cluster.network.isolate(second.id());
    second
        .watch()
        .wait_for(|status| status.role != Role::Leader)
        .await
        .unwrap();
    assert_eq!(
        count_lines(
            &capture,
            second,
            "lost leadership: it lost contact with a quorum"
        ),
        1,
        "{:?}",
        capture.info_lines()
    );
    assert_eq!(
        count_lines(&capture, second, "lost leadership"),
        1,
        "in one line: {:?}",
        capture.info_lines()
    );
}

#[tokio::test]
async fn every_line_names_its_cluster() {
    let (capture, _guard) = Capture::of_this_thread();
    for cluster in ["north", "south"] {
        lone_node(cluster, Sum(0))
            .start()
            .unwrap()
            .propose(1)
            .await
            .unwrap();
    }
    for cluster in ["north", "south"] {
        let cluster_field = format!("cluster={cluster} ");
        let names_cluster =
            |line: &Line| line.spans.iter().any(|span| span.contains(&cluster_field));
        assert!(
            capture.info_lines().iter().any(names_cluster),
            "{:?}",
            capture.info_lines()
        );
    }
    for line in capture.lines() {
        assert!(
            line.spans.iter().any(|span| span.contains("cluster=")),
            "the line does not name its node: {line:?}"
        );
    }
}

/// A state machine that logs when it applies a command, writes a snapshot or reads a snapshot.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Talkative {
    #[serde(with = "logged_u64")]
    applied: u64,
}

/// A serde adapter for `u64` that logs each call.
mod logged_u64 {
    use serde::{Deserialize, Deserializer, Serializer};

    #[allow(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde requires this signature"
    )]
    pub(super) fn serialize<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
        tracing::info!("is written");
        to.serialize_u64(*number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        tracing::info!("is read");
        u64::deserialize(from)
    }
}

impl StateMachine for Talkative {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {
        tracing::info!("applies");
        self.applied += 1;
    }

    quorate::snapshot_with_serde!();
}

/// Returns the global capture, which receives the events of all threads without a thread-local
/// capture, from all tests.
fn global_capture() -> Capture {
    static CAPTURE: LazyLock<Capture> = LazyLock::new(|| {
        let capture = Capture::default();
        let subscriber = tracing_subscriber::registry().with(capture.clone());
        tracing::subscriber::set_global_default(subscriber).unwrap();
        capture
    });
    CAPTURE.clone()
}

/// The global capture is shared, but only [`Talkative`] logs the texts that this test counts.
#[tokio::test]
async fn lines_from_other_threads_name_their_node() {
    let capture = global_capture();
    let places = [("north", ApplyOn::Thread), ("south", ApplyOn::Inline)];
    for (cluster, apply_on) in places {
        let setup = ClusterSetup::<Selected>::new(cluster, [1])
            .config(NodeConfig::default().apply_on(Some(apply_on)));
        // No entry contains its initial state, so a node that joins gets a snapshot.
        let initial_member = setup.start_node(1, Talkative { applied: 1 });
        let joined = setup.start_node(2, Talkative { applied: 0 });
        initial_member.add_learner(2, "").await.unwrap();
        initial_member.propose(()).await.unwrap();
        // The snapshot may cover the first command, so propose another after the snapshot is
        // installed.
        assert_eq!(joined.read(|machine| machine.applied).await, Ok(2));
        initial_member.propose(()).await.unwrap();
        for node in [&initial_member, &joined] {
            assert_eq!(node.read(|machine| machine.applied).await, Ok(3));
            node.take_snapshot().await.unwrap();
        }
    }
    let spans_of = |id| places.map(|(cluster, _)| vec![format!("node id={id} cluster={cluster} ")]);
    let joined = BTreeSet::from(spans_of(2));
    let all = BTreeSet::from_iter([spans_of(1), spans_of(2)].concat());
    let spans_with_message = |fragment: &str| -> BTreeSet<_> {
        let lines = capture
            .info_lines()
            .into_iter()
            .filter(|line| line.text == format!("message={fragment} "));
        lines.map(|line| line.spans).collect()
    };
    assert_eq!(spans_with_message("applies"), all);
    assert_eq!(spans_with_message("is written"), all);
    assert!(
        spans_with_message("is read").is_superset(&joined),
        "the node that joined was sent a snapshot"
    );
    assert!(
        spans_with_message("is read").is_subset(&all),
        "no other node reads: {:?}",
        spans_with_message("is read")
    );
}

#[cfg(feature = "file")]
#[tokio::test]
async fn storage_warnings_name_their_node() {
    use quorate::FileLog;
    use quorate::config::FileLogConfig;
    use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};

    let capture = global_capture();
    // One of these operations removes the older snapshot.
    for nth in 1..8 {
        let plan = FaultPlan::default();
        let directory = plan.over(
            quorate_storage_file::internal::simulated::SimulatedDisk::new(nth).folder("/log"),
        );
        let config = FileLogConfig::default().segment_bytes(1 << 20);
        let node = lone_node("files", Sum(0))
            .storage(FileLog::open_in_with_config(directory, config).unwrap())
            .start()
            .unwrap();
        node.propose(1).await.unwrap();
        node.take_snapshot().await.unwrap();
        node.propose(1).await.unwrap();
        plan.fail(
            Operation::Name,
            nth,
            Failure::Error(std::io::ErrorKind::PermissionDenied),
        );
        // A failure of another operation stops the node.
        let _ = node.take_snapshot().await;
        node.shutdown().await;
    }
    let mut info_lines = capture.info_lines();
    // The capture also has the lines of other tests, whose storage logs no warnings.
    info_lines.retain(|line| line.target.contains("storage_file") && line.level <= Level::WARN);
    assert!(!info_lines.is_empty(), "at least one line is logged");
    for line in info_lines {
        assert_eq!(
            line.spans,
            ["node id=1 cluster=files "],
            "the line does not name its node: {line:?}"
        );
    }
}

/// A node of another cluster and two members dial each other repeatedly.
#[cfg(feature = "tcp")]
#[tokio::test]
async fn transport_names_its_node_and_logs_refusal_once() {
    let (capture, _guard) = Capture::of_this_thread();
    let members = sums(3).on_tcp();
    let strangers = members.other_cluster("strangers", 1..=3);
    let nodes = [(&members, 1), (&members, 2), (&strangers, 3)]
        .map(|(setup, id)| setup.start_node(id, Sum(0)));
    let is_from_node = |line: &Line, id: u64| {
        line.spans
            .iter()
            .any(|span| span.starts_with(&format!("node id={id} ")))
    };
    // Returns the refused peer of each refusal that node `id` has logged.
    let refusals = |id| {
        let info_lines = capture
            .info_lines()
            .into_iter()
            .filter(|line| is_from_node(line, id))
            .map(|line| line.text);
        let ends = info_lines
            .filter_map(|text| text.find(" belongs to the cluster").map(|end| (text, end)));
        ends.map(|(text, end)| text[end - "node 1".len()..end].to_owned())
            .collect::<Vec<_>>()
    };
    let retries = |id| {
        let calls = capture
            .lines()
            .into_iter()
            .filter(|line| line.text.contains("still refused"));
        calls.filter(|line| is_from_node(line, id)).count()
    };
    let has_retried = |id| !refusals(id).is_empty() && retries(id) >= 3;
    eventually("both members retry", async || {
        has_retried(1) && has_retried(2)
    })
    .await;
    for id in [1, 2] {
        let mut distinct = refusals(id);
        let all = refusals(id).len();
        distinct.sort();
        distinct.dedup();
        assert_eq!(
            distinct.len(),
            all,
            "a refusal is logged twice: {:?}",
            capture.info_lines()
        );
    }
    let lines = capture
        .lines()
        .into_iter()
        .filter(|line| line.target.contains("transport_tcp"));
    let lines: Vec<Line> = lines.collect();
    assert!(
        lines.iter().any(|line| line.level <= Level::INFO),
        "at least one line is logged: {lines:?}"
    );
    for line in lines {
        assert!(
            (1..=3).any(|id| is_from_node(&line, id)),
            "the line does not name its node: {line:?}"
        );
    }
    drop(nodes);
}

#[cfg(feature = "client")]
#[tokio::test]
async fn client_without_leader_logs_reason() {
    use quorate::Client;
    use quorate::client::Remote;
    use quorate::config::{ClientConfig, ClientListenerConfig};

    let (capture, _guard) = Capture::of_this_thread();
    let [
        heartbeat,
        election_timeout_min,
        election_timeout_max,
        request_timeout,
    ] = [10, 50, 100, 200].map(Duration::from_millis);
    let config = NodeConfig::default()
        .heartbeat(heartbeat)
        .election_timeout_min(election_timeout_min)
        .election_timeout_max(election_timeout_max)
        .request_timeout(request_timeout);
    let node = sums(2).config(config).start_node(1, Sum(0));
    let port = ClientListenerConfig::default()
        .open("127.0.0.1:0", node)
        .await
        .unwrap();
    let client_config = ClientConfig::default().request_timeout(Duration::from_secs(1));
    let client: Client<Sum> = Client::with_config(
        Remote::members("sums", [(1_u64, port.local_addr().to_string())]),
        client_config,
    );
    client.execute(&1).await.unwrap_err();
    let info_lines = capture.info_lines();
    let reasons = info_lines.iter().filter(|line| {
        line.text
            .contains("has no leader: the cluster is not bootstrapped yet")
    });
    assert_eq!(reasons.count(), 1, "{info_lines:?}");
}

#[tokio::test]
async fn new_log_without_named_engine_logs_default() {
    let (capture, _guard) = Capture::of_this_thread();
    let line_count = || {
        capture
            .info_lines()
            .iter()
            .filter(|line| line.text.contains("no engine was named"))
            .count()
    };
    let _named = lone_node("named", Sum(0)).start().unwrap();
    assert_eq!(line_count(), 0);
    let _unnamed = lone_node("unnamed", Sum(0))
        .engine::<AutoEngine>()
        .start()
        .unwrap();
    assert_eq!(line_count(), 1, "{:?}", capture.info_lines());
}
