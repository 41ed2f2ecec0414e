//! Options of the TCP transport, the file log, the client listener and the client. With any valid
//! values, a cluster serves clients and does little when idle. Real sockets need real time, so
//! several clusters run concurrently.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorate::client::Remote;
use quorate::config::{ClientConfig, ClientListenerConfig, FileLogConfig, TcpConfig};
use quorate::engine::Engine;
use quorate::transport::Peers;
use quorate::{
    ApplyContext, Client, FileLog, Node, NodeConfig, Queryable, StateMachine, snapshot_with_serde,
};
use quorate_tests::{ClusterSetup, TcpNetwork};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::io_counter::IoCounter;
use super::values::{Choose, assert_none, ends};

/// A state machine that counts the bytes of its commands. A query returns the count and a payload
/// of the requested size.
///
/// The payloads are strings, because an unoptimised build is slow to serialise a `Vec<u8>`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ByteCounter(u64);

impl StateMachine for ByteCounter {
    type Command = String;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, load: String) -> u64 {
        self.0 += load.len() as u64;
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for ByteCounter {
    type Query = usize;
    type Answer = (u64, String);

    fn query(&self, bytes: usize) -> (u64, String) {
        (self.0, "x".repeat(bytes))
    }
}

/// The configurations of all components between a client and the disks.
#[derive(Clone, Default, Debug)]
struct Configs {
    tcp: TcpConfig,
    log: FileLogConfig,
    port: ClientListenerConfig,
    client: ClientConfig,
}

/// A millisecond in nanoseconds. An option whose range starts at this value is a duration.
const MILLISECOND: u128 = 1_000_000;
/// The largest tested segment size. It is small because the log zero-fills the next segment.
const SEGMENT_BYTES_MAX: u128 = 1 << 20;

/// Returns the values to test for an option. Durations are tested only at their maximum, because no
/// machine reliably meets a timeout of 1 ms on real sockets.
fn ends_of(option: &str, range: &RangeInclusive<u128>) -> Vec<u128> {
    let [minimum, next, maximum] = ends(option, range);
    match (option, *range.start()) {
        ("segment_bytes", _) => vec![minimum, next, SEGMENT_BYTES_MAX],
        (_, MILLISECOND) => vec![maximum],
        _ => vec![minimum, next, maximum],
    }
}

/// Returns a named configuration for each option and each tested value, with defaults for all other
/// options.
fn variants<T: Default>(set: impl Fn(T, Choose<'_>) -> T) -> Vec<(String, T)> {
    let mut all = Vec::new();
    let _ = set(T::default(), &mut |option, range| {
        all.extend(
            ends_of(option, &range)
                .into_iter()
                .map(|value| (option, value)),
        );
        None
    });
    let chosen = all.into_iter().map(|(name, value)| {
        (
            format!("{name} of {value}"),
            set(T::default(), &mut |option, _| {
                (option == name).then_some(value)
            }),
        )
    });
    chosen.collect()
}

const MEMBERS: u64 = 3;
/// The sizes in bytes of the concurrent commands. Some count as small and some as large.
const COMMANDS: [usize; 6] = [1, 70_000, 10, 100, 70_000, 1000];

const HEARTBEAT: Duration = Duration::from_millis(200);

/// Checks that a cluster serves a client and is idle afterwards. A node may instead refuse to start
/// because of the frame size.
async fn check_cluster<E: Engine>(configs: &Configs) -> Result<(), String> {
    let network = TcpNetwork::new(1..=MEMBERS);
    let mut io_counter = IoCounter::new();
    let peers: Peers = (1..=MEMBERS)
        .map(|id| (id, io_counter.relay(network.address(id))))
        .collect();
    let setup = ClusterSetup::<E>::new("options", 1..=MEMBERS)
        .config(NodeConfig::default().heartbeat(HEARTBEAT));
    let mut nodes = Vec::new();
    for id in 1..=MEMBERS {
        let log = FileLog::open_in_with_config(io_counter.directory(&id.to_string()), configs.log);
        let log = log.map_err(|error| format!("the log does not open: {error}"))?;
        let transport = network
            .listen(id)
            .with_peers(id, &peers)
            .with_config(configs.tcp.clone());
        let builder = setup
            .builder_on(id, ByteCounter::default(), log)
            .transport(io_counter.transport(transport));
        nodes.push(match builder.start() {
            Ok(node) => node,
            Err(error) if error.to_string().contains("frame") => return Ok(()),
            Err(error) => return Err(format!("the node does not start: {error}")),
        });
    }
    // With the maximum backoff, a client makes a single attempt. That attempt must not wait for the
    // bootstrap.
    for node in &nodes {
        while node.read(|_| ()).await.is_err() {
            sleep(HEARTBEAT).await;
        }
    }
    let ports = nodes
        .iter()
        .map(|node| configs.port.clone().open("127.0.0.1:0", node.clone()));
    let ports = try_join_all(ports)
        .await
        .map_err(|error| format!("no port opens: {error}"))?;
    let addresses = (1_u64..).zip(ports.iter().map(|port| io_counter.relay(port.local_addr())));
    let client = Client::with_config(
        Remote::members("options", addresses),
        configs.client.clone(),
    );
    let served = match serves(&client).await {
        Ok(()) => check_idle(&io_counter).await,
        failed => failed,
    };
    join_all(nodes.iter().map(Node::shutdown)).await;
    served
}

/// Executes concurrent commands and a query, and checks the query's result.
async fn serves(client: &Client<ByteCounter>) -> Result<(), String> {
    let loads = COMMANDS.map(|bytes| "x".repeat(bytes));
    for answered in join_all(loads.iter().map(|load| client.execute(load))).await {
        answered.map_err(|error| format!("a command fails: {error}"))?;
    }
    let expected = COMMANDS.iter().sum::<usize>() as u64;
    let answer = client
        .query(&100_000)
        .await
        .map_err(|error| format!("a query fails: {error}"))?;
    if (answer.0, answer.1.len()) != (expected, 100_000) {
        return Err(format!(
            "{} instead of {expected}, and {} bytes",
            answer.0,
            answer.1.len()
        ));
    }
    Ok(())
}

/// The limit on writes, syncs and frames per second in an idle cluster, in addition to heartbeats.
const IDLE_OPERATIONS_PER_SECOND: u64 = 20;
/// The frames per heartbeat interval: a request and a response from each member to each other
/// member, as without a leader.
const FRAMES_PER_HEARTBEAT: u64 = 2 * MEMBERS * (MEMBERS - 1);
/// The size limit of a frame without entries, including the transport's overhead.
const FRAME_BYTES_MAX: u64 = 128;
/// The number of seconds to observe, at least one of which must be idle. A loaded machine causes
/// elections in the others.
const IDLE_ATTEMPTS_MAX: usize = 30;

/// Checks that disks and sockets are nearly idle without requests, while the client stays
/// connected.
async fn check_idle(io_counter: &IoCounter) -> Result<(), String> {
    let mut counts = io_counter.take();
    let seen = [
        counts.writes,
        counts.syncs,
        counts.frames,
        counts.bytes,
        counts.connections,
    ];
    assert!(
        !seen.contains(&0),
        "a counter was never incremented: {counts:?}"
    );
    for _ in 0..IDLE_ATTEMPTS_MAX {
        let begun = Instant::now();
        sleep(Duration::from_secs(1)).await;
        counts = io_counter.take();
        let idle_time = begun.elapsed();
        let idle_max = IDLE_OPERATIONS_PER_SECOND * idle_time.as_secs();
        let frames_max = idle_max
            + ((idle_time.as_nanos() / HEARTBEAT.as_nanos()) as u64 + 1) * FRAMES_PER_HEARTBEAT;
        let disks_idle = counts.writes <= idle_max && counts.syncs <= idle_max;
        let sockets_idle =
            counts.frames <= frames_max && counts.bytes <= frames_max * FRAME_BYTES_MAX;
        if disks_idle && sockets_idle && counts.connections == 0 {
            return Ok(());
        }
    }
    Err(format!(
        "the cluster does not become idle: {counts:?} in the last of {IDLE_ATTEMPTS_MAX} seconds"
    ))
}

/// The clusters share a thread. Their heartbeats must not saturate that thread on a busy machine.
const AT_ONCE_MAX: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Each cluster varies two options: an option of the transport or the log, and an option of the
/// client or its listener.
fn clients_with_options_at_range_bounds_are_served<E: Engine>() {
    let clients = variants(
        |(port, client): (ClientListenerConfig, ClientConfig), choose| {
            (port.choose(choose), client.choose(choose))
        },
    );
    let members = variants(|(tcp, log): (TcpConfig, FileLogConfig), choose| {
        (
            tcp.choose(choose),
            log.segment_bytes(SEGMENT_BYTES_MAX as u64).choose(choose),
        )
    });
    let members: Vec<_> = members
        .into_iter()
        .filter(|(_, (tcp, _))| tcp.check().is_ok())
        .collect();
    assert!(
        clients.len() > 15 && members.len() > 25,
        "{} and {}",
        clients.len(),
        members.len()
    );
    let count = clients.len().max(members.len());
    let pairs = clients
        .into_iter()
        .cycle()
        .zip(members.into_iter().cycle())
        .take(count);
    let permits = &Semaphore::new(AT_ONCE_MAX);
    let tries = pairs.map(
        |((of_client, (port, client)), (of_member, (tcp, log)))| async move {
            let configs = Configs {
                tcp,
                log,
                port,
                client,
            };
            let _permit = permits.acquire().await;
            let ended = timeout(TIMEOUT, check_cluster::<E>(&configs)).await;
            let problem = ended
                .unwrap_or_else(|_| Err("the check times out".to_owned()))
                .err()?;
            Some(format!(
                "{of_client}, {of_member}: {problem}; with {configs:?}"
            ))
        },
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let problems: Vec<_> = runtime
        .block_on(join_all(tries))
        .into_iter()
        .flatten()
        .collect();
    assert_none(&problems);
}

quorate_tests::on_every_engine! { quorate_tests::each: clients_with_options_at_range_bounds_are_served }
