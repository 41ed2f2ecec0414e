//! The gateway with the real curl, and behind the real nginx.

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use quorate::Error;
use quorate::client::{ClientAccess, ListenerTls};
use quorate_tests::authority::Authority;
use quorate_tests::ports::free_ports;
use quorate_tests::process::{Process, is_installed, run_to_end};
use quorate_tests::wait::eventually;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{block_in_place, spawn_blocking};

use super::fixture::{Member, Setup, cluster, impatient, read_head};
use crate::gateway::GatewayError;

/// nginx with a plain `proxy_pass`. Its other settings only keep it in one process and directory.
struct Nginx {
    url: String,
    _process: Process,
    _directory: TempDir,
}

impl Nginx {
    async fn start(scheme: &str, upstream: SocketAddr) -> Self {
        let directory = TempDir::new().unwrap();
        let [port] = free_ports();
        let config = format!(
            "daemon off; master_process off; pid pid; events {{}}
            http {{
                access_log off;
                client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
                uwsgi_temp_path uwsgi; scgi_temp_path scgi;
                server {{
                    listen 127.0.0.1:{port};
                    location / {{ proxy_pass {scheme}://{upstream}; }}
                }}
            }}"
        );
        fs::write(directory.path().join("nginx.conf"), config).unwrap();
        let mut nginx = Command::new("nginx");
        nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]);
        let process = Process::start(nginx.arg(directory.path()));
        eventually("nginx", async || {
            TcpStream::connect(("127.0.0.1", port)).await.is_ok()
        })
        .await;
        Self {
            url: format!("http://127.0.0.1:{port}"),
            _process: process,
            _directory: directory,
        }
    }
}

fn has_nginx_and_curl(test: &str) -> bool {
    is_installed("nginx", test) && is_installed("curl", test)
}

/// Returns curl without the settings and the proxies of the user.
fn curl(arguments: &[&str]) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-q", "-sS", "--noproxy", "*"]).args(arguments);
    curl
}

async fn run_curl(arguments: &[&str]) -> Output {
    let mut curl = curl(arguments);
    let output = spawn_blocking(move || run_to_end(&mut curl));
    output.await.unwrap()
}

/// Runs curl, and returns the JSON of each of its attempts.
async fn attempts(arguments: &[&str]) -> Vec<Value> {
    let output = run_curl(arguments).await;
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let values: Result<Vec<_>, _> = values.collect();
    assert!(output.status.success() && values.is_ok(), "{output:?}");
    values.unwrap()
}

fn listener_tls(authority: &Authority) -> ListenerTls {
    let [certificate, key] = authority.issue(&["127.0.0.1"]);
    ListenerTls::from_pem(&certificate, &key).unwrap()
}

async fn start_with_tls(authority: &Authority) -> Member {
    let setup = Setup {
        access: ClientAccess::default().tls(listener_tls(authority)),
        ..Setup::default()
    };
    setup.start().await
}

#[tokio::test]
async fn curl_repeats_unknown_outcome_only_with_key() {
    if !is_installed("curl", "curl_repeats_unknown_outcome_only_with_key") {
        return;
    }
    for (header, expected) in [("Accept: */*", 1), ("Idempotency-Key: a", 2)] {
        // A leader without followers appends a command, and cannot commit it.
        let config = impatient()
            .election_timeout_min(Duration::from_millis(500))
            .election_timeout_max(Duration::from_secs(1))
            .request_timeout(Duration::from_secs(1));
        let outcomes = eventually("an unknown outcome", async || {
            let nodes = cluster::<2>(&config);
            eventually("keys", async || nodes[0].enable_keys().await).await;
            let [mut leader, mut follower] = nodes;
            if leader.known_leader() != Some(leader.id()) {
                std::mem::swap(&mut leader, &mut follower);
            }
            let member = Setup::default().serve(leader).await;
            follower.shutdown().await;
            let url = format!("http://{}/v1/commands", member.address());
            let outcomes = attempts(&["--retry", "1", "-H", header, "-d", "\"Reset\"", &url]).await;
            (outcomes[0]["error"]["code"] == "outcome_unknown").then_some(outcomes)
        })
        .await;
        assert_eq!(outcomes.len(), expected, "{outcomes:?}");
        assert_eq!(outcomes[0]["error"]["may_have_happened"], true);
    }
}

