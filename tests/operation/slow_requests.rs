//! A slow request is logged in its caller's span, and the stage that has delayed it is the stage
//! that grows. The clusters run in virtual time, unless the state machine blocks.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::thread;
use std::time::Duration;

use futures::future::join_all;
use quorate::config::ApplyOn;
use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskStateMachine, Export, OnDisk};
use quorate::local::MemoryLog;
use quorate::machine::Index;
use quorate::storage::Identity;
use quorate::transport::{Frame, Lane, SendError, Transport, TransportError, TransportEvent};
use quorate::{ApplyContext, Node, NodeConfig, NodeId, Queryable, ReadLevel, StateMachine};
use quorate_node::internal::{MetricValue, NodeInternals};
use quorate_tests::faulty_log::{DiskFaults, FaultyLog};
use quorate_tests::links::{LinkedTransport, Links};
use quorate_tests::selected::{self, Selected};
use quorate_tests::sum::Sum;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, lone_node};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tracing::{Instrument, info_span};

use crate::events::{Capture, Line};

/// The length of a fault, which is above the default threshold and below the election timeout.
const FAULT: Duration = Duration::from_millis(700);
const STAGES: [&str; 5] = ["queue", "forward", "sync", "quorum", "apply"];

/// Returns the value of the field `name`.
fn field<'a>(line: &'a Line, name: &str) -> Option<&'a str> {
    let (_, rest) = line.text.split_once(&format!(" {name}="))?;
    rest.split(' ').next()
}

/// Returns the time of a stage, or the `total`.
fn spent(line: &Line, stage: &str) -> Duration {
    let millis: f64 = field(line, &format!("{stage}_ms"))
        .unwrap()
        .parse()
        .unwrap();
    Duration::from_secs_f64(millis / 1000.0)
}

/// Runs `request` in a span with a request ID. Returns the lines about slow requests meanwhile.
async fn slow_lines(request: impl Future) -> Vec<Line> {
    let (capture, _guard) = Capture::of_this_thread();
    request.instrument(info_span!("request", id = 42)).await;
    let mut lines = capture.lines();
    lines.retain(|line| line.text.starts_with("message=slow "));
    for line in &lines {
        let sum: Duration = STAGES.iter().map(|stage| spent(line, stage)).sum();
        assert_eq!(sum, spent(line, "total"), "{line:?}");
    }
    lines
}

/// Returns the only line of `request`, which must be in the request's span. Then waits until the
/// rate limit allows another line.
async fn explain(request: impl Future) -> Line {
    let [line] = slow_lines(request).await.try_into().unwrap();
    assert!(is_in_request_span(&line), "{line:?}");
    sleep(Duration::from_secs(1)).await;
    line
}

fn is_in_request_span(line: &Line) -> bool {
    matches!(&line.spans[..], [node, request] if node.starts_with("node ") && request == "request id=42 ")
}

/// Asserts that the request took at least `time`, and spent 90 % of that in `stage`.
#[track_caller]
fn assert_spent_in(line: &Line, stage: &str, time: Duration) {
    assert!(spent(line, "total") >= time, "{line:?}");
    assert!(spent(line, stage) >= time * 9 / 10, "{stage}: {line:?}");
}

/// A transport whose node receives nothing until a timer fires, like a paused process.
struct Pausable(LinkedTransport, Pause);

type Pause = Arc<Mutex<Pin<Box<Sleep>>>>;

impl Transport for Pausable {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.0.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.0.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        ready!(self.1.lock().unwrap().as_mut().poll(cx));
        self.0.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.frame_bytes_max()
    }
}

/// Three nodes in virtual time, with the switches of their faults.
struct PausableCluster {
    /// The leader, or any node if the engine has no leader.
    leader: Node<Sum>,
    follower: Node<Sum>,
    nodes: [Node<Sum>; 3],
    links: Links,
    pauses: [Pause; 3],
    disks: Arc<DiskFaults>,
}

