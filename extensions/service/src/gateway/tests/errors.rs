//! The responses to requests that fail.

use std::time::Duration;

use axum::response::IntoResponse;
use quorate::Error;
use quorate::runtime::KeyedError;
use quorate_consensus_api::internal::RESPONSE_UNAVAILABLE;
use serde_json::Value;

use super::fixture::Setup;
use crate::gateway::GatewayError;
use crate::gateway::requests::command_failure;

async fn parts(response: impl IntoResponse) -> (u16, bool, Value) {
    let (head, body) = response.into_response().into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    let invites_retry = head.headers.contains_key("retry-after");
    let json = serde_json::from_slice(&body).unwrap();
    (head.status.as_u16(), invites_retry, json)
}

#[tokio::test]
async fn node_errors_invite_retry_only_without_effect() {
    let waited = Duration::ZERO;
    for (error, status) in [
        (Error::Busy { bytes_max: 1 }, 503),
        (Error::Lagging { waited }, 503),
        (Error::Stopped { cause: "a".into() }, 503),
        (Error::StorageFull, 507),
        (Error::Refused { reason: "a".into() }, 409),
        (Error::outcome_unknown("a"), 424),
    ] {
        let (found, invites_retry, json) = parts(GatewayError::from(error.clone())).await;
        assert_eq!((found, invites_retry), (status, status == 503));
        assert_eq!(json["error"]["may_have_happened"], status == 424);
        let later = GatewayError::from(error).with_possible_effect();
        let (found, invites_retry, json) = parts(later).await;
        assert_eq!((found, invites_retry), (424, false));
        assert_eq!(json["error"]["may_have_happened"], true);
    }
}

#[tokio::test]
async fn lost_response_succeeds_and_unknown_outcome_does_not() {
    let failure = |error| parts(command_failure(KeyedError::Request(error), true));
    let (status, _, json) = failure(RESPONSE_UNAVAILABLE).await;
    assert_eq!(status, 200);
    assert_eq!(json["response_error"]["code"], "response_lost");
    let (status, _, json) = failure(Error::outcome_unknown("the leader changed")).await;
    assert_eq!(status, 504);
    assert!(json.to_string().contains("the same Idempotency-Key"));
}

#[tokio::test]
async fn unknown_outcome_without_key_advises_no_read() {
    let error = KeyedError::Request(Error::outcome_unknown("the leader changed"));
    let (status, _, json) = parts(command_failure(error, false)).await;
    assert_eq!(status, 424);
    assert_eq!(json["error"]["code"], "outcome_unknown");
    assert_eq!(json["error"]["may_have_happened"], true);
    assert!(json.to_string().contains("even after a read"), "{json}");
}

#[tokio::test]
async fn unknown_field_is_refused_with_its_path() {
    let member = Setup::default().start().await;
    let note = r#"{"Note":{"text":"","ratio":1,"dry_rn":true}}"#;
    for (body, path) in [
        (note, "`dry_rn`"),
        (&format!(r#"{{"Nested":["Reset",{note}]}}"#), "`1.dry_rn`"),
    ] {
        let reply = member.command(body).await;
        assert_eq!(reply.refusal(), (400, "invalid_json"));
        assert!(reply.cause().contains(path), "{reply:?}");
    }
}

#[tokio::test]
async fn invalid_json_is_refused_with_place_and_expectation() {
    let member = Setup::default().start().await;
    let long = format!("\"{}\"", "é".repeat(100_000));
    let deep = r#"{"Nested":["#.repeat(100_000);
    for (body, cause) in [
        ("{\n \"Add\": \"5\"}", "expected u64 at line 2 column 11"),
        (r#"{"add":5}"#, "expected one of `Add`, `AddAll`"),
        ("{Add:5}", "key must be a string at line 1 column 2"),
        (r#""Reset" "Reset""#, "trailing characters at line 1"),
        (r#"{"Add":1,"Add":2}"#, "at line 1"),
        ("", "EOF while parsing a value"),
        (&long, "`Panic` at line 1"),
        (&deep, "recursion limit exceeded"),
    ] {
        let reply = member.command(body).await;
        assert_eq!(reply.refusal(), (400, "invalid_json"));
        assert!(reply.cause().contains(cause), "{reply:?}");
        assert!(reply.cause().len() < 4096);
    }
    assert_eq!(member.total().await, 0);
}

#[tokio::test]
async fn wrong_path_method_or_parameter_is_refused_as_json() {
    let member = Setup::default().start().await;
    for (line, refusal) in [
        ("POST /v1/command", (404, "no_route")),
        ("GET /", (404, "no_route")),
        ("GET /v1/commands", (405, "wrong_method")),
        ("POST /v1/commands?key=a", (400, "invalid_request")),
        ("POST /v1/queries?levle=lease", (400, "invalid_request")),
        ("POST /v1/queries?level=strong", (400, "invalid_request")),
        ("GET /v1/changes?from=17", (400, "invalid_request")),
    ] {
        let reply = member.send(line, "", r#"{"Add":1}"#).await;
        assert_eq!(reply.refusal(), refusal, "{line}");
        assert_eq!(reply.head.contains("allow: POST"), reply.status == 405);
    }
    assert_eq!(member.total().await, 0);
}

#[tokio::test]
async fn panic_in_deserialize_or_query_fails_only_its_request() {
    let member = Setup::default().start().await;
    for reply in [
        member.command(r#"{"Panic":7}"#).await,
        member.query(r#""Panic""#).await,
    ] {
        assert_eq!(reply.refusal(), (500, "panic"));
        assert!(!reply.json.to_string().contains("private"));
    }
    assert_eq!(member.command(r#"{"Add":1}"#).await.total(), 1);
}
