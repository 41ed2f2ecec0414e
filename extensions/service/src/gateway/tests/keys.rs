//! Commands with the header `Idempotency-Key`.

use futures::future::join_all;
use quorate::runtime::{IdempotencyKey, KeyedError};
use serde_json::{Map, json};

use super::fixture::{Command, Member, Reply, Setup, cluster, patient};

async fn send(member: &Member, key: &str, body: &str) -> Reply {
    let header = format!("Idempotency-Key: {key}\r\n");
    member.send("POST /v1/commands", &header, body).await
}

async fn three_members() -> Vec<Member> {
    join_all(cluster::<3>(&patient()).map(|node| Setup::default().serve(node))).await
}

#[tokio::test]
async fn retry_on_another_member_gets_first_response() {
    let members = three_members().await;
    let first = send(&members[0], "order-1", r#"{"Add":5}"#).await;
    assert_eq!(first.total(), 5);
    assert!(first.json.get("replayed").is_none());
    assert_eq!(
        send(&members[1], "order-2", r#"{"Add":5}"#).await.total(),
        10
    );
    let retry = send(&members[2], r#""order-1""#, "{\"Add\":5}\n").await;
    assert_eq!(retry.total(), 5);
    assert_eq!(retry.json["replayed"], true);
    assert_eq!(members[2].total().await, 10);
}

#[tokio::test]
async fn retry_of_command_with_hash_map_is_recognised() {
    let member = Setup::default().start().await;
    let amounts: Map<_, _> = (0..32).map(|key| (key.to_string(), json!(1))).collect();
    let body = json!({ "AddAll": amounts }).to_string();
    for _ in 0..3 {
        assert_eq!(send(&member, "with-map", &body).await.total(), 32);
    }
    assert_eq!(member.total().await, 32);
}

#[tokio::test]
async fn key_with_another_command_is_refused() {
    let member = Setup::default().start().await;
    assert_eq!(send(&member, "reused", r#"{"Add":1}"#).await.total(), 1);
    let reply = send(&member, "reused", r#"{"Add":2}"#).await;
    assert_eq!(reply.refusal(), (422, "key_reused"));
    assert_eq!(member.total().await, 1);
}

#[tokio::test]
async fn concurrent_duplicates_are_applied_once() {
    let members = three_members().await;
    let duplicates = members.iter().cycle().take(9);
    let replies = join_all(duplicates.map(|member| send(member, "raced", r#"{"Add":1}"#))).await;
    assert!(replies.iter().all(|reply| reply.total() == 1));
    let replays = replies
        .iter()
        .filter(|reply| reply.json["replayed"] == true);
    assert_eq!(replays.count(), 8);
    assert_eq!(members[0].total().await, 1);
}

#[tokio::test]
async fn malformed_key_is_refused() {
    let member = Setup::default().start().await;
    let long = "k".repeat(256);
    let repeated = "a\r\nIdempotency-Key: b";
    for key in ["", r#""""#, r#""open"#, r#""a"b""#, &long, repeated] {
        let reply = send(&member, key, r#"{"Add":1}"#).await;
        assert_eq!(reply.refusal(), (400, "invalid_request"), "{key}");
    }
    assert_eq!(member.total().await, 0);
}

#[tokio::test]
async fn key_in_header_with_prefix_is_honoured() {
    let member = Setup::default().start().await;
    let add = async |headers| {
        member
            .send("POST /v1/commands", headers, r#"{"Add":1}"#)
            .await
    };
    for headers in [
        "X-Idempotency-Key: a\r\n",
        "X-Idempotency-Key: a\r\n",
        "Idempotency-Key: a\r\n",
        "Idempotency-Key: \"a\"\r\nX-Idempotency-Key: a\r\n",
    ] {
        assert_eq!(add(headers).await.total(), 1, "{headers}");
    }
    for headers in [
        "X-Idempotency-Key: \r\n",
        "Idempotency-Key: b\r\nX-Idempotency-Key: c\r\n",
    ] {
        assert_eq!(add(headers).await.refusal(), (400, "invalid_request"));
    }
}

#[tokio::test]
async fn retry_in_other_layout_is_recognised() {
    let members = three_members().await;
    let first = r#"{"Note":{"text":"é","ratio":1.0}}"#;
    send(&members[0], "note", first).await.total();
    let other = "\u{feff}{ \"Note\": {\r\n \"ratio\": 1, \"text\": \"\\u00e9\" } }";
    let retry = send(&members[1], "note", other).await;
    assert_eq!(retry.json["replayed"], true, "{retry:?}");
}

/// Proposes a command as the gateway of release 0.1.3 does. Returns whether it was a retry.
async fn propose_by_bytes(member: &Member, key: &str, body: &str) -> Result<bool, KeyedError> {
    let key = IdempotencyKey::new(key)?.with_fingerprint(body);
    let command: Command = serde_json::from_str(body).unwrap();
    let keyed = member.node.propose_with_key(key, command).await?;
    Ok(keyed.is_replayed)
}

#[tokio::test]
async fn key_of_last_release_matches_its_bytes() {
    let member = Setup::default().start().await;
    let body = r#"{"Add": 5}"#;
    assert_eq!(propose_by_bytes(&member, "old", body).await, Ok(false));
    let retry = send(&member, "old", &format!("{body}\n")).await;
    assert_eq!(retry.json["replayed"], true, "{retry:?}");
    let other = send(&member, "old", r#"{"Add": 6}"#).await;
    assert_eq!(other.refusal(), (422, "key_reused"));
    assert_eq!(member.total().await, 5);
}

#[tokio::test]
async fn key_before_agreement_on_schema_matches_on_last_release() {
    // The schema exceeds this limit, so the cluster has none, like a cluster with a member of 0.1.3.
    let setup = Setup {
        config: patient().command_bytes_max(64),
        ..Setup::default()
    };
    let member = setup.start().await;
    let body = r#"{"Add": 5}"#;
    assert_eq!(send(&member, "new", body).await.total(), 5);
    assert_eq!(propose_by_bytes(&member, "new", body).await, Ok(true));
}
