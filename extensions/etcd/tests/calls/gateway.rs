//! Tests of the JSON gateway. `gateway.txt` has requests with the responses of etcd 3.5.16. The
//! variables `ETCD` and `RECORD` work as for the other tables, with the filter `gateway_matches`.
//!
//! A line is `[USER | ][METHOD ]PATH BODY`. `w < PATH BODY` opens the stream `w`, and `w >` waits
//! for its next line. A line that begins with `~` has a response that differs between servers, so
//! only its structure is compared.

use std::collections::HashMap;
use std::convert::Infallible;
use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc::unbounded;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate::NodeConfig;
use quorate_etcd::{PortServices, ServerConfig};
use quorate_tests::authority::Authority;
use quorate_tests::wait::eventually;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::body::Body;

use super::ports::{connect, mutual_tls};
use super::{first_member, leader_loss, table_file};

const PATIENCE: Duration = Duration::from_secs(60);
const VERSIONS: [Version; 2] = [Version::HTTP_11, Version::HTTP_2];
/// Fields whose values differ between clusters.
const VARIABLE: [&str; 4] = ["cluster_id", "member_id", "raft_term", "token"];
/// Fields that only some versions of etcd send.
const VERSIONED: [&str; 6] = [
    "grpc_code",
    "http_code",
    "http_status",
    "storageVersion",
    "dbSizeQuota",
    "hash_revision",
];

async fn serve(config: ServerConfig) -> SocketAddr {
    first_member(
        1,
        NodeConfig::default(),
        &config.bcrypt_cost(4),
        PortServices::Everything,
        None,
    )
    .await
    .1
}

fn post(path: &str, json: impl ToString) -> Request<Body> {
    Request::post(path)
        .header("host", "localhost:2379")
        .body(Body::new(json.to_string()))
        .unwrap()
}

fn with_header(mut request: Request<Body>, name: &'static str, value: &str) -> Request<Body> {
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

/// Sends `request` on a new connection over `stream`.
async fn send_on<I>(stream: I, version: Version, mut request: Request<Body>) -> Reply
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let response = if version == Version::HTTP_2 {
        let host = request.headers_mut().remove("host").unwrap();
        *request.uri_mut() = format!("http://{}{}", host.to_str().unwrap(), request.uri())
            .parse()
            .unwrap();
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(connection);
        timeout(PATIENCE, sender.send_request(request)).await
    } else {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        timeout(PATIENCE, sender.send_request(request)).await
    };
    Reply {
        response: response.unwrap().unwrap(),
        unread: Vec::new(),
    }
}

async fn send(address: SocketAddr, version: Version, request: Request<Body>) -> Reply {
    send_on(TcpStream::connect(address).await.unwrap(), version, request).await
}

/// Makes a call over HTTP/1.1, and returns the first line of the response.
async fn call(address: SocketAddr, path: &str, json: Value) -> Value {
    send(address, Version::HTTP_11, post(path, json))
        .await
        .next()
        .await
        .unwrap()
}

/// A response that is read line by line.
struct Reply {
    response: Response<Incoming>,
    unread: Vec<u8>,
}

impl Reply {
    fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    /// Returns the next line as JSON, or as a string if it is not JSON. Returns `None` at the end.
    async fn next(&mut self) -> Option<Value> {
        let mut end = self.unread.iter().position(|byte| *byte == b'\n');
        while end.is_none()
            && let Some(frame) = timeout(PATIENCE, self.response.frame()).await.unwrap()
        {
            let data = frame.unwrap().into_data().unwrap_or_default();
            end = data
                .iter()
                .position(|byte| *byte == b'\n')
                .map(|at| self.unread.len() + at);
            self.unread.extend_from_slice(&data);
        }
        let line: Vec<u8> = self
            .unread
            .drain(..end.map_or(self.unread.len(), |at| at + 1))
            .collect();
        let as_text = |_| String::from_utf8_lossy(&line).trim().into();
        (!line.is_empty()).then(|| serde_json::from_slice(&line).unwrap_or_else(as_text))
    }
}

