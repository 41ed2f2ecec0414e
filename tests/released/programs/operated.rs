//! A service for operators. Without arguments it checks its status page, `quorate-status-page`. `operated serve DIRECTORY` opens ports
//! for the program `quorate`, prints their addresses as one line of JSON, and runs until its standard input ends.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use quorate::backup::RestoreListener;
use quorate::client::{ClientAccess, ListenerTls, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::local::{LocalNetwork, SharedMemoryLog};
use quorate::{
    ApplyContext, FileLog, Host, Node, NodeId, Queryable, Raft, StateMachine, Tcp,
    snapshot_with_serde,
};
use quorate_status_page::{
    Connection, Member, MetricsText, PagePassword, PageTls, Report, Severity, StatusPage,
    StatusPageConfig, problems,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

const ANY_PORT: &str = "127.0.0.1:0";

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// Members 1 to 3 with a counter of 42, and node 4, which waits to be added. Also returns their addresses.
async fn cluster(directory: &Path) -> Fallible<(Vec<Node<Counter>>, Vec<String>)> {
    let mut listeners = Vec::new();
    for _ in 1..=4 {
        listeners.push(Tcp::listen(ANY_PORT).await?);
    }
    let addresses: Vec<String> = listeners
        .iter()
        .map(|listener| listener.local_addr().to_string())
        .collect();
    let (peers, mut nodes): (Vec<(u64, String)>, _) =
        ((1..=3).zip(addresses.clone()).collect(), Vec::new());
    for (id, listener) in (1..).zip(listeners) {
        let builder = Node::builder("orders", id, [1, 2, 3], Counter::default())
            .engine::<Raft>()
            .storage(FileLog::open(directory.join(format!("node-{id}")))?)
            .transport(listener.with_peers(id, peers.clone()));
        nodes.push(if id == 4 { builder.join() } else { builder }.start()?);
    }
    assert_eq!(nodes[0].propose(42).await?, 42);
    Ok((nodes, addresses))
}

async fn serve(directory: &Path) -> Fallible {
    let access = ClientAccess::default().secret(
        Permission::Administer,
        Secret::from_file(directory.join("secret"))?,
    );
    let (config, (nodes, peers)) = (ClientListenerConfig::default, cluster(directory).await?);
    let mut listeners = Vec::new();
    for node in &nodes[..3] {
        listeners.push(config().serve(
            TcpListener::bind(ANY_PORT).await?,
            node.clone(),
            access.clone(),
        )?);
    }
    let endpoints: Vec<SocketAddr> = listeners
        .iter()
        .map(|listener| listener.local_addr())
        .collect();

    let certificates = std::env::var("RELEASED_CERTIFICATES")?;
    let file = |name: &str| Path::new(&certificates).join(name);
    let tls = ListenerTls::from_files(file("node-1.pem"), file("node-1.key"))?;
    let by_certificate =
        ClientAccess::default().tls(tls.admit(Permission::Administer, file("authority.pem"))?);
    let encrypted = config().serve(
        TcpListener::bind(ANY_PORT).await?,
        nodes[0].clone(),
        by_certificate,
    )?;

    let host = Host::builder("hosts", 1)
        .storage(SharedMemoryLog::new())
        .transport(LocalNetwork::new().transport(1));
    let host = host.engine::<Raft>().start()?;
    let (group, groups) = (
        host.group(7, [1], Counter::default()).start()?,
        config().serve_host(TcpListener::bind(ANY_PORT).await?, &host, access.clone())?,
    );
    group.propose(7).await?;
    groups.add_group(group)?;

    let restore = RestoreListener::open(ANY_PORT, "orders-2", access).await?;
    let ports = json!({
        "endpoints": endpoints,
        "peers": peers,
        "tls": encrypted.local_addr(),
        "host": groups.local_addr(),
        "restore": restore.local_addr(),
    });
    println!("{ports}");
    let restored = async {
        let log = || FileLog::open(directory.join("restored"));
        let counter = restore
            .begin::<Raft, _, _>("orders", [1], 1, log, Counter::default)
            .await;
        println!("{}", json!({ "restored": counter.0 }));
        std::future::pending::<()>().await;
    };
    let (mut stdin, mut input) = (tokio::io::stdin(), Vec::new());
    tokio::select! {
        () = restored => {}
        ended = stdin.read_to_end(&mut input) => drop(ended?),
    }
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

/// The status code and the body of a response.
async fn get(page: &StatusPage, path: &str, headers: &str) -> Fallible<(u16, String)> {
    let mut stream = TcpStream::connect(page.local_addr()).await?;
    stream
        .write_all(
            format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n").as_bytes(),
        )
        .await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no HTTP response")?;
    Ok((head[9..12].parse()?, body.to_owned()))
}

/// The fields that the page's README promises.
fn check_json(report: &Value) {
    assert_eq!(
        (&report["cluster"], &report["node"]),
        (&json!("orders"), &json!("1")),
        "{report}"
    );
    assert_eq!(
        (&report["engine"], &report["refresh_seconds"]),
        (&json!("raft"), &json!(2.0)),
        "{report}"
    );
    let texts = ["state", "leader", "role"].map(|field| report[field].is_string());
    let numbers = [
        "term",
        "read_latency_seconds",
        "last_index",
        "commit_index",
        "applied_index",
        "snapshot_index",
    ]
    .map(|field| report[field].is_number());
    let lists = ["members", "problems", "warnings"].map(|field| report[field].is_array());
    assert!(
        texts == [true; 3] && numbers == [true; 6] && lists == [true; 3],
        "{report}"
    );
    assert!(
        report["ready"] == true && report.get("failures_tolerated").is_some(),
        "{report}"
    );
    let [own, other] = [&report["members"][0], &report["members"][1]];
    assert!(
        own["connection"] == "own" && own["role"] == report["role"],
        "{own}"
    );
    assert!(
        other["node"] == "2" && other["page"] == "http://orders-2.example.com/",
        "{other}"
    );
    assert!(
        other["address"].is_string() && other["needs_snapshot"] == false,
        "{other}"
    );
    for field in ["matched_index", "lag_entries", "unacknowledged_bytes"] {
        assert!(
            other
                .get(field)
                .is_some_and(|value| value.is_null() || value.is_number()),
            "{other}"
        );
    }
}

async fn status_page(directory: &Path) -> Fallible {
    let (nodes, _) = cluster(directory).await?;
    let config = StatusPageConfig::default()
        .connections_max(16)
        .request_bytes_max(16 << 10)
        .connection_max(Duration::from_secs(60))
        .ready_max(Duration::from_secs(30))
        .refresh_every(Duration::from_secs(2))
        .hosts(vec!["orders-1.example.com".to_owned()])
        .password(Some(PagePassword::new("a password")))
        .tls(Some(PageTls::new(|stream| async { Ok(stream) })))
        .pages(BTreeMap::from([(
            NodeId(2),
            "http://orders-2.example.com/".to_owned(),
        )]))
        .admin_command(Some("quorate".to_owned()))
        .metrics(Some(MetricsText::new(|| "orders_total 3\n".to_owned())));
    let page = config.clone().open(ANY_PORT, nodes[0].clone()).await?;
    let (anonymous, bearer) = (
        "Host: localhost",
        "Host: orders-1.example.com\r\nAuthorization: Bearer a password",
    );
    for (path, headers, code) in [
        ("/health", anonymous, 200),
        ("/ready", anonymous, 200),
        ("/status.json", anonymous, 401),
        (
            "/",
            "Host: localhost\r\nAuthorization: Basic OmEgcGFzc3dvcmQ=",
            200,
        ),
        (
            "/",
            "Host: other.example.com\r\nAuthorization: Bearer a password",
            421,
        ),
    ] {
        assert_eq!(
            get(&page, path, headers).await?.0,
            code,
            "{path} with {headers}"
        );
    }
    let metrics = get(&page, "/metrics", bearer).await?.1;
    assert!(
        metrics.contains("orders_total 3") && metrics.contains("quorate_"),
        "{metrics}"
    );
    check_json(&serde_json::from_str(
        &get(&page, "/status.json", bearer).await?.1,
    )?);

    let status = nodes[0].status();
    let members: Vec<Member> = Member::all(&status).collect();
    assert_eq!(
        (
            members.len(),
            members[0].node.as_str(),
            members[0].connection
        ),
        (3, "1", Connection::Own)
    );
    let report = Report::new(
        "orders".to_owned(),
        &status,
        Ok(Duration::from_millis(1)),
        &config,
    );
    assert_eq!(serde_json::to_value(report)?["read_latency_seconds"], 0.001);

    let open = StatusPage::open(ANY_PORT, nodes[1].clone()).await?;
    nodes[1].fail("the disk is on fire".to_owned());
    nodes[1]
        .run_until(std::future::pending::<()>())
        .await
        .expect_err("the node has failed");
    let (code, cause) = get(&open, "/health", anonymous).await?;
    assert!(
        code == 503 && cause.contains("the disk is on fire"),
        "{code} {cause}"
    );
    let report: Value = serde_json::from_str(&get(&open, "/status.json", anonymous).await?.1)?;
    let problem = &report["problems"][0];
    assert!(
        report["state"] == "stopped" && problem["severity"] == "error",
        "{report}"
    );
    assert!(
        problem["text"].is_string() && problem["remedies"].is_array(),
        "{problem}"
    );
    match problems(&nodes[1].status(), &Err("it has stopped".to_owned()), None)[0].severity {
        Severity::Error => Ok(()),
        Severity::Warning => Err("a stopped node is an error".into()),
    }
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", directory] => serve(Path::new(directory)).await,
        _ => status_page(tempfile::tempdir()?.path()).await,
    }
}
