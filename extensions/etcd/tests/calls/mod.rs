//! Golden tests: replays a table of etcd requests against this server, and compares the responses
//! with etcd's.
//!
//! The responses were recorded from etcd. If the variable `ETCD` has the URL of a fresh etcd, the
//! test runs against that server instead:
//!
//! ```text
//! ETCD=http://127.0.0.1:2379 cargo test -p quorate-etcd --test etcd every_call             verifies the table
//! ETCD=http://127.0.0.1:2379 RECORD=1 cargo test -p quorate-etcd --test etcd every_call    records the responses
//! ```
//!
//! Each file of the table has one request per line, followed by the indented response. Messages are
//! in protobuf's text format. `KV/Put key: "a"` is a unary call, `w < create_request {...}` sends
//! on the stream `w`, and `w >` waits for its next response. `ann | KV/Put ...` is a call with the
//! token that `Auth/Authenticate` last returned for `ann`.

mod compression;
mod connections;
mod dynamic_client;
mod gateway;
mod leader_loss;
mod ports;
mod requests;

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::local::{LocalNetwork, MemoryLog};
use quorate::{Node, NodeConfig, Raft};
use quorate_etcd::{PortServices, Server, ServerConfig, State, Tls};
use tokio::net::TcpListener;
use tokio::time::timeout;

use dynamic_client::{DynamicClient, Stream};

/// The files of the table, in order. The store's state carries over between them.
const FILES: [&str; 7] = [
    "keys.txt",
    "transactions.txt",
    "watches.txt",
    "leases.txt",
    "locks.txt",
    "compaction.txt",
    "accounts.txt",
];

/// Starts member 1 of a cluster of `members` in this process, and returns its client address. The
/// other members do not run.
async fn first_member(
    members: u64,
    node: NodeConfig,
    server: &ServerConfig,
    services: PortServices,
    tls: Option<Tls>,
) -> (Node<State>, SocketAddr) {
    let state = State::default();
    let watches = state.watches();
    let node = Node::builder("calls", 1, 1..=members, state)
        .engine::<Raft>()
        .config(node);
    let node = node
        .storage(MemoryLog::new())
        .transport(LocalNetwork::new().transport(1))
        .start()
        .unwrap();
    if members == 1 {
        node.wait_for_leader().await.unwrap();
    }
    let server = Server::with_config(node.clone(), watches, server).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { server.accept_for(listener, services, tls).await });
    (node, address)
}

/// Starts member 1 of a cluster of `members`, without TLS and with the lowest bcrypt cost. Returns
/// the node and its client URL.
async fn start_plain(members: u64, node: NodeConfig) -> (Node<State>, String) {
    let server = ServerConfig::default().bcrypt_cost(4);
    let (node, address) =
        first_member(members, node, &server, PortServices::Everything, None).await;
    (node, format!("http://{address}"))
}

fn table_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/calls")
        .join(name)
}

/// Replays the requests of a file, and returns its text with the server's actual responses.
async fn replay(client: &DynamicClient, table: &str) -> String {
    let (mut text, mut streams) = (String::new(), HashMap::<&str, Stream>::new());
    for line in table.lines().filter(|line| !line.starts_with("  ")) {
        text.push_str(line);
        text.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (user, line) = line
            .split_once(" | ")
            .map_or((None, line), |(user, line)| (Some(user), line));
        let response = if let Some((name, request)) = line.split_once(" < ") {
            match streams.get(name) {
                Some(stream) => stream.send(request),
                None => drop(streams.insert(name, client.open(user, request).await)),
            }
            continue;
        } else if let Some(name) = line.strip_suffix(" >") {
            let received = timeout(
                Duration::from_secs(20),
                streams.get_mut(name).unwrap().receive(),
            );
            received.await.unwrap_or_else(|_| "nothing".to_owned())
        } else {
            let (method, request) = line.split_once(' ').unwrap_or((line, ""));
            client.call(user, method, request).await
        };
        text.push_str("  ");
        text.push_str(&response);
        text.push('\n');
    }
    text
}

#[tokio::test]
async fn every_call_matches_recorded_etcd_response() {
    let etcd_url = std::env::var("ETCD").ok();
    let server = match &etcd_url {
        Some(url) => url.clone(),
        None => start_plain(1, NodeConfig::default()).await.1,
    };
    let client = DynamicClient::connect(server).await;
    let mut wrong = Vec::new();
    for name in FILES {
        let wanted = fs::read_to_string(table_file(name)).unwrap();
        let actual = replay(&client, &wanted).await;
        if etcd_url.is_some() && std::env::var_os("RECORD").is_some() {
            fs::write(table_file(name), actual).unwrap();
            continue;
        }
        let lines = actual.lines().zip(wanted.lines()).enumerate();
        let different = lines.filter(|(_, (response, wanted))| response != wanted);
        wrong.extend(different.map(|(line, (response, wanted))| {
            format!(
                "{name}:{}\n  wanted {wanted}\n  got    {response}\n",
                line + 1
            )
        }));
        assert_eq!(
            actual.lines().count(),
            wanted.lines().count(),
            "{name}: a response is missing"
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}