#[tokio::test]
async fn curl_behind_nginx_does_not_repeat_unknown_outcome_of_own_route() {
    if !has_nginx_and_curl("curl_behind_nginx_does_not_repeat_unknown_outcome_of_own_route") {
        return;
    }
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let order = async move || {
        counted.fetch_add(1, Ordering::Relaxed);
        GatewayError::from(Error::outcome_unknown("the leader changed"))
    };
    let setup = Setup {
        routes: Router::new().route("/order", post(order)),
        ..Setup::default()
    };
    let member = setup.start().await;
    let nginx = Nginx::start("http", member.address()).await;
    let url = format!("{}/order", nginx.url);
    let outcomes = attempts(&["--retry", "1", "-d", "", &url]).await;
    assert_eq!(outcomes[0]["error"]["code"], "outcome_unknown");
    assert_eq!(calls.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_passes_commands_and_each_change_at_once() {
    if !has_nginx_and_curl("nginx_passes_commands_and_each_change_at_once") {
        return;
    }
    let plain = Setup::default().start().await;
    let encrypted = start_with_tls(&Authority::default()).await;
    for (scheme, member) in [("http", plain), ("https", encrypted)] {
        let nginx = Nginx::start(scheme, member.address()).await;
        let changes = format!("{}/v1/changes?from=start", nginx.url);
        let consumer = Process::start(&mut curl(&["-N", &changes]));
        let url = format!("{}/v1/commands", nginx.url);
        for _ in 0..2 {
            let sent = attempts(&["-H", "Idempotency-Key: a", "-d", r#"{"Add":5}"#, &url]).await;
            assert_eq!(sent[0]["response"]["Total"], 5);
        }
        // With buffering, the heartbeats would need ten minutes to push this line out.
        block_in_place(|| consumer.wait_for_output(r#"{"command":{"Add":5}"#));
    }
}

#[tokio::test]
async fn curl_with_tls_1_2_is_served_on_ports_for_other_programs() {
    if !is_installed(
        "curl",
        "curl_with_tls_1_2_is_served_on_ports_for_other_programs",
    ) {
        return;
    }
    let authority = Authority::default();
    let trusted = tempfile::NamedTempFile::new().unwrap();
    fs::write(&trusted, authority.pem()).unwrap();
    let trusted = trusted.path().to_str().unwrap();
    let tls_1_2 = ["--tls-max", "1.2", "--no-alpn", "--cacert", trusted];

    let member = start_with_tls(&authority).await;
    let url = format!("https://{}/v1/queries", member.address());
    let answers = attempts(&[&tls_1_2[..], &["-d", "\"Total\"", &url]].concat()).await;
    assert_eq!(answers[0]["answer"]["Total"], 0);

    // The status page uses `accept_http`, and a port such as that of Redis uses `accept`.
    let tls = listener_tls(&authority);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let accept = async || listener.accept().await.unwrap().0;
        respond(tls.clone().accept_http(accept().await).await.unwrap()).await;
        respond(tls.accept(accept().await).await.unwrap().0).await;
    });
    for _ in 0..2 {
        assert_eq!(attempts(&[&tls_1_2[..], &[&url]].concat()).await, [7]);
    }
}

async fn respond(mut socket: impl AsyncRead + AsyncWrite + Unpin) {
    read_head(&mut socket).await;
    let response = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7";
    socket.write_all(response).await.unwrap();
    socket.shutdown().await.unwrap();
}