/// Removes what differs between clusters and versions. If `is_structure`, also replaces each value
/// by its type.
fn normalize(value: &mut Value, is_structure: bool) {
    match value {
        Value::Object(fields) => {
            let message = fields.get("message").cloned();
            fields.retain(|name, value| {
                !VERSIONED.contains(&name.as_str())
                    && (name != "error" || Some(&*value) != message.as_ref())
            });
            for (name, value) in fields {
                if VARIABLE.contains(&name.as_str()) || is_structure && name == "header" {
                    *value = "*".into();
                } else {
                    normalize(value, is_structure);
                }
            }
        }
        Value::Array(elements) => elements
            .iter_mut()
            .for_each(|element| normalize(element, is_structure)),
        Value::String(_) if is_structure => *value = "string".into(),
        Value::Number(_) if is_structure => *value = 0.into(),
        _ => {}
    }
}

/// Replays the requests of `table`, and returns its text with the server's actual responses.
async fn replay(address: SocketAddr, version: Version, table: &str) -> String {
    let (mut text, mut streams, mut tokens) =
        (String::new(), HashMap::<&str, Reply>::new(), HashMap::new());
    for line in table.lines().filter(|line| !line.starts_with("  ")) {
        writeln!(text, "{line}").unwrap();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (is_structure, line) = line
            .strip_prefix("~ ")
            .map_or((false, line), |line| (true, line));
        let show = |value: Option<Value>| {
            value.map_or("the end".to_owned(), |mut value| {
                normalize(&mut value, is_structure);
                value.to_string()
            })
        };
        if let Some(name) = line.strip_suffix(" >") {
            writeln!(
                text,
                "  {}",
                show(streams.get_mut(name).unwrap().next().await)
            )
            .unwrap();
            continue;
        }
        let (name, line) = line.split_once(" < ").unwrap_or(("", line));
        let (user, line) = line.split_once(" | ").unwrap_or(("", line));
        let (method, line) = line.split_at(line.find('/').unwrap());
        let (path, body) = line.split_once(' ').unwrap_or((line, ""));
        let mut request = post(path, body);
        *request.method_mut() = method.trim().parse().unwrap_or(hyper::Method::POST);
        if !user.is_empty() {
            request = with_header(
                request,
                "authorization",
                tokens.get(user).map_or("invalid", String::as_str),
            );
        }
        let mut reply = send(address, version, request).await;
        let first = reply.next().await;
        if let Some(token) = first
            .as_ref()
            .and_then(|response| response["token"].as_str())
        {
            let user = serde_json::from_str::<Value>(body).unwrap()["name"]
                .as_str()
                .unwrap()
                .to_owned();
            tokens.insert(user, token.to_owned());
        }
        writeln!(text, "  {} {}", reply.status(), show(first)).unwrap();
        streams.insert(name, reply);
    }
    text
}

#[tokio::test]
async fn gateway_matches_recorded_etcd_responses() {
    let expected = fs::read_to_string(table_file("gateway.txt")).unwrap();
    let servers = match std::env::var("ETCD") {
        // Without TLS, etcd takes every HTTP/2 connection for gRPC.
        Ok(url) => vec![(
            url.trim_start_matches("http://").parse().unwrap(),
            Version::HTTP_11,
        )],
        Err(_) => {
            futures::future::join_all(
                VERSIONS.map(async |version| (serve(ServerConfig::default()).await, version)),
            )
            .await
        }
    };
    for (address, version) in servers {
        let actual = replay(address, version, &expected).await;
        if std::env::var_os("ETCD").is_some() && std::env::var_os("RECORD").is_some() {
            return fs::write(table_file("gateway.txt"), actual).unwrap();
        }
        let mut wrong = String::new();
        for (number, (actual, expected)) in (1..).zip(actual.lines().zip(expected.lines())) {
            if actual != expected {
                writeln!(
                    wrong,
                    "gateway.txt:{number}\n  wanted {expected}\n  got    {actual}"
                )
                .unwrap();
            }
        }
        assert!(
            wrong.is_empty() && actual == expected,
            "{version:?}\n{wrong}"
        );
    }
}

