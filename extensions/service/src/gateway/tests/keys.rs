//! Commands with the header `Idempotency-Key`.

use futures::future::join_all;
use serde_json::{Map, json};

use super::fixture::{Member, Reply, Setup, cluster, patient};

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
