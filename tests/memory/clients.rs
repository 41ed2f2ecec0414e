//! Memory use of a client listener whose clients flood it, read no responses, or disappear.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate::client::Remote;
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::machine::Raw;
use quorate::runtime::SessionAnswer;
use quorate::storage::SessionOp;
use quorate::{
    ApplyContext, Client, ClientListener, FileLog, Node, Queryable, StateMachine,
    snapshot_with_serde,
};
use quorate_tests::ClusterSetup;
use quorate_tests::selected::Selected;
use quorate_tests::wait::eventually;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::{
    BUDGETS_BYTES, CONSTANT_BYTES, MIB, SERIAL, Weight, allocated_bytes, assert_within, config,
    peak_allocated, write,
};

const KIB: usize = 1 << 10;
const CLIENTS: usize = 16;
/// The size of each of the listener's two budgets, for requests and for responses.
const LISTENER_BUDGET_BYTES: usize = 4 * MIB;
const REQUEST_BYTES: usize = 256 * KIB;
const RESPONSE_BYTES: usize = MIB;
/// The allowance per connection outside the budgets: the start of its next request, and the tasks
/// of its requests in flight.
const CONNECTION_BYTES: usize = 128 * KIB;
const LIMIT_BYTES: usize =
    BUDGETS_BYTES + CONSTANT_BYTES + 2 * LISTENER_BUDGET_BYTES + CLIENTS * CONNECTION_BYTES;
/// A number of queries whose responses together far exceed the memory limit.
const QUERIES: usize = 128;
const NEVER: Duration = Duration::from_secs(3600);
const HANDSHAKE: &[u8] = b"qrclnt01\x07weights";

/// The number of executed queries. Only a single test runs at a time.
static ANSWERED: AtomicUsize = AtomicUsize::new(0);
/// The peak heap use, sampled at each query. A node executes many queries in a row, and no other
/// task can sample meanwhile.
static PEAK_ALLOCATED: AtomicUsize = AtomicUsize::new(0);

impl Queryable for Weight {
    type Query = Raw;
    type Answer = Raw;

    fn query(&self, _: Raw) -> Raw {
        ANSWERED.fetch_add(1, Relaxed);
        PEAK_ALLOCATED.fetch_max(allocated_bytes(), Relaxed);
        Raw(vec![0; RESPONSE_BYTES].into())
    }
}

/// A state machine whose responses are larger than a session caches.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Verbose;

impl StateMachine for Verbose {
    type Command = Raw;
    type Response = Raw;

    fn apply(&mut self, _: ApplyContext, command: Raw) -> Raw {
        self.query(command)
    }

    // On the node's task, no other task runs between two commands.
    snapshot_with_serde!(nonblocking);
}

impl Queryable for Verbose {
    type Query = Raw;
    type Answer = Raw;

    fn query(&self, query: Raw) -> Raw {
        drop(Weight::default().query(query));
        Raw(vec![0; RESPONSE_BYTES + 1].into())
    }
}

/// Node 1 of a cluster, with a client listener. The other members do not run.
struct Member<S: Queryable = Weight> {
    node: Node<S>,
    port: ClientListener,
    _setup: ClusterSetup<Selected, FileLog>,
}

impl<S: Queryable + Default> Member<S> {
    /// Starts the node. The listener disconnects an idle or stalled client after `client_timeout`.
    async fn start<E: Engine>(members: u64, client_timeout: Duration) -> Self {
        let setup = ClusterSetup::new("weights", 1..=members)
            .config(config().request_timeout(NEVER))
            .on_files();
        let node = setup
            .builder(1, S::default())
            .engine::<E>()
            .start()
            .unwrap();
        let port = ClientListenerConfig::default()
            .bytes_max(LISTENER_BUDGET_BYTES)
            .answers_bytes_max(LISTENER_BUDGET_BYTES);
        let port = port
            .idle_timeout(client_timeout)
            .io_timeout(client_timeout)
            .open("127.0.0.1:0", node.clone());
        ANSWERED.store(0, Relaxed);
        Self {
            port: port.await.unwrap(),
            node,
            _setup: setup,
        }
    }
}