#[tokio::test]
async fn gateway_stream_takes_requests_while_it_responds() {
    let address = serve(ServerConfig::default()).await;
    for version in VERSIONS {
        let (sender, chunks) = unbounded::<&'static str>();
        let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(Bytes::from(chunk))));
        sender
            .unbounded_send(r#"{"create_request":{"key":"YQ=="}} {"cancel_"#)
            .unwrap();
        let request = post("/v3/watch", "").map(|_| Body::new(StreamBody::new(frames)));
        let mut watch = send(address, version, request).await;
        assert_eq!(watch.next().await.unwrap()["result"]["created"], true);
        sender.unbounded_send(r#"request":{}}"#).unwrap();
        assert_eq!(watch.next().await.unwrap()["result"]["canceled"], true);
        sender.unbounded_send("no object").unwrap();
        assert_eq!(watch.next().await.unwrap()["error"]["grpc_code"], 3);
        assert_eq!(watch.next().await, None);
    }
}

#[tokio::test]
async fn gateway_sends_large_ranges_and_snapshots_completely() {
    let address = serve(ServerConfig::default()).await;
    let value = STANDARD.encode(vec![7; 200_000]);
    for key in ["YQ==", "Yg==", "Yw=="] {
        call(address, "/v3/kv/put", json!({"key": key, "value": value})).await;
    }
    let range = call(
        address,
        "/v3/kv/range",
        json!({"key": "AA==", "range_end": "AA=="}),
    )
    .await;
    assert!(range["count"] == "3" && (0..3).all(|index| range["kvs"][index]["value"] == value));
    let mut snapshot = send(
        address,
        Version::HTTP_11,
        post("/v3/maintenance/snapshot", ""),
    )
    .await;
    let mut file = Vec::new();
    while let Some(line) = snapshot.next().await {
        STANDARD
            .decode_vec(line["result"]["blob"].as_str().unwrap(), &mut file)
            .unwrap();
    }
    let (database, hash) = file.split_at(file.len() - 32);
    assert!(database.len() > 600_000 && Sha256::digest(database)[..] == *hash);
}

#[tokio::test]
async fn gateway_rejects_request_above_limit() {
    let address = serve(ServerConfig::default()).await;
    for path in ["/v3/kv/put", "/v3/watch"] {
        let mut reply = send(
            address,
            Version::HTTP_2,
            post(path, json!({"unknown": "a".repeat(5 << 20)})),
        )
        .await;
        assert_eq!(reply.status(), 429, "{:?}", reply.next().await);
    }
}

#[tokio::test]
async fn gateway_lock_call_ends_at_timeout_or_disconnect() {
    let address = serve(ServerConfig::default()).await;
    for id in 1..=3 {
        call(address, "/v3/lease/grant", json!({"ID": id, "TTL": 600})).await;
    }
    let lock = |lease| post("/v3/lock/lock", json!({"name": "YQ==", "lease": lease}));
    let wait_for_queue = async |length: &str| {
        let range = json!({"key": "YQ==", "range_end": "Yg=="});
        eventually("the length of the queue", async || {
            call(address, "/v3/kv/range", range.clone()).await["count"] == length
        })
        .await;
    };
    assert_eq!(send(address, Version::HTTP_11, lock(1)).await.status(), 200);
    let waiting = tokio::spawn(send(address, Version::HTTP_11, lock(2)));
    wait_for_queue("2").await;
    waiting.abort();
    wait_for_queue("1").await;
    assert_eq!(
        send(
            address,
            Version::HTTP_11,
            with_header(lock(3), "grpc-timeout", "50m")
        )
        .await
        .status(),
        504
    );
}

