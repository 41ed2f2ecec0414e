//! A member with little memory, whose clients send or request more than that memory.

use std::convert::Infallible;
use std::iter::{once, repeat_n};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::join_all;
use futures::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate_etcd::wire::request_op::Request as Operation;
use quorate_etcd::wire::watch_request::RequestUnion;
use quorate_etcd::wire::{
    PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use quorate_tests::process::with_data_limit;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;

use super::processes::{EtcdCluster, PROGRAM};

const MIB: usize = 1 << 20;
const SUCCESS: &str = "";
const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";

/// Starts a cluster of one member with `memory_bytes`.
async fn start(memory_bytes: usize) -> EtcdCluster {
    start_with(memory_bytes, "").await
}

async fn start_with(memory_bytes: usize, further_flags: &str) -> EtcdCluster {
    let mut cluster = EtcdCluster::new("raft");
    let flags = "--data-dir {data} --listen-client-urls=http://{host}:{client} --listen-peer-urls=http://{host}:{peer} --bcrypt-cost=4";
    let command = cluster.command_for(1, PROGRAM, &format!("{flags} {further_flags}"));
    cluster.launch(1, &mut with_data_limit(&command, memory_bytes));
    cluster.put(1, "small".to_owned()).await;
    cluster
}

/// A connection that sends gRPC calls with arbitrary bodies.
#[derive(Clone)]
struct Client(SendRequest<Body>);

impl Client {
    async fn connect(cluster: &EtcdCluster) -> Self {
        Self::with_window(cluster, 1 << 20).await
    }

    /// Connects a client that accepts `window_bytes` of each response before it reads.
    async fn with_window(cluster: &EtcdCluster, window_bytes: u32) -> Self {
        let stream = TcpStream::connect(cluster.address(1, "client")).await;
        let stream = stream.unwrap_or_else(|error| panic!("{error}: {}", cluster.log(1)));
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(window_bytes)
            .max_send_buf_size(16 << 10)
            .handshake(TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Returns `calls` handles to 30 connections.
    async fn many(cluster: &EtcdCluster, calls: usize, window_bytes: u32) -> Vec<Self> {
        let clients = join_all((0..30).map(|_| Self::with_window(cluster, window_bytes))).await;
        clients.into_iter().cycle().take(calls).collect()
    }

    async fn open(
        mut self,
        method: &str,
        chunks: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Response<Incoming> {
        let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
        let request = Request::post(format!("http://member/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .body(Body::new(StreamBody::new(frames)));
        self.0.send_request(request.unwrap()).await.unwrap()
    }

    /// Makes a unary call, and returns the message of its error, or [`SUCCESS`].
    async fn call(self, method: &str, message: Bytes) -> String {
        error_of(&self.open(method, stream::iter([message])).await)
    }
}

fn error_of(response: &Response<Incoming>) -> String {
    let status = Status::from_header_map(response.headers());
    status.map_or(SUCCESS.to_owned(), |status| status.message().to_owned())
}

/// Encodes a message with gRPC's prefix.
fn framed(message: &impl Message) -> Bytes {
    let length = u32::try_from(message.encoded_len()).unwrap();
    [&[0][..], &length.to_be_bytes(), &message.encode_to_vec()]
        .concat()
        .into()
}

fn large_put() -> Bytes {
    framed(&PutRequest {
        key: "large".into(),
        value: vec![7; MIB].into(),
        ..PutRequest::default()
    })
}

fn create_watcher(key: String) -> Bytes {
    let create = WatchCreateRequest {
        key: key.into(),
        ..WatchCreateRequest::default()
    };
    framed(&WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    })
}

/// Sends `count` puts of 1 MiB at once, and returns their errors.
async fn burst(cluster: &EtcdCluster, count: usize) -> Vec<String> {
    let put = large_put();
    let clients = Client::many(cluster, count, 1 << 20).await;
    join_all(clients.into_iter().map(|it| it.call("KV/Put", put.clone()))).await
}

async fn wait_for_large_put(cluster: &EtcdCluster) {
    let client = Client::connect(cluster).await;
    eventually("a large put", async || {
        client.clone().call("KV/Put", large_put()).await == SUCCESS
    })
    .await;
}

#[tokio::test]
async fn burst_of_large_puts_within_memory_succeeds() {
    // The request timeout follows the election timeout. A busy machine would otherwise refuse the
    // last puts because of their wait.
    let cluster = start_with(256 * MIB, "--election-timeout=50000").await;
    assert_eq!(burst(&cluster, 35).await, [SUCCESS; 35]);
}

#[tokio::test]
async fn burst_of_large_puts_beyond_memory_is_partly_refused() {
    let cluster = start(256 * MIB).await;
    let mut errors = burst(&cluster, 300).await;
    errors.retain(|error| !error.ends_with("database space exceeded"));
    errors.sort();
    errors.dedup();
    assert_eq!(errors, [SUCCESS, TOO_MANY_REQUESTS]);
    assert!(cluster.value(1, "large".to_owned()).await.is_some());
}

#[tokio::test]
async fn burst_of_large_puts_without_login_is_refused() {
    let mut cluster = start(256 * MIB).await;
    cluster.enable_auth([1, 1, 1]).await;
    for error in burst(&cluster, 300).await {
        assert!([TOO_MANY_REQUESTS, "etcdserver: user name is empty"].contains(&&*error));
    }
    cluster.log_in().await;
    assert!(cluster.value(1, "small".to_owned()).await.is_some());
}

#[tokio::test]
async fn stalled_senders_lock_out_neither_small_nor_large_puts() {
    let cluster = start(256 * MIB).await;
    let prefix = large_put().slice(..5);
    let mut stalled: stream::FuturesUnordered<_> = (Client::many(&cluster, 300, 1 << 20).await)
        .into_iter()
        .map(|it| {
            it.open(
                "KV/Put",
                stream::iter([prefix.clone()]).chain(stream::pending()),
            )
        })
        .collect();
    assert_eq!(error_of(&stalled.next().await.unwrap()), TOO_MANY_REQUESTS);
    cluster.put(1, "small".to_owned()).await;
    wait_for_large_put(&cluster).await;
}

#[tokio::test]
async fn gateway_requests_beyond_memory_get_status_429() {
    let cluster = start(256 * MIB).await;
    let head = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
        3 * MIB
    );
    let incomplete = [head.as_bytes(), &vec![b' '; 3 * MIB - 1]].concat();
    let mut clients = Vec::new();
    for _ in 0..100 {
        let mut client = TcpStream::connect(cluster.address(1, "client"))
            .await
            .unwrap();
        // The member closes the connection of a refused client that is slow.
        let _ = client.write_all(&incomplete).await;
        clients.push(client);
    }
    let statuses = clients.iter_mut().map(|client| async move {
        let mut status = [0; 12];
        client.read_exact(&mut status).await.map(|_| status)
    });
    let first = futures::future::select_ok(statuses.map(Box::pin)).await;
    assert_eq!(&first.unwrap().0, b"HTTP/1.1 429");
    wait_for_large_put(&cluster).await;
}

#[tokio::test]
async fn watchers_beyond_memory_are_refused() {
    let cluster = start(256 * MIB).await;
    let batch = |batch: usize| {
        let keys = (0..1000).map(|key| create_watcher(format!("{batch}/{key}")));
        Bytes::from(keys.collect::<Vec<_>>().concat())
    };
    let client = Client::connect(&cluster).await;
    let requests = stream::iter((0..400).map(batch));
    let mut responses = client.open("Watch/Watch", requests).await.into_body();
    let mut unread = Vec::new();
    let mut created = 0;
    let refusal = loop {
        let length = unread
            .first_chunk()
            .map(|&[_, length @ ..]: &[u8; 5]| u32::from_be_bytes(length));
        let Some(message) = length.and_then(|length| unread.get(5..5 + length as usize)) else {
            let frame = responses.frame().await.unwrap().unwrap();
            unread.extend_from_slice(frame.data_ref().unwrap());
            continue;
        };
        let response = WatchResponse::decode(message).unwrap();
        if response.canceled {
            break response.cancel_reason;
        }
        unread.drain(..5 + message.len());
        created += 1;
    };
    assert!(refusal.ends_with(TOO_MANY_REQUESTS), "{refusal}");
    assert!(created > 15_000, "{created} watchers");
    wait_for_large_put(&cluster).await;
}

#[tokio::test]
async fn watch_streams_that_only_send_stay_within_memory() {
    let cluster = start(256 * MIB).await;
    let first = create_watcher("key".to_owned());
    let large = create_watcher("k".repeat(15_000));
    let send = async |client: Client| {
        let (sending, sent) = oneshot::channel::<()>();
        let chunks = once(first.clone()).chain(repeat_n(large.clone(), 60));
        let chunks = stream::iter(chunks).inspect(move |_| assert!(!sending.is_canceled()));
        let response = client.open("Watch/Watch", chunks).await;
        // The client drops the stream once it has sent the last chunk.
        sent.await.unwrap_err();
        response
    };
    let clients = Client::many(&cluster, 450, 0).await;
    let _unread = join_all(clients.into_iter().map(send)).await;
    wait_for_large_put(&cluster).await;
}

#[tokio::test]
async fn unread_responses_beyond_memory_delay_no_other_client() {
    let cluster = start(256 * MIB).await;
    wait_for_large_put(&cluster).await;
    let get = framed(&RangeRequest {
        key: "large".into(),
        ..RangeRequest::default()
    });
    let ask = |client: Client| client.open("KV/Range", stream::iter([get.clone()]));
    let clients = Client::many(&cluster, 300, 16 << 10).await;
    let unread = join_all(clients.into_iter().map(ask)).await;
    assert!(cluster.value(1, "large".to_owned()).await.is_some());
    let read = async |response: Response<Incoming>| {
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        RangeResponse::decode(bytes.slice(5..)).unwrap().kvs[0]
            .value
            .len()
    };
    // Every 30th call is on the first connection.
    let lengths = join_all(unread.into_iter().step_by(30).map(read)).await;
    assert_eq!(lengths, [MIB; 10]);
}

#[tokio::test]
async fn long_transaction_is_refused_before_it_is_decoded() {
    let cluster = start(128 * MIB).await;
    let client = Client::connect(&cluster).await;
    let repeated = |request: Option<Operation>, count| TxnRequest {
        success: vec![RequestOp { request }; count],
        ..TxnRequest::default()
    };
    let nested = |inner, count| repeated(Some(Operation::RequestTxn(inner)), count);
    for transaction in [
        repeated(None, 1_000_000),
        nested(repeated(None, 1_000_000), 1),
        // No single list is too long.
        nested(nested(repeated(None, 100), 100), 100),
    ] {
        assert_eq!(
            client.clone().call("KV/Txn", framed(&transaction)).await,
            "etcdserver: too many operations in txn request"
        );
    }
}
