//! The limits on connections, bodies and responses.

use std::time::Duration;

use axum::Router;
use axum::routing::any;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate_tests::wait::{Wait, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::fixture::{Setup, exchange, impatient, patient, read_head, request};

/// A size that exceeds the buffers of a socket.
const LARGE_BYTES: usize = 16 << 20;

async fn wait_until_closed(mut socket: TcpStream) {
    let mut rest = Vec::new();
    let closed = timeout(Wait::DEFAULT.timeout, socket.read_to_end(&mut rest)).await;
    assert!(closed.is_ok(), "the connection stays open");
}

#[tokio::test]
async fn body_beyond_limit_is_refused_however_it_is_sent() {
    let setup = Setup {
        config: patient().command_bytes_max(100_000),
        ..Setup::default()
    };
    let member = setup.start().await;
    let padded = |bytes: usize| format!("{}{{\"Add\":1}}", " ".repeat(bytes - 9));
    let head = "POST /v1/commands HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n";
    for (bytes, status) in [(100_000, 200), (100_001, 413), (LARGE_BYTES, 413)] {
        let body = padded(bytes);
        assert_eq!(member.command(&body).await.status, status);
        let chunked =
            format!("{head}Transfer-Encoding: chunked\r\n\r\n{bytes:x}\r\n{body}\r\n0\r\n\r\n");
        let reply = exchange(member.connect().await, chunked.as_bytes()).await;
        assert_eq!(reply.status, status);
    }
    let announced = format!("{head}Expect: 100-continue\r\nContent-Length: 100001\r\n\r\n");
    let reply = exchange(member.connect().await, announced.as_bytes()).await;
    assert_eq!(reply.refusal(), (413, "too_large"));
    assert_eq!(member.total().await, 2);
}

#[tokio::test]
async fn stalled_body_and_idle_connection_time_out() {
    let mut setup = Setup::default();
    setup.limits.io_timeout = Duration::from_millis(100);
    setup.limits.idle_timeout = Duration::from_millis(500);
    let member = setup.start().await;
    let whole = request("POST /v1/commands", "", r#"{"Add":1}"#);
    let reply = exchange(member.connect().await, &whole[..whole.len() - 1]).await;
    assert_eq!(reply.refusal(), (408, "slow_body"));
    wait_until_closed(member.connect().await).await;
}

#[tokio::test]
async fn large_body_is_refused_while_budget_is_used_and_small_is_not() {
    let mut setup = Setup {
        config: impatient(),
        routes: Router::new().route("/", any(async || ())),
        ..Setup::default()
    };
    setup.limits.bytes_max = 1 << 20;
    let member = setup.start().await;
    let large = request("POST /", "", vec![0; 1 << 20]);
    // If the complete request gets the budget first, the stalled request may time out instead.
    let stalled = eventually("a refusal", async || {
        let mut stalled = member.connect().await;
        stalled.write_all(&large[..100_000]).await.unwrap();
        let reply = exchange(member.connect().await, &large).await;
        (reply.status == 503).then_some(stalled)
    })
    .await;
    assert_eq!(member.send("POST /", "", "small").await.status, 200);
    drop(stalled);
    eventually("free budget", async || {
        exchange(member.connect().await, &large).await.status == 200
    })
    .await;
}

#[tokio::test]
async fn connection_beyond_limit_is_refused_and_strangers_take_no_slot() {
    let secret = "the-secret-of-the-writers";
    let mut setup = Setup {
        access: ClientAccess::default().secret(Permission::Write, Secret::new(secret).unwrap()),
        ..Setup::default()
    };
    setup.limits.connections_max = 1;
    let member = setup.start().await;
    let header = format!("Authorization: Bearer {secret}\r\n");
    let keep_alive = format!("HEAD / HTTP/1.1\r\nHost: localhost\r\n{header}\r\n");
    let mut strangers = Vec::new();
    let mut admitted = member.connect().await;
    for _ in 0..2 {
        admitted.write_all(keep_alive.as_bytes()).await.unwrap();
        assert!(read_head(&mut admitted).await.contains(" 404 "));
        for _ in 0..70 {
            strangers.push(member.connect().await);
        }
    }
    wait_until_closed(strangers.remove(0)).await;
    let send = || member.send("POST /v1/commands", &header, r#"{"Add":1}"#);
    assert_eq!(send().await.refusal(), (503, "busy"));
    drop(admitted);
    eventually("a free slot", async || send().await.status == 200).await;
}

#[tokio::test]
async fn unread_response_blocks_only_large_responses() {
    let text = async || "x".repeat(LARGE_BYTES);
    let mut setup = Setup {
        routes: Router::new().route("/text", any(text)),
        ..Setup::default()
    };
    setup.limits.answers_bytes_max = 1 << 20;
    let member = setup.start().await;
    let huge = format!(r#"{{"Text":{LARGE_BYTES}}}"#);
    let large = r#"{"Text":100000}"#;
    for (line, body) in [("POST /v1/queries", &*huge), ("GET /text", "")] {
        let unread = member.send_without_reading(line, body).await;
        assert_eq!(member.query(large).await.refusal(), (503, "busy"));
        assert_eq!(member.send("GET /text", "", "").await.status, 503);
        assert_eq!(member.query(r#"{"Text":1000}"#).await.status, 200);
        for write in [
            member.command(format!(r#"{{"Count":{large}}}"#)).await,
            member.send("POST /text", "", "").await,
        ] {
            assert_eq!(write.status, 200);
            assert_eq!(write.json["response_error"]["code"], "busy");
        }
        drop(unread);
        eventually("free budget", async || {
            member.query(large).await.status == 200
        })
        .await;
    }
}

#[tokio::test]
async fn client_that_does_not_read_loses_its_connection() {
    let text = async || "x".repeat(LARGE_BYTES);
    let mut setup = Setup {
        routes: Router::new().route("/text", any(text)),
        ..Setup::default()
    };
    setup.limits.connections_max = 1;
    setup.limits.io_timeout = Duration::from_millis(200);
    let member = setup.start().await;
    let _unread = member.send_without_reading("GET /text", "").await;
    // The user timeout of TCP would free the slot after 60 s.
    let wait = Wait {
        timeout: Duration::from_secs(40),
        ..Wait::DEFAULT
    };
    wait.until("a free slot", async || {
        member.send("GET /", "", "").await.status == 404
    })
    .await;
}
