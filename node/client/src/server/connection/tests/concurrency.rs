//! Tests of a connection with many requests in flight: their number, and their system calls.

use std::pin::Pin;
use std::task::{Context, Poll};

use quorate_net::Secret;
use quorate_net::noise::{Initiator, respond};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::task::JoinSet;

use super::*;
use crate::client::connection::Connection as ClientConnection;
use crate::protocol::message::Reply;
use crate::server::pipelining::TASK_BYTES;
use crate::server::service::GroupService;

const LATENCY: Duration = Duration::from_millis(60);

/// A stream that counts its successful reads and writes.
struct Counted(DuplexStream, Arc<AtomicUsize>);

impl Counted {
    fn count<T>(&self, polled: Poll<T>) -> Poll<T> {
        self.1.fetch_add(polled.is_ready().into(), Relaxed);
        polled
    }
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.0).poll_read(cx, out);
        self.count(polled)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.0).poll_write(cx, bytes);
        self.count(polled)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A handler that sends `response` after [`LATENCY`].
#[derive(Default)]
struct Delayed {
    response: Bytes,
    running: AtomicUsize,
    running_max: AtomicUsize,
}

impl Handler for Delayed {
    fn frame_bytes_max(&self) -> usize {
        OVERHEAD_BYTES
    }

    async fn handle(&self, _: Call, _: Caller<'_>) -> Handled {
        let running = self.running.fetch_add(1, Relaxed) + 1;
        self.running_max.fetch_max(running, Relaxed);
        sleep(LATENCY).await;
        self.running.fetch_sub(1, Relaxed);
        Handled {
            result: (None, Ok(Reply::Query(self.response.clone()))),
            is_read_only: true,
            reserved: None,
            no_leader_reason: None,
        }
    }
}

/// A handler with the limits of a listener.
struct Port {
    handler: Arc<Delayed>,
    limits: Arc<Limits>,
    /// Number of reads and writes on both sides of all connections.
    operations: Arc<AtomicUsize>,
}

impl Port {
    fn new(config: ClientListenerConfig, response_bytes: usize) -> Self {
        let handler = Delayed {
            response: vec![0; response_bytes].into(),
            ..Delayed::default()
        };
        Self {
            handler: Arc::new(handler),
            limits: Arc::new(Limits::new(NodeId(1), config)),
            operations: Arc::default(),
        }
    }

    fn connect(&self, is_encrypted: bool) -> Socket<ByteStream> {
        let plain = |end| Socket::Plain(ByteStream::new(Counted(end, self.operations.clone())));
        let (client, server) = duplex(64 << 10);
        let [mut client, mut server] = [client, server].map(plain);
        if is_encrypted {
            let secret = Secret::new([1; 32]).unwrap();
            let (initiator, request) = Initiator::start(&secret.proving_key(), &[]).unwrap();
            let accepted = respond(&secret, &[], &request).unwrap().unwrap();
            client = client.encrypted(initiator.finish(&accepted.response).unwrap());
            server = server.encrypted(accepted.session);
        }
        let handler = self.handler.clone();
        tokio::spawn(handler.serve(server, Permission::Read, self.limits.clone()));
        client
    }

    /// Lets each of `callers` make `calls` on one new connection.
    async fn call(&self, is_encrypted: bool, callers: usize, calls: usize) {
        let socket = self.connect(is_encrypted);
        let connection = Arc::new(ClientConnection::new(String::new(), socket, None));
        let call = |connection: Arc<ClientConnection>| async move {
            for _ in 0..calls {
                let frame = connection.ask(&request()).await.unwrap();
                frame.result.1.unwrap();
            }
        };
        let tasks: JoinSet<()> = (0..callers).map(|_| call(connection.clone())).collect();
        tasks.join_all().await;
    }

    fn running_max(&self) -> usize {
        self.handler.running_max.load(Relaxed)
    }
}

fn request() -> Call {
    Call::Extension(Bytes::from_static(&[0; 32]))
}

async fn assert_calls_share_reads_and_writes() {
    for is_encrypted in [false, true] {
        let port = Port::new(ClientListenerConfig::default(), 8);
        port.call(is_encrypted, 100, 5).await;
        let operations = port.operations.load(Relaxed);
        assert!(operations < 500, "{operations} for 500 calls");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_share_reads_and_writes() {
    assert_calls_share_reads_and_writes().await;
}

/// This scheduler runs a woken task next.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_calls_share_reads_and_writes_on_multi_thread_runtime() {
    let on_worker = tokio::spawn(assert_calls_share_reads_and_writes());
    on_worker.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lone_call_takes_one_read_and_one_write_on_each_side() {
    let port = Port::new(ClientListenerConfig::default(), 8);
    port.call(false, 1, 1).await;
    assert_eq!(port.operations.load(Relaxed), 4);
}

#[tokio::test(start_paused = true)]
async fn small_requests_run_up_to_requests_max() {
    let config = ClientListenerConfig::default;
    for config in [
        config(),
        config().requests_max(200),
        config().requests_max(3),
    ] {
        let requests_max = config.requests_max;
        let port = Port::new(config, 8);
        port.call(false, requests_max + 100, 2).await;
        assert_eq!(port.running_max(), requests_max);
    }
}

#[test]
fn task_of_request_fits_its_reservation() {
    const fn size_of_result<A, B, F>(_: fn(A, B) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = size_of_result(Connection::<GroupService>::respond);
    assert!(bytes + UNCOUNTED_BYTES_MAX <= TASK_BYTES, "{bytes}");
}

#[tokio::test(start_paused = true)]
async fn large_responses_stay_within_response_budget() {
    let port = Port::new(ClientListenerConfig::default(), 60 << 10);
    port.call(false, 1000, 1).await;
    assert!((GUARANTEED_REQUESTS..512).contains(&port.running_max()));
}

#[tokio::test(start_paused = true)]
async fn client_that_does_not_read_blocks_no_other_client() {
    let config = ClientListenerConfig::default().bytes_max(4 << 20);
    let io_timeout = config.io_timeout;
    let port = Port::new(config, 200);
    let mut deaf = port.connect(false);
    let requests = (0..5000).flat_map(|number| wire::encode_call(number, &request()));
    let requests: Vec<u8> = requests.collect();
    let sent = timeout(io_timeout / 2, deaf.write_all(&requests)).await;
    assert!(sent.is_err(), "the member has read all requests");
    let others = port.call(false, GUARANTEED_REQUESTS, 1);
    timeout(2 * LATENCY, others).await.unwrap();
}
