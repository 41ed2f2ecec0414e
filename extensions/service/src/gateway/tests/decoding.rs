//! The limits of depth and decoded size, on each way into a node.

use axum::Router;
use futures::FutureExt;
use quorate::client::{ClientAccess, ClientCredentials};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::internal::NodeInternals;
use quorate::local::cluster_with_config;
use quorate::runtime::IdempotencyKey;
use quorate::{
    ApplyContext, Client, ClientListener, Error, Node, Queryable, Raft, ReadLevel, StateMachine,
    snapshot_with_serde,
};
use quorate_consensus_api::{Index, SessionId, SessionOp};
use quorate_tests::wait::Wait;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Reply, exchange, patient, request};
use crate::gateway::Gateway;

/// Counts its commands.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Tally(u64);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Value {
    Leaf,
    Not(Box<Value>),
    Rows(Vec<Row>),
}

/// A row of 4 KiB, whose encoding takes 1 to 3 bytes.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Row {
    cells: Option<[[u128; 16]; 16]>,
}

/// A number of rows that fits into the limit once, but not twice.
const MANY: usize = 10_000;

impl StateMachine for Tally {
    type Command = Value;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, _: Value) -> u64 {
        self.0 += 1;
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Tally {
    type Query = Value;
    type Answer = u64;

    fn query(&self, _: Value) -> u64 {
        self.0
    }
}

fn nested(levels: usize) -> Value {
    (1..levels).fold(Value::Leaf, |inner, _| Value::Not(Box::new(inner)))
}

fn rows(count: usize) -> Value {
    Value::Rows(vec![Row::default(); count])
}

fn json_rows(count: usize) -> String {
    format!(r#"{{"Rows":[{}]}}"#, vec!["{}"; count].join(","))
}

fn cluster<const N: usize>() -> [Node<Tally>; N] {
    cluster_with_config::<Raft, _, N>(Tally::default, &patient()).unwrap()
}

async fn open_gateway(node: &Node<Tally>) -> Gateway {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let limits = ClientListenerConfig::default().io_timeout(Wait::DEFAULT.timeout);
    let access = ClientAccess::default();
    Gateway::serve(
        listener,
        node.clone(),
        access,
        limits,
        Router::new(),
        vec![],
    )
    .unwrap()
}

async fn post(gateway: &Gateway, path: &str, body: String) -> Reply {
    let socket = TcpStream::connect(gateway.local_addr()).await.unwrap();
    exchange(socket, &request(&format!("POST /v1/{path}"), "", body)).await
}

async fn connect(node: &Node<Tally>) -> (ClientListener, Client<Tally>) {
    let listener = ClientListenerConfig::default().open("127.0.0.1:0", node.clone());
    let listener = listener.await.unwrap();
    let client = Client::connect(
        node.cluster().as_str(),
        [listener.local_addr().to_string()],
        ClientCredentials::default(),
        ClientConfig::default().request_timeout(Wait::DEFAULT.timeout),
    );
    (listener, client)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Error>, cause: &str) {
    match result.map(drop) {
        Err(Error::Refused { reason }) => {
            assert!(reason.contains("exceeds a limit"), "{reason}");
            assert!(reason.contains(cause), "{reason}");
        }
        other => panic!("{other:?}"),
    }
}

fn excessive() -> [(Value, &'static str); 2] {
    [
        (nested(257), "256 levels deep; send a flatter value"),
        (rows(2 * MANY), "67108864 bytes of memory"),
    ]
}

#[tokio::test]
async fn gateway_refuses_large_decoded_size_with_413() {
    let [node] = cluster();
    let gateway = open_gateway(&node).await;
    for path in ["commands", "queries"] {
        let reply = post(&gateway, path, json_rows(2 * MANY)).await;
        assert_eq!(reply.status, 413, "{reply:?}");
        assert_eq!(reply.refusal(), (413, "too_large"));
        assert!(reply.cause().contains("67108864 bytes of memory"));
        assert_eq!(post(&gateway, path, json_rows(MANY)).await.status, 200);
    }
    assert_eq!(node.read(|tally| tally.0).await, Ok(1));
}

#[tokio::test]
async fn client_port_refuses_requests_beyond_limits() {
    let [node] = cluster();
    let (_listener, client) = connect(&node).await;
    for (value, cause) in excessive() {
        assert_refused(client.execute(&value).await, cause);
        assert_refused(client.query(&value).await, cause);
    }
    assert_eq!(client.execute(&nested(256)).await, Ok(1));
    assert_eq!(client.query(&rows(MANY)).await, Ok(1));
}

#[tokio::test]
async fn command_with_million_levels_is_refused_without_crash() {
    let [node] = cluster();
    let op = SessionOp::Command {
        session: SessionId::default(),
        sequence: 1,
        acknowledged: 0,
    };
    let command = [vec![1; 1_000_000], vec![0]].concat();
    assert_refused(node.propose_in_session(op, command.into()).await, "deep");
}

#[tokio::test]
async fn node_refuses_own_proposals_beyond_limits() {
    let [node] = cluster();
    for (value, cause) in excessive() {
        assert_refused(node.propose(value.clone()).await, cause);
        assert_refused(node.try_propose(value.clone()).await, cause);
        assert_refused(node.propose_batch([value.clone()]).await, cause);
        let key = IdempotencyKey::new("key").unwrap();
        let error = node.propose_with_key(key, value).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let batch = node.propose_batch([rows(MANY), rows(MANY)]).await;
    assert_refused(batch, "bytes of memory");
    assert_eq!(node.propose(nested(256)).await, Ok(1));
}

#[tokio::test]
async fn logged_commands_beyond_limits_still_apply() {
    let nodes = cluster::<3>();
    for (value, _) in excessive() {
        // An internal proposal has no limits, like any proposal of an earlier release.
        nodes[0].propose_internal(value).await.unwrap();
    }
    for node in &nodes {
        assert_eq!(node.read(|tally| tally.0).await, Ok(2));
    }
}

#[tokio::test]
async fn waiting_queries_share_limit_of_decoded_size() {
    let [node] = cluster();
    let gateway = open_gateway(&node).await;
    let (_listener, client) = connect(&node).await;
    let (index, _) = node.propose_indexed(Value::Leaf).await.unwrap();
    let later = Index(index.0 + 100);
    let query = rows(MANY);
    let mut waiting = std::pin::pin!(client.query_at(ReadLevel::AtLeast(later), &query));
    let is_busy = async {
        loop {
            assert!(waiting.as_mut().now_or_never().is_none());
            let reply = post(&gateway, "queries", json_rows(MANY)).await;
            if reply.status != 200 {
                return reply;
            }
        }
    };
    let reply = tokio::time::timeout(Wait::DEFAULT.timeout, is_busy).await;
    assert_eq!(reply.unwrap().refusal(), (503, "busy"));
    let small = post(&gateway, "queries", r#""Leaf""#.to_owned()).await;
    assert_eq!(small.status, 200);
    while node.propose_indexed(Value::Leaf).await.unwrap().0 < later {}
    waiting.await.unwrap();
    assert_eq!(post(&gateway, "queries", json_rows(MANY)).await.status, 200);
}