#[tokio::test]
async fn gateway_without_leader_fails_with_old_and_new_error_fields() {
    let config = ServerConfig::default();
    let (_node, address) = first_member(
        3,
        NodeConfig::default(),
        &config,
        PortServices::Everything,
        None,
    )
    .await;
    let needs_leader = |path| with_header(post(path, "{}"), "grpc-metadata-hasleader", "true");
    let mut unary = send(address, Version::HTTP_11, needs_leader("/v3/kv/range")).await;
    let error =
        json!({"code": 14, "error": "etcdserver: no leader", "message": "etcdserver: no leader"});
    assert_eq!((unary.status(), unary.next().await), (503, Some(error)));
    let mut stream = send(
        address,
        Version::HTTP_11,
        needs_leader("/v3/lease/keepalive"),
    )
    .await;
    assert_eq!(
        (
            stream.status(),
            &stream.next().await.unwrap()["error"]["grpc_code"]
        ),
        (503, &json!(14))
    );
}

#[tokio::test]
async fn gateway_stream_that_requires_leader_ends_at_isolated_member() {
    let (network, members) = leader_loss::start(leader_loss::SHORT_ELECTION).await;
    let address = members[0].address;
    let election = json!({"name": "ZQ=="});
    call(address, "/v3/election/campaign", election.clone()).await;
    let mut stream = eventually("the stream", async || {
        let observe = post("/v3/election/observe", &election);
        let observe = with_header(observe, "grpc-metadata-hasleader", "true");
        let stream = send(address, Version::HTTP_11, observe).await;
        (stream.status() == 200).then_some(stream)
    })
    .await;
    assert!(stream.next().await.unwrap()["result"]["kv"].is_object());
    network.isolate(members[0].node.id());
    let end = stream.next().await.unwrap();
    assert_eq!(end["error"]["message"], "etcdserver: no leader");
}

#[tokio::test]
async fn every_kind_of_write_above_request_limit_is_refused() {
    let address = serve(ServerConfig::default().request_bytes_max(1000)).await;
    let large = "AAAA".repeat(400);
    for (path, request) in [
        ("/v3/lock/lock", json!({"name": large})),
        ("/v3/lock/unlock", json!({"key": large})),
        (
            "/v3/election/campaign",
            json!({"name": "ZQ==", "value": large}),
        ),
        (
            "/v3/election/proclaim",
            json!({"leader": {"key": "ZQ=="}, "value": large}),
        ),
        ("/v3/election/resign", json!({"leader": {"key": large}})),
        ("/v3/auth/role/add", json!({"name": large})),
    ] {
        let refused = call(address, path, request).await;
        assert_eq!(
            refused["message"], "etcdserver: request is too large",
            "{path}"
        );
    }
}

#[tokio::test]
async fn hash_before_first_compaction_has_compact_revision_minus_one() {
    let address = serve(ServerConfig::default()).await;
    let hashed = call(address, "/v3/maintenance/hashkv", json!({})).await;
    assert_eq!(hashed["compact_revision"], "-1");
}

#[tokio::test]
async fn debug_variables_of_go_are_not_found() {
    let address = serve(ServerConfig::default()).await;
    let get = get("/debug/vars");
    assert_eq!(send(address, Version::HTTP_11, get).await.status(), 404);
}

#[tokio::test]
async fn gateway_is_absent_if_disabled_and_on_metrics_ports() {
    let config = ServerConfig::default();
    let (_node, metrics) = first_member(
        1,
        NodeConfig::default(),
        &config,
        PortServices::Metrics,
        None,
    )
    .await;
    for address in [metrics, serve(config.grpc_gateway(false)).await] {
        let reply = send(
            address,
            Version::HTTP_11,
            post("/v3/kv/put", json!({"key": "YQ=="})),
        )
        .await;
        assert_eq!(reply.status(), 405);
    }
}

