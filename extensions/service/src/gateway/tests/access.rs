//! Secrets, certificates, and requests of web pages.

use std::fs;

use quorate::client::{ClientAccess, ListenerTls, Permission, Secret};
use quorate_net::tls::{Certificate, authorities, caller};
use quorate_test_base::captured_log::CapturedLog;
use quorate_tests::authority::Authority;
use quorate_tests::wait::Wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::fixture::{Member, Reply, Setup, exchange, read_head, request};
use crate::gateway::access::Access;

const READER: &str = "the-secret-of-the-readers";
const WRITER: &str = "the-secret-of-the-writers";
const NEXT: &str = "the-next-secret-of-the-writers";
const ADD: &str = r#"{"Add":1}"#;

fn bearer(secret: &str) -> String {
    format!("Authorization: Bearer {secret}\r\n")
}

async fn start(access: ClientAccess) -> Member {
    let setup = Setup {
        access,
        ..Setup::default()
    };
    setup.start().await
}

async fn add(member: &Member, headers: &str) -> Reply {
    member.send("POST /v1/commands", headers, ADD).await
}

#[tokio::test]
async fn secrets_grant_their_permissions_and_refusals_are_logged() {
    let log = CapturedLog::start();
    let access = ClientAccess::default()
        .secret(Permission::Read, Secret::new(READER).unwrap())
        .secret(Permission::Write, Secret::new(WRITER).unwrap());
    let member = start(access).await;
    for line in ["POST /v1/commands", "POST /v1/queries", "GET /v1/changes"] {
        let reply = member.send(line, "", "").await;
        assert_eq!(reply.refusal(), (401, "no_secret"));
        assert!(reply.head.contains("www-authenticate: Bearer"));
    }
    for secret in [NEXT, "", &WRITER[1..], &format!("{WRITER}x")] {
        let reply = add(&member, &bearer(secret)).await;
        assert_eq!(reply.refusal(), (401, "wrong_secret"));
    }
    let reader = bearer(READER);
    assert_eq!(add(&member, &reader).await.refusal(), (403, "forbidden"));
    let reply = member.send("POST /v1/queries", &reader, r#""Total""#);
    assert_eq!(reply.await.json["answer"]["Total"], 0);
    assert_eq!(add(&member, &bearer(WRITER)).await.total(), 1);
    assert_eq!(log.count("the gateway refused"), 3);
    assert_eq!(log.count(r#""/v1/commands""#), 3, "the span of the request");
    assert_eq!(log.count("secret-of-the"), 0);
}

#[tokio::test]
async fn reloaded_secret_file_takes_effect_at_next_request() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("{WRITER}\r\naccept: {NEXT}\r\n")).unwrap();
    let secret = Secret::from_file(&file).unwrap();
    let member = start(ClientAccess::default().secret(Permission::Write, secret.clone())).await;
    assert_eq!(add(&member, &bearer(WRITER)).await.total(), 1);
    assert_eq!(add(&member, &bearer(NEXT)).await.total(), 2);
    fs::write(&file, NEXT).unwrap();
    secret.reload().unwrap();
    assert_eq!(add(&member, &bearer(WRITER)).await.status, 401);
    assert_eq!(add(&member, &bearer(NEXT)).await.total(), 3);
}

#[tokio::test]
async fn secret_that_is_removed_during_upload_writes_nothing() {
    let secret = Secret::new(WRITER).unwrap();
    let member = start(ClientAccess::default().secret(Permission::Write, secret.clone())).await;
    let body = r#"{"Add":1}"#;
    let headers = format!("{}Expect: 100-continue\r\n", bearer(WRITER));
    let bytes = request("POST /v1/commands", &headers, body);
    let (head, body) = bytes.split_at(bytes.len() - body.len());
    let mut socket = member.connect().await;
    socket.write_all(head).await.unwrap();
    assert!(read_head(&mut socket).await.contains(" 100 "));
    secret.replace(NEXT.as_bytes(), &[]).unwrap();
    socket.write_all(body).await.unwrap();
    assert!(read_head(&mut socket).await.contains(" 401 "));
    assert_eq!(member.total().await, 0);
}

#[tokio::test]
async fn change_stream_ends_only_if_its_secret_is_removed() {
    let secret = Secret::new(WRITER).unwrap();
    secret
        .replace(WRITER.as_bytes(), &[NEXT.as_bytes()])
        .unwrap();
    let member = start(ClientAccess::default().secret(Permission::Write, secret.clone())).await;
    let mut removed = member.changes_with("", &bearer(WRITER)).await;
    let mut kept = member.changes_with("", &bearer(NEXT)).await;
    secret.replace(NEXT.as_bytes(), &[]).unwrap();
    add(&member, &bearer(NEXT)).await.total();
    assert_eq!(kept.next_event().await["command"]["Add"], 1);
    assert!(removed.next_event().await.is_null());
}

#[tokio::test]
async fn connection_of_removed_authority_is_closed() {
    let [servers, clients] = ["servers", "clients"].map(Authority::named);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, clients.pem()).unwrap();
    let [certificate, key] = servers.issue(&["localhost"]);
    let tls = ListenerTls::from_pem(&certificate, &key).unwrap();
    let tls = tls.admit(Permission::Write, &file).unwrap();
    let member = start(ClientAccess::default().tls(tls.clone())).await;
    let [certificate, key] = clients.issue(&["client"]);
    let identity = Certificate::parse(&certificate, &key, "the client's").unwrap();
    let trusted = authorities(&servers.pem(), "").unwrap();
    let connector = TlsConnector::from(caller(trusted, Some(&identity), b"http/1.1").unwrap());
    let socket = connector.connect("localhost".try_into().unwrap(), member.connect().await);
    let mut socket = socket.await.unwrap();
    let request = b"GET /v1/changes HTTP/1.0\r\n\r\n";
    socket.write_all(request).await.unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).await.unwrap();
    assert!(status.ends_with(b" 200"));
    fs::write(&file, servers.pem()).unwrap();
    tls.reload().unwrap();
    let ended = timeout(Wait::DEFAULT.timeout, copy(&mut socket, &mut sink())).await;
    assert!(ended.is_ok(), "the stream stays open");
}

