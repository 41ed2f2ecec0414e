//! Golden tests: replays a table of etcd requests against this server, and compares the responses with etcd's.
//!
//! The responses were recorded from etcd. If the variable `ETCD` has the URL of a fresh etcd, the test runs against that server instead:
//!
//! ```text
//! ETCD=http://127.0.0.1:2379 cargo test -p quorate-etcd --test calls every_call             verifies the table
//! ETCD=http://127.0.0.1:2379 RECORD=1 cargo test -p quorate-etcd --test calls every_call    records the responses
//! ```
//!
//! Each file of the table has 1 request per line, followed by the indented response. Messages are in protobuf's text format.
//! `KV/Put key: "a"` is a unary call, `w < create_request {...}` sends on the stream `w`, and `w >` waits for its next response.
//! `ann | KV/Put ...` is a call with the token that `Auth/Authenticate` last returned for `ann`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod interface;
mod ports;
mod requests;

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::{LocalNetwork, MemoryLog, Node, NodeConfig, Raft};
use quorate_etcd::{Offer, Server, ServerConfig, State, Tls};
use tokio::net::TcpListener;
use tokio::time::timeout;

use interface::{Interface, Stream};

/// The files of the table, in order. The store's state carries over between them.
const PAGES: [&str; 7] = [
    "keys.txt",
    "transactions.txt",
    "watches.txt",
    "leases.txt",
    "locks.txt",
    "compaction.txt",
    "accounts.txt",
];

/// Starts member 1 of a cluster of `members` in this process, and returns its client address. The other members do not run.
async fn first_member(
    members: u64,
    node: NodeConfig,
    server: &ServerConfig,
    (offer, tls): (Offer, Option<Tls>),
) -> (Node<State>, SocketAddr) {
    let state = State::default();
    let watches = state.watches();
    let node = Node::builder("calls", 1, 1..=members, state).engine::<Raft>().config(node);
    let node = node.storage(MemoryLog::new()).transport(LocalNetwork::new().transport(1)).start().unwrap();
    if members == 1 {
        node.wait_for_leader().await.unwrap();
    }
    let server = Server::with_config(node.clone(), watches, server).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { server.accept_for(listener, offer, tls).await });
    (node, address)
}

/// Starts member 1 of a cluster of `members`, without TLS and with the lowest bcrypt cost. Returns the node and its client URL.
async fn ours(members: u64, node: NodeConfig) -> (Node<State>, String) {
    let server = ServerConfig::default().bcrypt_cost(4);
    let (node, address) = first_member(members, node, &server, (Offer::Everything, None)).await;
    (node, format!("http://{address}"))
}

fn page(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/calls").join(name)
}

/// Replays the requests of a file, and returns its text with the server's actual responses.
async fn answered(interface: &Interface, page: &str) -> String {
    let (mut text, mut streams) = (String::new(), HashMap::<&str, Stream>::new());
    for line in page.lines().filter(|line| !line.starts_with("  ")) {
        text.push_str(line);
        text.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (user, line) = line.split_once(" | ").map_or((None, line), |(user, line)| (Some(user), line));
        let answer = if let Some((name, request)) = line.split_once(" < ") {
            match streams.get(name) {
                Some(stream) => stream.send(request),
                None => drop(streams.insert(name, interface.open(user, request).await)),
            }
            continue;
        } else if let Some(name) = line.strip_suffix(" >") {
            let heard = timeout(Duration::from_secs(20), streams.get_mut(name).unwrap().hear());
            heard.await.unwrap_or_else(|_| "nothing".to_owned())
        } else {
            let (method, request) = line.split_once(' ').unwrap_or((line, ""));
            interface.call(user, method, request).await
        };
        text.push_str("  ");
        text.push_str(&answer);
        text.push('\n');
    }
    text
}

#[tokio::test]
async fn every_call_is_answered_as_etcd_answers_it() {
    let foreign = std::env::var("ETCD").ok();
    let server = match &foreign {
        Some(url) => url.clone(),
        None => ours(1, NodeConfig::default()).await.1,
    };
    let interface = Interface::connect(server).await;
    let mut wrong = Vec::new();
    for name in PAGES {
        let wanted = fs::read_to_string(page(name)).unwrap();
        let answered = answered(&interface, &wanted).await;
        if foreign.is_some() && std::env::var_os("RECORD").is_some() {
            fs::write(page(name), answered).unwrap();
            continue;
        }
        let lines = answered.lines().zip(wanted.lines()).enumerate();
        let different = lines.filter(|(_, (answer, wanted))| answer != wanted);
        wrong.extend(different.map(|(line, (answer, wanted))| {
            format!("{name}:{}\n  wanted {wanted}\n  got    {answer}\n", line + 1)
        }));
        assert_eq!(answered.lines().count(), wanted.lines().count(), "{name}: an answer is missing");
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}