#[tokio::test]
async fn gateway_admits_only_listed_hosts_and_origins() {
    let config = ServerConfig::default().host_whitelist(vec!["localhost".to_owned()]);
    let address = serve(config.cors_origins(vec!["https://a.example".to_owned()])).await;
    let list = |name, value| with_header(post("/v3/lease/leases", ""), name, value);
    for version in VERSIONS {
        assert_eq!(
            send(address, version, list("host", "b.example"))
                .await
                .status(),
            421
        );
        for (origin, is_allowed) in [("https://a.example", true), ("https://b.example", false)] {
            let reply = send(address, version, list("origin", origin)).await;
            let allowed = reply.response.headers().get("access-control-allow-origin");
            assert_eq!(
                (reply.status(), allowed.map(|value| value.to_str().unwrap())),
                (
                    if is_allowed { 200 } else { 403 },
                    is_allowed.then_some(origin)
                )
            );
        }
    }
}

#[tokio::test]
async fn gateway_with_optional_tls_checks_host_of_plain_requests() {
    let (tls, _directory) = mutual_tls(&Authority::default());
    let config = ServerConfig::default().host_whitelist(vec!["localhost".to_owned()]);
    let services = PortServices::Everything;
    let tls = Some(tls.optional());
    let (_node, address) = first_member(1, NodeConfig::default(), &config, services, tls).await;
    let request = with_header(post("/v3/lease/leases", ""), "host", "b.example");
    assert_eq!(send(address, Version::HTTP_11, request).await.status(), 421);
}

#[tokio::test]
async fn gateway_takes_no_user_from_client_certificate() {
    let authority = Authority::default();
    let (tls, _directory) = mutual_tls(&authority);
    let config = ServerConfig::default().bcrypt_cost(4);
    let tls = Some(tls.name_users());
    let (_node, address) = first_member(
        1,
        NodeConfig::default(),
        &config,
        PortServices::Everything,
        tls,
    )
    .await;
    let send_as = async |name, request| {
        send_on(
            connect(address, &authority, Some(name)).await.unwrap(),
            Version::HTTP_11,
            request,
        )
        .await
    };
    let hash = STANDARD.encode(bcrypt::hash("secret", 4).unwrap());
    for (path, request) in [
        (
            "/v3/auth/user/add",
            json!({"name": "root", "hashedPassword": hash}),
        ),
        (
            "/v3/auth/user/grant",
            json!({"user": "root", "role": "root"}),
        ),
        ("/v3/auth/enable", json!({})),
    ] {
        assert_eq!(send_as("root", post(path, request)).await.status(), 200);
    }
    let put = || post("/v3/kv/put", json!({"key": "YQ=="}));
    let mut refused = send_as("root", put()).await;
    assert_eq!(refused.status(), 400);
    assert!(
        refused
            .next()
            .await
            .unwrap()
            .as_str()
            .unwrap()
            .starts_with("CommonName of client")
    );
    let login = post(
        "/v3/auth/authenticate",
        json!({"name": "root", "password": "secret"}),
    );
    let login = send_as("", login).await.next().await.unwrap();
    assert_eq!(send_as("", put()).await.status(), 400);
    for header in ["authorization", "grpc-metadata-token"] {
        assert_eq!(
            send_as(
                "",
                with_header(put(), header, login["token"].as_str().unwrap())
            )
            .await
            .status(),
            200
        );
    }
}

#[tokio::test]
async fn misspelt_enum_is_refused_with_valid_names() {
    let address = serve(ServerConfig::default()).await;
    let compare = |field: &str, name: &str| json!({"compare": [{"key": "YQ==", field: name}]});
    let range = json!({"key": "YQ==", "sort_order": "descend"});
    let grant = json!({"name": "r", "perm": {"key": "YQ==", "permType": "write"}});
    for (path, request, valid) in [
        ("/v3/kv/txn", compare("target", "value"), "VALUE"),
        ("/v3/kv/txn", compare("target", "MOD_REVISION"), "MOD"),
        ("/v3/kv/txn", compare("result", "NOTEQUAL"), "NOT_EQUAL"),
        ("/v3/kv/range", range, "DESCEND"),
        ("/v3/auth/role/grant", grant, "WRITE"),
    ] {
        let error = call(address, path, request).await;
        assert_eq!(error["code"], 3, "{error}");
        assert!(
            error["message"].as_str().unwrap().contains(valid),
            "{error}"
        );
    }
}