impl PausableCluster {
    async fn start(config: NodeConfig, round_trip: Duration) -> Self {
        println!("engine {}", selected::name());
        let links = Links::with_round_trip(3, round_trip);
        let pauses = [(); 3].map(|()| Arc::new(Mutex::new(Box::pin(sleep(Duration::ZERO)))));
        let disks = Arc::<DiskFaults>::default();
        let setup = ClusterSetup::<Selected>::new("sums", 1..=3).config(config);
        let nodes = [1, 2, 3].map(|id| {
            let log = FaultyLog(MemoryLog::new(), disks.clone());
            let transport = Pausable(links.transport(id), pauses[id as usize - 1].clone());
            let builder = setup.builder_on(id, Sum(0), log).transport(transport);
            builder.clock(VirtualClock::begin()).start().unwrap()
        });
        sleep(Duration::from_secs(30)).await;
        let leader = nodes[0].wait_for_leader().await.unwrap().0 as usize;
        nodes[leader - 1].propose(1).await.unwrap();
        sleep(Duration::from_secs(5)).await;
        Self {
            leader: nodes[leader - 1].clone(),
            follower: nodes[leader % 3].clone(),
            nodes,
            links,
            pauses,
            disks,
        }
    }

    /// Pauses all nodes but `running` for the length of a fault.
    fn pause_all_but(&self, running: &Node<Sum>) {
        for (node, pause) in self.nodes.iter().zip(&self.pauses) {
            if node.id() != running.id() {
                pause.lock().unwrap().as_mut().reset(Instant::now() + FAULT);
            }
        }
    }

