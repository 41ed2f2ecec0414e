//! Commands and queries.

use std::time::Duration;

use axum::Router;
use quorate::client::ClientAccess;
use quorate::config::ClientListenerConfig;
use quorate::machine::{Index, Raw};
use quorate::{ApplyContext, Queryable, ReadLevel, StateMachine, snapshot_with_serde};
use quorate_tests::process::is_installed;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Setup, cluster, exchange, impatient, patient, read_head, request};
use crate::gateway::Gateway;
use crate::gateway::requests::parse_level;

#[tokio::test]
async fn command_on_one_member_is_seen_at_each_level_on_another() {
    let [a, b, _c] = cluster(&patient());
    let a = Setup::default().serve(a).await;
    let b = Setup::default().serve(b).await;
    // No `f64` has this value.
    let applied = a.command(r#"{"Add":9007199254740993}"#).await;
    assert_eq!(applied.total(), (1 << 53) + 1);
    assert!(applied.head.contains("content-type: application/json"));
    let at_least = format!("?level=at-least:{}", applied.json["index"]);
    for parameters in [&at_least, "", "?level=lease", "?level=stale%3A1.5s"] {
        let line = format!("POST /v1/queries{parameters}");
        let reply = b.send(&line, "", r#""Total""#).await;
        assert_eq!(reply.json, json!({"answer": {"Total": (1_u64 << 53) + 1}}));
    }
}

#[tokio::test]
async fn member_without_quorum_serves_only_weak_read_level() {
    let [a, b, c] = cluster(&impatient());
    b.shutdown().await;
    c.shutdown().await;
    let a = Setup::default().serve(a).await;
    for (line, body) in [
        ("POST /v1/queries", r#""Total""#),
        ("POST /v1/commands", r#""Reset""#),
    ] {
        quorate_tests::wait::eventually("the node's own error", async || {
            let reply = a.send(line, "", body).await;
            let has_no_leader = reply.status == 503 && reply.refusal().1 == "no_leader";
            has_no_leader && reply.head.contains("retry-after: 1")
        })
        .await;
    }
    quorate_tests::wait::eventually("an answer", async || {
        let line = "POST /v1/queries?level=at-least:0";
        a.send(line, "", r#""Total""#).await.status == 200
    })
    .await;
}

#[test]
fn read_levels_parse_or_fail() {
    let max_lag = Duration::from_millis(500);
    for (text, level) in [
        ("linearizable", ReadLevel::Linearizable),
        ("lease", ReadLevel::Lease),
        ("at-least:17", ReadLevel::AtLeast(Index(17))),
        ("stale:500ms", ReadLevel::Stale { max_lag }),
    ] {
        assert_eq!(parse_level(text).unwrap(), level);
    }
    for text in ["", "stale", "stale:", "at-least:-1", "lease:1", "strong"] {
        assert!(parse_level(text).is_err(), "{text}");
    }
}

#[tokio::test]
async fn curl_in_its_usual_forms_sends_commands() {
    if !is_installed("curl", "curl_in_its_usual_forms_sends_commands") {
        return;
    }
    let member = Setup::default().start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}{\r\n  \"Add\": 1\r\n}\r\n").unwrap();
    let from_file = format!("@{}", file.path().display());
    let add = r#"{"Add":1}"#;
    let forms: [&[&str]; 6] = [
        &["-d", add],
        &["-d", add, "-H", "Content-Type: application/json"],
        &["-d", &from_file],
        &["--data-binary", &from_file],
        &["-d", add, "-H", "Transfer-Encoding: chunked"],
        &["-d", add, "-H", "Expect: 100-continue"],
    ];
    for (total, form) in (1..).zip(forms) {
        let output = tokio::process::Command::new("curl")
            .args(["-q", "--silent", "--show-error", "--noproxy", "*"])
            .args(form)
            .arg(format!("http://{}/v1/commands", member.address()))
            .output();
        let output = output.await.unwrap();
        let reply: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(reply["response"]["Total"], total, "{form:?}: {reply}");
    }
}

#[tokio::test]
async fn chunked_body_after_100_continue_is_applied() {
    let member = Setup::default().start().await;
    let mut socket = member.connect().await;
    let head = "POST /v1/commands HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    assert!(read_head(&mut socket).await.starts_with("HTTP/1.1 100"));
    let chunks = b"4\r\n{\"Ad\r\n5\r\nd\":7}\r\n0\r\n\r\n";
    assert_eq!(exchange(socket, chunks).await.total(), 7);
}

#[tokio::test]
async fn truncated_body_is_not_applied() {
    let member = Setup::default().start().await;
    let mut socket = member.connect().await;
    let whole = request("POST /v1/commands", "", "{\"Add\":7}\n");
    socket.write_all(&whole[..whole.len() - 1]).await.unwrap();
    socket.shutdown().await.unwrap();
    assert_eq!(exchange(socket, b"").await.status, 400);
    assert_eq!(member.total().await, 0);
}

#[tokio::test]
async fn internal_command_is_refused() {
    let member = Setup::default().start().await;
    member.command(r#"{"Add":1}"#).await.total();
    for headers in ["", "Idempotency-Key: internal\r\n"] {
        let reply = member.send("POST /v1/commands", headers, r#""Acknowledge""#);
        assert_eq!(reply.await.refusal(), (403, "internal_command"));
    }
    assert_eq!(member.total().await, 1);
}

#[tokio::test]
async fn applied_command_whose_response_is_no_json_succeeds() {
    let member = Setup::default().start().await;
    for (query, cause) in [
        (r#""NotFinite""#, "the number NaN"),
        (r#""Pairs""#, "key must be a string"),
    ] {
        let reply = member.command(format!(r#"{{"Count":{query}}}"#)).await;
        assert_eq!(reply.status, 200);
        assert!(reply.json["index"].is_u64() && reply.json.get("response").is_none());
        assert!(reply.json["response_error"].to_string().contains(cause));
        let reply = member.query(query).await;
        assert_eq!(reply.refusal(), (500, "not_json"));
        assert!(reply.cause().contains(cause));
    }
    assert_eq!(member.total().await, 2);
}

/// A service whose commands are not serde types, and whose query has no data.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Length(usize);

impl StateMachine for Length {
    type Command = Raw;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, command: Raw) {
        self.0 += command.0.len();
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Length {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.0
    }
}

#[tokio::test]
async fn raw_command_and_query_without_body_are_served() {
    let [node] =
        quorate::local::cluster_with_config::<quorate::Raft, _, 1>(Length::default, &patient())
            .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let access = ClientAccess::default();
    let limits = ClientListenerConfig::default();
    let gateway = Gateway::serve(listener, node, access, limits, Router::new(), Vec::new());
    let gateway = gateway.unwrap();
    let send = async |line, body| {
        let socket = TcpStream::connect(gateway.local_addr()).await.unwrap();
        exchange(socket, &request(line, "", body)).await
    };
    assert_eq!(send("POST /v1/commands", "[1,2,3]").await.status, 200);
    assert_eq!(send("POST /v1/commands", "").await.status, 400);
    assert_eq!(send("POST /v1/queries", "").await.json["answer"], 3);
}