#[tokio::test]
async fn gateway_with_secret_accepts_any_host() {
    let secret = Secret::new(WRITER).unwrap();
    let member = start(ClientAccess::default().secret(Permission::Write, secret)).await;
    let headers = format!("Host: other.test\r\n{}", bearer(WRITER));
    assert_eq!(add(&member, &headers).await.total(), 1);
}

#[tokio::test]
async fn web_page_of_other_origin_or_host_cannot_send_command() {
    let member = start(ClientAccess::default()).await;
    for origin in ["http://other.test", "http://localhost:3000", "null"] {
        let reply = add(&member, &format!("Origin: {origin}\r\n")).await;
        assert_eq!(reply.refusal(), (403, "cross_origin"));
    }
    let rebound = "Host: other.test\r\nOrigin: http://other.test\r\n";
    assert_eq!(add(&member, rebound).await.refusal(), (421, "unknown_host"));
    let own = "Host: counter.test:80\r\nOrigin: http://counter.test:80\r\n";
    assert_eq!(add(&member, own).await.total(), 1);
    assert_eq!(add(&member, &bearer("for a route")).await.total(), 2);
}

#[tokio::test]
async fn own_page_behind_proxy_that_replaces_host_sends_command() {
    let member = start(ClientAccess::default()).await;
    let proxied = "Host: 127.0.0.1:8000\r\nOrigin: https://shop.test\r\n";
    let marked = format!("{proxied}Sec-Fetch-Site: same-origin\r\n");
    assert_eq!(add(&member, &marked).await.total(), 1);
    let refused = add(&member, proxied).await;
    assert_eq!(refused.refusal(), (403, "cross_origin"));
    for part in ["127.0.0.1:8000", "https://shop.test", "proxy"] {
        assert!(refused.json.to_string().contains(part), "{}", refused.json);
    }
}

#[tokio::test]
async fn tls_is_required_and_certificate_grants_its_permission() {
    let [servers, readers, writers] = ["servers", "readers", "writers"].map(Authority::named);
    let [certificate, key] = servers.issue(&["localhost"]);
    let tls = ListenerTls::from_pem(&certificate, &key)
        .and_then(|tls| tls.admit_pem(Permission::Read, &readers.pem()))
        .and_then(|tls| tls.admit_pem(Permission::Write, &writers.pem()));
    let access = ClientAccess::default()
        .tls(tls.unwrap())
        .secret(Permission::Write, Secret::new(WRITER).unwrap());
    let member = start(access).await;
    let add_with = async |issuer: Option<&Authority>, headers: &str| {
        let identity = issuer.map(|issuer| {
            let [certificate, key] = issuer.issue(&["client"]);
            Certificate::parse(&certificate, &key, "the client's").unwrap()
        });
        let trusted = authorities(&servers.pem(), "").unwrap();
        let config = caller(trusted, identity.as_ref(), b"http/1.1").unwrap();
        let name = "localhost".try_into().unwrap();
        let socket = TlsConnector::from(config).connect(name, member.connect().await);
        let request = request("POST /v1/commands", headers, ADD);
        exchange(socket.await.unwrap(), &request).await
    };
    let secret = bearer(WRITER);
    assert_eq!(add(&member, &secret).await.refusal(), (400, "no_tls"));
    assert_eq!(add_with(None, "").await.status, 401);
    assert_eq!(add_with(Some(&readers), "").await.status, 403);
    let plain_page = "Origin: http://localhost\r\n";
    assert_eq!(add_with(Some(&writers), plain_page).await.status, 403);
    assert_eq!(add_with(Some(&writers), "").await.total(), 1);
    assert_eq!(add_with(Some(&readers), &secret).await.total(), 2);
    assert_eq!(add_with(None, &secret).await.total(), 3);
}

#[test]
fn port_for_other_machines_needs_secret_and_tls_or_exceptions() {
    let open = ClientAccess::default;
    let plain = || open().secret(Permission::Write, Secret::new(WRITER).unwrap());
    let [certificate, key] = Authority::default().issue(&["localhost"]);
    let tls = ListenerTls::from_pem(&certificate, &key).unwrap();
    // `None` for a refusal, and otherwise whether the gateway reports an open port.
    for (policy, expected) in [
        (open(), None),
        (open().tls(tls.clone()), None),
        (open().plaintext_passwords(true), None),
        (open().insecure(true), Some(true)),
        (plain(), None),
        (plain().insecure(true), None),
        (plain().plaintext_passwords(true), Some(false)),
        (plain().tls(tls.clone()).anonymous(Permission::Read), None),
        (plain().tls(tls), Some(false)),
    ] {
        let access = Access::new(policy.clone(), Vec::new());
        let admit =
            |address: &str| Some(access.admit_port(address.parse().unwrap()).ok()?.is_some());
        assert_eq!(admit("127.0.0.1:8000"), Some(false));
        assert_eq!(admit("0.0.0.0:8000"), expected, "{policy:?}");
    }
}