impl Member {
    /// Sends a large query with a large response, which fails if an earlier request has leaked its
    /// share of a budget.
    async fn serves_a_new_client(&self) {
        let members = Remote::members("weights", [(1_u64, self.port.local_addr().to_string())]);
        let config = ClientConfig::default().request_timeout(Duration::from_secs(120));
        let client = Client::<Weight>::with_config(members, config);
        let Raw(answer) = client.query(&Raw(vec![0; MIB - 64].into())).await.unwrap();
        assert_eq!(answer.len(), RESPONSE_BYTES);
    }
}

/// Encodes a request as in `transport-tcp/FORMAT.md`. The tests resend the same buffer, so that
/// their own memory does not count.
fn frame(kind: u8, head: &[u8], bytes: usize) -> Vec<u8> {
    let contents = [&[0; 8], &[kind][..], head, &vec![7; bytes]].concat();
    let bit = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    let table: Vec<u32> = (0..256).map(|byte| (0..8).fold(byte, bit)).collect();
    let crc32c = !contents.iter().fold(!0, |crc: u32, byte| {
        (crc >> 8) ^ table[usize::from(crc as u8 ^ byte)]
    });
    [
        &(contents.len() as u32).to_le_bytes()[..],
        &crc32c.to_le_bytes(),
        &contents,
    ]
    .concat()
}

/// Encodes a linearizable query.
fn query(bytes: usize) -> Vec<u8> {
    frame(2, &[1, 0, 0, 0, 0, 0, 0, 0, 0], bytes)
}

/// Opens a session, and encodes its first command. Each repetition of the command goes through the
/// log.
async fn command<S: StateMachine>(node: &Node<S>, bytes: usize) -> Vec<u8> {
    let opened = node
        .propose_in_session(
            SessionOp::Open {
                idle_max_ms: u64::MAX,
            },
            Bytes::new(),
        )
        .await;
    let Ok((_, SessionAnswer::Opened(session))) = opened else {
        panic!("{opened:?}")
    };
    let mut head = Vec::new();
    SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 0,
    }
    .encode(&mut head);
    frame(1, &head, bytes)
}

/// Sends `requests` repeatedly from many clients that read nothing, until `enough` completes.
/// Returns the peak heap use in bytes.
async fn flood(
    address: SocketAddr,
    requests: &[u8],
    sent: &AtomicUsize,
    enough: impl Future,
) -> usize {
    let send = async || {
        // On a loaded machine a client may pause within a request, and the listener then
        // disconnects the client.
        loop {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let _ = stream.write_all(HANDSHAKE).await;
            while stream.write_all(requests).await.is_ok() {
                sent.fetch_add(requests.len(), Relaxed);
            }
        }
    };
    PEAK_ALLOCATED.store(0, Relaxed);
    let peak = peak_allocated(async {
        tokio::select! {
            _ = join_all((0..CLIENTS).map(|_| send())) => {}
            _ = enough => {}
        }
    });
    peak.await.max(PEAK_ALLOCATED.load(Relaxed))
}

/// The allowance for queues and tables of the node and the runtime, which keep their grown
/// capacity.
const KEPT_BYTES: usize = 256 * KIB;

async fn assert_memory_is_released(before: usize) {
    let allocated = || allocated_bytes().saturating_sub(before);
    let is_released = async || {
        if allocated() < KEPT_BYTES {
            Ok(())
        } else {
            Err(allocated())
        }
    };
    eventually("the allocated bytes are given back", is_released).await;
    println!("afterwards: {} KiB", allocated() >> 10);
}