#[tokio::test]
async fn websocket_is_refused_with_remedy() {
    let address = serve(ServerConfig::default()).await;
    let mut request = with_header(post("/v3/watch", ""), "upgrade", "WebSocket");
    *request.method_mut() = hyper::Method::GET;
    let mut reply = send(address, Version::HTTP_11, request).await;
    assert_eq!(reply.status(), 501);
    let error = reply.next().await.unwrap().to_string();
    assert!(
        error.contains("WebSocket is not supported; send a POST"),
        "{error}"
    );
}

#[tokio::test]
async fn web_page_cannot_read_or_write_by_default() {
    let address = serve(ServerConfig::default()).await;
    let put = || post("/v3/kv/put", json!({"key": "YQ=="}));
    let grpc = || {
        let put = post("/etcdserverpb.KV/Put", "\0\0\0\0\x03\x0a\x01a");
        with_header(put, "content-type", "application/grpc")
    };
    let foreign = |request| with_header(request, "origin", "http://other.test");
    let rebound = |request| with_header(request, "host", "other.test");
    for version in VERSIONS {
        for (request, status) in [
            (foreign(put()), 403),
            (foreign(grpc()), 403),
            (foreign(get("/metrics")), 403),
            (rebound(put()), 421),
            (rebound(foreign(put())), 421),
            (rebound(foreign(grpc())), 421),
        ] {
            let shown = format!("{request:?}");
            let reply = send(address, version, request).await;
            assert_eq!(reply.status(), status, "{shown}");
            let headers = reply.response.headers();
            assert!(!headers.contains_key("access-control-allow-origin"));
        }
    }
    let found = call(address, "/v3/kv/range", json!({"key": "YQ=="})).await;
    assert_eq!(found["header"]["revision"], "1", "{found}");
    let client = send(address, Version::HTTP_2, rebound(grpc())).await;
    assert_eq!(client.status(), 200, "a client of gRPC may name any host");
    for path in ["/health", "/readyz", "/version", "/metrics"] {
        let probe = send(address, Version::HTTP_11, rebound(get(path))).await;
        assert_eq!(probe.status(), 200, "{path}");
    }
}

fn get(path: &str) -> Request<Body> {
    let request = Request::get(path).body(Body::empty()).unwrap();
    with_header(request, "host", "localhost:2379")
}

#[tokio::test]
async fn allowed_hosts_follow_own_urls_whitelist_and_authentication() {
    let statuses = async |address| {
        let mut statuses = Vec::new();
        for host in ["own.test:2379", "listed.test", "other.test"] {
            let request = with_header(post("/v3/auth/status", ""), "host", host);
            let status = send(address, Version::HTTP_11, request).await.status();
            statuses.push(status != 421);
        }
        statuses
    };
    for (whitelist, without_users, with_users) in [
        (None, [true, false, false], [true; 3]),
        (
            Some("listed.test"),
            [false, true, false],
            [false, true, false],
        ),
        (Some("*"), [true; 3], [true; 3]),
    ] {
        let config = ServerConfig::default().own_hosts(vec!["own.test".to_owned()]);
        let whitelist = whitelist.into_iter().map(str::to_owned).collect();
        let address = serve(config.host_whitelist(whitelist)).await;
        assert_eq!(statuses(address).await, without_users);
        let root = json!({"name": "root", "password": "secret"});
        call(address, "/v3/auth/user/add", root).await;
        let grant = json!({"user": "root", "role": "root"});
        call(address, "/v3/auth/user/grant", grant).await;
        call(address, "/v3/auth/enable", json!({})).await;
        assert_eq!(statuses(address).await, with_users);
    }
}