    /// Returns the leader and a follower, each with the stage in which it waits for other members.
    fn callers(&self) -> [(&Node<Sum>, &'static str); 2] {
        let has_leader = selected::capabilities().leader;
        let stage = if has_leader { "forward" } else { "quorum" };
        [(&self.leader, "quorum"), (&self.follower, stage)]
    }
}

/// Lets no write become durable for the length of a fault.
async fn stall(disk: &DiskFaults) {
    disk.is_hung.store(true, Relaxed);
    sleep(FAULT).await;
    disk.is_hung.store(false, Relaxed);
}

#[tokio::test(start_paused = true)]
async fn paused_members_delay_forward_or_quorum() {
    let cluster = PausableCluster::start(inline_config(), Duration::ZERO).await;
    for (node, stage) in cluster.callers() {
        cluster.pause_all_but(node);
        let line = explain(node.propose(1)).await;
        assert_spent_in(&line, stage, FAULT);
        assert!(line.text.contains("slow proposal"), "{line:?}");
        assert!(field(&line, "index").is_some() && field(&line, "error").is_none());
        cluster.pause_all_but(node);
        assert_spent_in(&explain(node.propose_batch([1, 2])).await, stage, FAULT);
        cluster.pause_all_but(node);
        assert_spent_in(&explain(node.try_propose(1)).await, stage, FAULT);
        cluster.pause_all_but(node);
        assert_spent_in(&explain(node.open_session(1000)).await, stage, FAULT);
        cluster.pause_all_but(node);
        let line = explain(node.read(|_| ())).await;
        assert_spent_in(&line, stage, FAULT);
        assert!(line.text.contains("slow read"), "{line:?}");
        cluster.pause_all_but(node);
        let barrier = node.read_barrier(ReadLevel::Linearizable);
        assert_spent_in(&explain(barrier).await, stage, FAULT);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_disks_delay_sync() {
    let cluster = PausableCluster::start(inline_config(), Duration::ZERO).await;
    for (node, _) in cluster.callers() {
        let line = explain(async { tokio::join!(stall(&cluster.disks), node.propose(1)) }).await;
        assert_spent_in(&line, "sync", FAULT);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_network_delays_forward_and_quorum() {
    let round_trip = Duration::from_millis(200);
    let cluster = PausableCluster::start(
        inline_config().request_latency_max(round_trip / 2),
        round_trip,
    )
    .await;
    for (node, stage) in cluster.callers() {
        let line = explain(node.propose(1)).await;
        assert_spent_in(&line, stage, round_trip);
        assert_spent_in(&line, "quorum", round_trip);
        for stage in ["queue", "sync", "apply"] {
            assert_eq!(spent(&line, stage), Duration::ZERO, "{line:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn wait_for_request_budget_delays_queue() {
    let round_trip = Duration::from_millis(300);
    let config = inline_config()
        .request_bytes_max(100)
        .command_bytes_max(100);
    let cluster = PausableCluster::start(config, round_trip).await;
    let line = explain(join_all([1, 2].map(|add| cluster.leader.propose(add)))).await;
    assert_spent_in(&line, "queue", round_trip);
    assert_spent_in(&line, "quorum", round_trip);
}

#[tokio::test(start_paused = true)]
async fn request_that_times_out_is_logged_with_error_and_last_stage() {
    for position in 0..2 {
        let cluster = PausableCluster::start(inline_config(), Duration::ZERO).await;
        let (node, stage) = cluster.callers()[position];
        let deadline = node.request_timeout();
        let assert_failed_in = |line: Line, stage| {
            assert_spent_in(&line, stage, deadline);
            assert!(field(&line, "error").is_some(), "{line:?}");
        };
        cluster.links.cut_off(node.id());
        assert_failed_in(explain(node.propose(1)).await, stage);
        // The node now knows that it cannot send the command on.
        assert_failed_in(explain(node.propose(1)).await, "queue");
        let unreached = ReadLevel::AtLeast(Index(1000));
        assert_failed_in(explain(node.read_at(unreached, |_| ())).await, "apply");
    }
}

#[tokio::test(start_paused = true)]
async fn request_whose_caller_gave_up_is_logged_when_it_ends() {
    let cluster = PausableCluster::start(inline_config(), Duration::ZERO).await;
    let node = &cluster.leader;
    cluster.pause_all_but(node);
    let lines = slow_lines(async {
        let requests = async { tokio::join!(node.propose(1), node.read(|_| ())) };
        timeout(FAULT / 2, requests).await.unwrap_err();
        sleep(FAULT).await;
    });
    let lines: [Line; 2] = lines.await.try_into().unwrap();
    for line in lines {
        assert_eq!(field(&line, "abandoned"), Some("true"), "{line:?}");
    }
}

/// Returns the count and the sum of the histogram `quorate_NAME_seconds`.
async fn histogram<S: StateMachine>(node: &Node<S>, name: &str) -> (u64, f64) {
    let families = node.metric_families().await.unwrap();
    let name = format!("quorate_{name}_seconds");
    let family = families.iter().find(|family| family.name == name).unwrap();
    match family.samples[0].value {
        MetricValue::Histogram { count, sum, .. } => (count, sum),
        _ => panic!("{family:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn many_slow_requests_get_one_line_and_all_are_in_histograms() {
    let cluster = PausableCluster::start(inline_config(), Duration::ZERO).await;
    let node = &cluster.follower;
    assert!(slow_lines(node.propose(1)).await.is_empty());
    cluster.pause_all_but(node);
    let line = explain(join_all((0..100).map(|add| node.propose(add)))).await;
    assert_eq!(field(&line, "withheld"), None);
    cluster.pause_all_but(node);
    let line = explain(node.propose(1)).await;
    assert_eq!(field(&line, "withheld"), Some("99"));
    cluster.pause_all_but(node);
    explain(join_all((0..10).map(|_| node.read(|_| ())))).await;
    for (name, count, slow) in [
        ("proposal", 102, 101.0),
        ("read", 10, 10.0),
        ("queue", 112, 0.0),
    ] {
        let (counted, sum) = histogram(node, name).await;
        assert_eq!(counted, count, "{name}");
        let faults = sum / FAULT.as_secs_f64();
        assert!(
            (faults - slow).abs() <= 0.5 + slow / 10.0,
            "{name}: {faults}"
        );
    }
}

/// The time that a slow call of a state machine takes, in real time.
const WORK: Duration = Duration::from_millis(50);

fn impatient() -> NodeConfig {
    NodeConfig::default().request_latency_max(WORK / 2)
}

/// A state machine that sleeps for as long as each command says.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Sleeper;

impl StateMachine for Sleeper {
    type Command = Duration;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, time: Duration) {
        thread::sleep(time);
    }

    quorate::snapshot_with_serde!();
}

impl Queryable for Sleeper {
    type Query = Duration;
    type Answer = ();

    fn query(&self, time: Duration) {
        thread::sleep(time);
    }
}

/// A [`Sleeper`] whose state counts as being on disk. Clones share quorate's records.
#[derive(Clone, Default)]
struct DiskSleeper(Arc<Mutex<BTreeMap<u32, Vec<u8>>>>);

impl DiskStateMachine for DiskSleeper {
    type Command = Duration;
    type Response = ();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let records = batch.apply(|_, time| {
            thread::sleep(time);
            Ok(())
        })?;
        for (key, value) in records {
            self.0.lock().unwrap().insert(key, value.clone());
        }
        Ok(())
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.0.lock().unwrap().get(&key).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn export(&self) -> Result<Export, DiskError> {
        Err("no export".into())
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        Ok(DigestView::new(|_| Ok(())))
    }
}

/// Repeats `request` until it gets a line with at least [`WORK`] in `stage`. On a loaded machine,
/// another slow request may have used up the rate limit.
async fn explain_eventually<F: Future>(stage: &str, request: impl Fn() -> F) -> Line {
    eventually(stage, async || {
        let mut lines = slow_lines(request()).await.into_iter();
        lines.find(|line| spent(line, stage) >= WORK)
    })
    .await
}

async fn assert_slow_machine_delays_apply<S: StateMachine<Command = Duration>>(node: Node<S>) {
    // Only the last command of the entry is slow.
    let commands = [Duration::ZERO, Duration::ZERO, WORK];
    let write = explain_eventually("apply", || {
        join_all(commands.map(|time| node.propose(time)))
    });
    assert!(is_in_request_span(&write.await));
    let read = explain_eventually("apply", || node.read(|_| thread::sleep(WORK)));
    assert!(is_in_request_span(&read.await));
    for name in ["proposal", "read", "apply"] {
        let is_recorded = async || histogram(&node, name).await.1 >= WORK.as_secs_f64();
        eventually(name, is_recorded).await;
    }
}

#[tokio::test]
async fn slow_state_machine_in_memory_delays_apply() {
    for on in [ApplyOn::Inline, ApplyOn::Thread] {
        let node = lone_node("sleeper", Sleeper).config(impatient().apply_on(Some(on)));
        assert_slow_machine_delays_apply(node.start().unwrap()).await;
    }
}

#[tokio::test]
async fn slow_state_machine_on_disk_delays_apply() {
    let setup = ClusterSetup::<Selected>::new("sleeper", [1]).config(impatient());
    let database = DiskSleeper::default();
    let state = OnDisk::open(setup.directory("state"), move |_| Ok(database.clone()));
    assert_slow_machine_delays_apply(setup.start_node(1, state.unwrap())).await;
}

#[tokio::test]
async fn request_that_times_out_behind_state_machine_is_logged_in_apply() {
    let config = impatient()
        .apply_on(Some(ApplyOn::Thread))
        .heartbeat(WORK / 2)
        .election_timeout_min(WORK)
        .election_timeout_max(WORK * 2)
        .request_timeout(WORK * 2);
    let node = lone_node("sleeper", Sleeper)
        .config(config)
        .start()
        .unwrap();
    eventually("lines about both timeouts", async || {
        let requests = async {
            let write = node.propose(WORK * 6);
            sleep(WORK).await;
            tokio::join!(write, node.read(|_| ()))
        };
        let lines = slow_lines(requests).await;
        let has_failed =
            |line: &&Line| field(line, "error").is_some() && spent(line, "apply") >= WORK;
        lines.iter().filter(has_failed).count() == 2
    })
    .await;
}

#[cfg(feature = "client")]
#[tokio::test]
async fn requests_through_client_port_are_logged() {
    use quorate::Client;
    use quorate::client::Remote;
    use quorate::config::{ClientConfig, ClientListenerConfig};

    let node = lone_node("sleeper", Sleeper).config(impatient());
    let port = ClientListenerConfig::default().open("127.0.0.1:0", node.start().unwrap());
    let port = port.await.unwrap();
    let members = Remote::members("sleeper", [(1_u64, port.local_addr().to_string())]);
    let client = Client::<Sleeper>::with_config(members, ClientConfig::default());
    explain_eventually("apply", || client.execute(&WORK)).await;
    explain_eventually("apply", || client.query(&WORK)).await;
}

#[tokio::test(start_paused = true)]
async fn groups_of_a_host_share_the_rate_limit() {
    let setup = ClusterSetup::<Selected>::new("shop", [1]).config(inline_config());
    let host = setup.for_hosts().host_builder(1);
    let host = host.clock(VirtualClock::begin()).start().unwrap();
    let groups = [7, 8].map(|group| host.group(group, [1], Sum(0)).start().unwrap());
    let read = |node: &Node<Sum>| node.read_at(ReadLevel::AtLeast(Index(1000)), |_| ());
    explain(join_all(groups.iter().map(read))).await;
    let line = explain(read(&groups[1])).await;
    assert_eq!(field(&line, "withheld"), Some("1"));
    assert!(line.spans[0].contains("group=8"), "{line:?}");
    assert!(histogram(&groups[0], "read").await.1 >= 5.0);
}
