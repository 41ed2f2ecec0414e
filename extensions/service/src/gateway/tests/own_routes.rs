//! The service's own routes, and the end of a gateway.

use std::future::pending;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::http::StatusCode;
use axum::routing::{any, get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use quorate::client::{ClientAccess, Permission};
use quorate::config::ClientListenerConfig;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::fixture::{Member, Setup, cluster, exchange, impatient, patient, request};
use crate::gateway::{Gateway, GatewayError};

#[tokio::test]
async fn own_route_needs_write_except_for_get_and_head() {
    let caller = async |permission: Extension<Permission>, from: ConnectInfo<SocketAddr>| {
        format!("{} {}", permission.0, from.ip())
    };
    let setup = Setup {
        access: ClientAccess::default().anonymous(Permission::Read),
        routes: Router::new().route("/caller", any(caller)),
        ..Setup::default()
    };
    let member = setup.start().await;
    let reply = member.send("GET /caller", "", "").await;
    assert_eq!(reply.json, "read 127.0.0.1");
    assert_eq!(member.send("HEAD /caller", "", "").await.status, 200);
    for method in ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PURGE"] {
        let reply = member.send(&format!("{method} /caller"), "", "").await;
        assert_eq!(reply.refusal(), (403, "forbidden"));
    }
}

#[tokio::test]
async fn own_routes_keep_their_responses_and_fallback() {
    let full = async || Err::<(), _>(GatewayError::from(quorate::Error::StorageFull));
    let routes = Router::new()
        .route("/full", get(full))
        .route("/missing", get(StatusCode::NOT_FOUND))
        .route("/length", post(async |body: Bytes| body.len().to_string()))
        .route("/{bucket}/{key}", any("object"))
        .fallback("fallback");
    let setup = Setup {
        routes,
        ..Setup::default()
    };
    let member = setup.start().await;
    let get = async |path| member.send(&format!("GET {path}"), "", "").await;
    assert_eq!(get("/full").await.refusal(), (507, "storage_full"));
    assert_eq!(get("/missing").await.json, "");
    assert_eq!(get("/v1/other").await.json, "object");
    assert_eq!(get("/other").await.json, "fallback");
    let beyond_limit_of_axum = member.send("POST /length", "", vec![0; 3 << 20]);
    assert_eq!(beyond_limit_of_axum.await.json, 3 << 20);
    assert_eq!(member.command(r#"{"Add":1}"#).await.total(), 1);
}

#[tokio::test]
async fn own_route_with_path_of_gateway_is_error() {
    let [node] = cluster(&patient());
    let handler = || get(async || -> () { panic!("no handler runs") });
    for routes in [
        Router::new().route("/v1/commands", handler()),
        Router::new().route("/v1/queries", post(())),
        Router::new().nest("/v1", Router::new().route("/changes", handler())),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let access = ClientAccess::default();
        let limits = ClientListenerConfig::default();
        let served = Gateway::serve(listener, node.clone(), access, limits, routes, Vec::new());
        assert_eq!(served.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

#[tokio::test]
async fn handler_that_panics_or_hangs_may_have_written() {
    let routes = Router::new()
        .route("/panic", any(async || -> () { panic!("a private detail") }))
        .route("/timeout", any(pending::<()>));
    let setup = Setup {
        config: impatient(),
        routes,
        ..Setup::default()
    };
    let member = setup.start().await;
    for (code, status) in [("panic", 500), ("timeout", 504)] {
        let reply = member.send(&format!("GET /{code}"), "", "").await;
        assert_eq!(reply.refusal(), (status, code));
        let reply = member.send(&format!("POST /{code}"), "", "").await;
        assert_eq!(reply.status, 424);
        assert_eq!(reply.json["error"]["code"], code);
        assert_eq!(reply.json["error"]["may_have_happened"], true);
        // The route may ignore the key.
        let line = format!("POST /{code}");
        let reply = member.send(&line, "Idempotency-Key: a\r\n", "").await;
        assert_eq!(reply.status, 424);
    }
}

#[tokio::test]
async fn half_closed_request_gets_its_response() {
    // The gateway must see the end of the input before it has the response.
    let slow = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        "finished"
    };
    let setup = Setup {
        routes: Router::new().route("/slow", post(slow)),
        ..Setup::default()
    };
    let member = setup.start().await;
    let mut socket = member.connect().await;
    let request = b"POST /slow HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n1";
    socket.write_all(request).await.unwrap();
    socket.shutdown().await.unwrap();
    assert_eq!(exchange(socket, b"").await.json, "finished");
}

#[tokio::test]
async fn close_finishes_request_in_flight() {
    let [started, finish] = [(); 2].map(|()| Arc::new(Notify::new()));
    let signals = (started.clone(), finish.clone());
    let slow = async move || {
        signals.0.notify_one();
        signals.1.notified().await;
        "finished"
    };
    let setup = Setup {
        routes: Router::new().route("/slow", post(slow)),
        ..Setup::default()
    };
    let member = setup.start().await;
    let address = member.address();
    let _idle = member.connect().await;
    let mut lines = member.changes("").await;
    let mut socket = member.connect().await;
    let request = request("POST /slow", "", "");
    socket.write_all(&request).await.unwrap();
    started.notified().await;
    let closed = tokio::spawn(member.gateway.close());
    lines.next_event().await;
    assert!(!closed.is_finished());
    finish.notify_one();
    assert_eq!(exchange(socket, b"").await.json, "finished");
    closed.await.unwrap();
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn close_with_stalled_client_ends_in_bounded_time() {
    let setup = Setup {
        config: impatient(),
        routes: Router::new().route("/", get(async || vec![0_u8; 16 << 20])),
        ..Setup::default()
    };
    let member = setup.start().await;
    let _unread = member.send_without_reading("GET /", "").await;
    let closed = tokio::time::timeout(Duration::from_secs(40), member.gateway.close());
    closed.await.unwrap();
}

#[tokio::test]
async fn dropped_gateway_frees_its_port() {
    let Member { gateway, .. } = Setup::default().start().await;
    let address = gateway.local_addr();
    drop(gateway);
    assert!(TcpStream::connect(address).await.is_err());
}
