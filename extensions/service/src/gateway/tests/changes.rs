//! The change stream.

use std::time::Duration;

use quorate_tests::wait::eventually;
use serde_json::json;

use super::fixture::{Command, Setup, cluster, patient};

#[tokio::test]
async fn stream_resumes_at_its_cursor_on_another_member() {
    let [a, b, _c] = cluster(&patient());
    let a = Setup::default().serve(a).await;
    let b = Setup::default().serve(b).await;
    let batch = a.node.propose_batch([Command::Add(1), Command::Add(2)]);
    batch.await.unwrap();
    let mut from_now = b.changes("").await;
    assert!(from_now.head.contains("application/x-ndjson"));
    let first = a.changes("?from=start").await.next_event().await;
    assert_eq!(first["command"], json!({"Add": 1}));
    assert!(first["time"].as_u64().unwrap() > 0);
    let from = |field: &str| format!("?from={}", first[field].as_str().unwrap());
    assert_eq!(b.changes(&from("position")).await.next_event().await, first);
    let mut resumed = b.changes(&from("cursor")).await;
    assert_eq!(resumed.next_event().await["command"], json!({"Add": 2}));
    a.command(r#""Reset""#).await.total();
    assert_eq!(resumed.next_event().await["command"], "Reset");
    assert_eq!(from_now.next_event().await["command"], "Reset");
}

#[tokio::test]
async fn command_that_is_no_json_has_line_and_stream_continues() {
    let member = Setup::default().start().await;
    let note = Command::Note {
        text: String::new(),
        ratio: f64::INFINITY,
    };
    let batch = member.node.propose_batch([note, Command::Reset]);
    batch.await.unwrap();
    let mut lines = member.changes("?from=start").await;
    let line = lines.next_event().await;
    assert_eq!(line["command_error"]["code"], "not_json");
    assert!(line["cursor"].is_string() && line.get("command").is_none());
    assert_eq!(lines.next_event().await["command"], "Reset");
}

#[tokio::test]
async fn compacted_or_foreign_cursor_is_gone() {
    let setup = Setup {
        config: patient().keep_bytes(0),
        ..Setup::default()
    };
    let member = setup.start().await;
    let foreign = format!("?from=1.0@{}", "7".repeat(32));
    for (from, code) in [("?from=start", "compacted"), (&foreign, "other_cluster")] {
        eventually(code, async || {
            member.command(r#"{"Add":1}"#).await.total();
            member.node.take_snapshot().await.unwrap();
            let mut lines = member.changes(from).await;
            lines.head.contains(" 410 ") && lines.next().await["error"]["code"] == code
        })
        .await;
    }
}

#[tokio::test]
async fn idle_stream_repeats_its_cursor() {
    let member = Setup::default().start().await;
    let mut lines = member.changes("").await;
    let first = lines.next().await;
    assert!(first["cursor"].as_str().unwrap().contains('@'));
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(11)).await;
    tokio::time::resume();
    assert!(lines.next().await["cursor"].is_string());
}

#[tokio::test]
async fn idle_stream_of_member_without_quorum_ends_with_error() {
    let [a, b, c] = cluster(&patient());
    let a = Setup::default().serve(a).await;
    let mut lines = a.changes("").await;
    b.shutdown().await;
    c.shutdown().await;
    // The node measures its lag on the system's clock, so tokio's time cannot shorten this wait.
    assert_eq!(lines.next_event().await["error"]["code"], "no_leader");
}

#[tokio::test]
async fn stream_beyond_limit_is_refused_until_another_ends() {
    let mut setup = Setup::default();
    setup.limits.answers_bytes_max = 1 << 20;
    let member = setup.start().await;
    let mut first = member.changes("").await;
    assert!(member.changes("").await.head.contains(" 503 "));
    assert_eq!(member.command(r#"{"Add":1}"#).await.total(), 1);
    // Without unread bytes, the gateway cannot tell this close from a half-close.
    assert_eq!(first.next_event().await["command"], json!({"Add": 1}));
    drop(first);
    // Ten attempts end before the periodic heartbeats have found the closed connection.
    for _ in 0..10 {
        if member.changes("").await.head.contains(" 200 ") {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the closed stream has kept its slot");
}

#[tokio::test]
async fn closing_gateway_ends_stream_with_error_line() {
    let member = Setup::default().start().await;
    let mut lines = member.changes("").await;
    member.gateway.close().await;
    assert_eq!(lines.next_event().await["error"]["code"], "stopped");
    assert!(lines.next().await.is_null());
}