async fn requests_without_majority_stay_within_budget<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let member = <Member>::start::<E>(3, NEVER).await;
    let requests = query(REQUEST_BYTES);
    let sent = AtomicUsize::new(0);
    let before = allocated_bytes();
    let nothing_more_is_taken = async {
        let mut last = 0;
        while last < LISTENER_BUDGET_BYTES / 4 || sent.load(Relaxed) > last {
            last = sent.load(Relaxed);
            sleep(Duration::from_millis(500)).await;
        }
    };
    let peak = flood(
        member.port.local_addr(),
        &requests,
        &sent,
        nothing_more_is_taken,
    )
    .await;
    assert_within(
        "requests without a majority",
        peak.saturating_sub(before),
        LIMIT_BYTES,
    );
    member.node.shutdown().await;
}

async fn unread_responses_stay_within_budget<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let member = <Member>::start::<E>(1, NEVER).await;
    write(&member.node, 1).await;
    let large = [
        command(&member.node, REQUEST_BYTES).await,
        query(REQUEST_BYTES),
    ]
    .concat();
    // Many small queries are in flight at once, and are executed together.
    let small = query(1).repeat(QUERIES / 4);
    let before = allocated_bytes();
    for (what, requests) in [("large requests", &large), ("small requests", &small)] {
        ANSWERED.store(0, Relaxed);
        let enough = eventually(what, async || ANSWERED.load(Relaxed) >= QUERIES);
        let peak = flood(
            member.port.local_addr(),
            requests,
            &AtomicUsize::new(0),
            enough,
        )
        .await;
        assert_within(
            &format!("{what}, and unread answers"),
            peak.saturating_sub(before),
            LIMIT_BYTES,
        );
    }
    assert_eq!(
        member.node.read(|weight| weight.0 > REQUEST_BYTES).await,
        Ok(true)
    );
    member.serves_a_new_client().await;
    member.node.shutdown().await;
}

async fn large_responses_of_one_entry_stay_within_budget<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let member = Member::<Verbose>::start::<E>(1, NEVER).await;
    let commands = join_all((0..QUERIES).map(|_| command(&member.node, 1)))
        .await
        .concat();
    let before = allocated_bytes();
    let enough = eventually("the commands run", async || {
        ANSWERED.load(Relaxed) >= QUERIES
    });
    let peak = flood(
        member.port.local_addr(),
        &commands,
        &AtomicUsize::new(0),
        enough,
    )
    .await;
    assert_within(
        "large answers to commands",
        peak.saturating_sub(before),
        LIMIT_BYTES,
    );
    member.node.shutdown().await;
}

/// Opens connections that stall before the handshake, after the handshake, within a request, or
/// with unread responses.
async fn halted_clients(address: SocketAddr) -> Vec<TcpStream> {
    let partial_request = [HANDSHAKE, &query(REQUEST_BYTES)[..32 * KIB]].concat();
    let unread = [HANDSHAKE, &query(1).repeat(QUERIES / CLIENTS)].concat();
    let mut clients = Vec::new();
    while ANSWERED.load(Relaxed) < QUERIES {
        for prefix in [&[], HANDSHAKE, &partial_request, &unread] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            // On a loaded machine the listener may have closed the connection already.
            let _ = stream.write_all(prefix).await;
            clients.push(stream);
        }
        sleep(Duration::from_millis(20)).await;
    }
    clients
}

async fn vanished_clients_release_their_memory<E: Engine>() {
    let _serial = SERIAL.lock().await;
    // A process that exits closes its connections. After a power loss only a timeout closes them.
    for (closes, client_timeout) in [(true, NEVER), (false, Duration::from_secs(1))] {
        let member = <Member>::start::<E>(1, client_timeout).await;
        write(&member.node, 1).await;
        let before = allocated_bytes();
        let mut clients = halted_clients(member.port.local_addr()).await;
        if closes {
            clients.clear();
        }
        assert_memory_is_released(before).await;
        member.serves_a_new_client().await;
        member.node.shutdown().await;
    }
}

quorate_tests::on_every_engine! { quorate_tests::each: async
    requests_without_majority_stay_within_budget,
    unread_responses_stay_within_budget,
    large_responses_of_one_entry_stay_within_budget,
    vanished_clients_release_their_memory,
}
