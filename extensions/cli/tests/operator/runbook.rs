//! Runs the procedures of `docs/operating.md` on real processes, while a client increments a counter.

use std::collections::BTreeMap;
use std::fs::{remove_file, write};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio, id};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate::Client;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use tempfile::TempDir;
use tests::process::Process;
use tests::sum::Sum;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::{QUORATE, TIMEOUT};

const SECRET: &str = "what the service's clients know";
const PASSWORD: &str = "what-readers-of-the-page-know";

/// The number of deployments that this process has created.
static DEPLOYMENTS: AtomicU16 = AtomicU16::new(0);

/// The running processes of the example service, and their working directory.
struct Deployment {
    nodes: BTreeMap<u64, Process>,
    directory: TempDir,
    first_port: u16,
}

impl Deployment {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path().join("service.secret"), SECRET).unwrap();
        write(directory.path().join("operator.secret"), "what only operators know").unwrap();
        write(directory.path().join("members.secret"), "what only the members know").unwrap();
        write(directory.path().join("page.secret"), format!("{PASSWORD}\n")).unwrap();
        // Below the range of ephemeral ports. The tests of one process begin their search far apart.
        let first = id() as u16 % 400 + 100 * DEPLOYMENTS.fetch_add(1, Relaxed);
        let ranges = (0..400).map(|range| 10_000 + 50 * ((first + range) % 400));
        let is_free =
            |first: &u16| (*first..first + 30).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
        Self { directory, first_port: ranges.into_iter().find(is_free).unwrap(), nodes: BTreeMap::new() }
    }

    fn address(&self, id: u64) -> String {
        format!("127.0.0.1:{}", u64::from(self.first_port) + id)
    }

    fn service(&self, cluster: &str, id: u64) -> Command {
        let program = Path::new(QUORATE).with_file_name("examples").join("service");
        assert!(program.exists(), "`cargo test -p quorate-cli` builds the example, `--test` does not");
        let mut service = Command::new(program);
        service.args([cluster, &id.to_string()]).env("PORT", self.first_port.to_string());
        service.current_dir(&self.directory).stdin(Stdio::null());
        service
    }

    fn start(&mut self, cluster: &str, id: u64, mode_args: &[&str]) {
        self.nodes.insert(id, Process::start(self.service(cluster, id).args(mode_args)));
    }

    fn kill(&mut self, id: u64, signal: &str) {
        self.nodes.remove(&id).unwrap().end_by(signal);
    }

    /// Runs `quorate` repeatedly until it succeeds and its output contains `wanted`.
    fn quorate(&self, nodes: &[u64], arguments: &str, wanted: &str) -> String {
        let endpoints: Vec<_> = nodes.iter().map(|id| self.address(id + 10)).collect();
        let begun = Instant::now();
        loop {
            let mut quorate = Command::new(QUORATE);
            quorate
                .env("QUORATE_ENDPOINTS", endpoints.join(","))
                .env("QUORATE_SECRET_FILE", "operator.secret");
            let ended =
                quorate.args(arguments.split(' ')).current_dir(&self.directory).stdin(Stdio::null()).output();
            let ended = ended.unwrap();
            let output = [ended.stdout, ended.stderr].map(|text| String::from_utf8(text).unwrap()).concat();
            if ended.status.success() && output.contains(wanted) {
                return output;
            }
            assert!(begun.elapsed() < TIMEOUT, "quorate {arguments}: {output}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Sends a GET request with `headers` to the status page of node 1, and returns the response.
    fn page(&self, path: &str, headers: &str) -> String {
        let (mut page, mut response) = (TcpStream::connect(self.address(21)).unwrap(), String::new());
        page.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").as_bytes())
            .unwrap();
        page.read_to_string(&mut response).unwrap();
        response
    }

    fn client(&self, cluster: &str) -> Client<Sum> {
        let members = [1, 2, 3, 4, 5].map(|id| (id, self.address(id + 10)));
        let remotes = Remote::members_with_secret(cluster, members, Secret::new(SECRET).unwrap());
        Client::with_config(remotes, ClientConfig::default())
    }
}

/// Increments the counter until `stop` is set. Returns the numbers of acknowledged increments and of increments with an unknown outcome.
fn spawn_incrementer(
    runtime: &Runtime,
    client: Client<Sum>,
    stop: Arc<AtomicBool>,
) -> JoinHandle<(u64, u64)> {
    runtime.spawn(async move {
        let (mut acknowledged, mut unknown) = (0, 0);
        while !stop.load(Relaxed) {
            match client.execute(&1).await {
                Ok(_) => acknowledged += 1,
                Err(error) => unknown += u64::from(error.may_have_happened()),
            }
            sleep(Duration::from_millis(2)).await;
        }
        (acknowledged, unknown)
    })
}

#[test]
fn runbook_under_load_loses_no_acknowledged_write() {
    let (mut deployment, runtime, stop) =
        (Deployment::new(), Runtime::new().unwrap(), Arc::<AtomicBool>::default());
    (1..=3).for_each(|id| deployment.start("counters", id, &[]));
    deployment.quorate(&[1, 2, 3], "status", "No problems.");
    let client = runtime.block_on(async { deployment.client("counters") });
    let incrementer = spawn_incrementer(&runtime, client, stop.clone());

    deployment.quorate(
        &[1, 2, 3],
        "bench --rates 100 --duration 0.5 --latency-bound 60000",
        "* reads: 100/s",
    );

    deployment.start("counters", 4, &["join"]);
    deployment.quorate(&[1, 2, 3], &format!("add 4 {}", deployment.address(4)), "Node 4 is a voter.");

    for path in ["/", "/status.json", "/metrics"] {
        let refused = deployment.page(path, "");
        assert!(refused.starts_with("HTTP/1.1 401") && !refused.contains("counters"), "{refused}");
        assert!(
            deployment
                .page(path, &format!("Authorization: Bearer {PASSWORD}\r\n"))
                .starts_with("HTTP/1.1 200")
        );
    }
    assert!(deployment.page("/health", "").starts_with("HTTP/1.1 200"));

    deployment.kill(2, "-KILL");
    for output in [
        &format!("{}  unreachable", deployment.address(2)),
        &format!("Node 2 does not answer at {}", deployment.address(2)),
        "It is permanently lost:      quorate remove 2\n",
    ] {
        deployment.quorate(&[1, 2, 3, 4], "status", output);
    }
    deployment.quorate(&[1, 3, 4], "remove 2 --yes", "");
    deployment.start("counters", 5, &["join"]);
    deployment.quorate(&[1, 3, 4], &format!("add 5 {}", deployment.address(5)), "Node 5 is a voter.");

    let before = runtime.block_on(async { deployment.client("counters").query(&()).await.unwrap() });
    deployment.quorate(&[1, 3, 4], "backup counters.backup", "");

    for id in [1, 3, 4, 5] {
        deployment.quorate(&[1, 3, 4, 5], &format!("wait {id}"), "");
        deployment.kill(id, "-TERM");
        deployment.start("counters", id, if id > 3 { &["join"] } else { &[] });
    }
    deployment.quorate(&[1, 3, 4, 5], "wait", "");
    stop.store(true, Relaxed);
    let (acknowledged, unknown) = runtime.block_on(incrementer).unwrap();
    let counted = runtime.block_on(async { deployment.client("counters").query(&()).await.unwrap() });
    assert!(
        (acknowledged..=acknowledged + unknown).contains(&counted),
        "{acknowledged} + {unknown}: {counted}"
    );

    [1, 3, 4, 5].into_iter().for_each(|id| deployment.kill(id, "-KILL"));
    (1..=3).for_each(|id| deployment.start("counters-2", id, &["restore", "counters"]));
    deployment.quorate(&[1, 2, 3], "restore counters.backup", "");
    deployment.quorate(&[1, 2, 3], "status", "No problems.");
    let restored = runtime.block_on(async { deployment.client("counters-2").query(&()).await.unwrap() });
    assert!(before > 0 && (before..=counted).contains(&restored), "{before}, {restored}, {counted}");
}

#[test]
fn recovery_and_restore_need_no_support_from_service() {
    let (mut deployment, runtime) = (Deployment::new(), Runtime::new().unwrap());
    let add = |deployment: &Deployment, cluster, amount| {
        runtime.block_on(async { deployment.client(cluster).execute(&amount).await.unwrap() })
    };
    (1..=3).for_each(|id| deployment.start("counters", id, &[]));
    deployment.quorate(&[1, 2, 3], "wait", "");
    assert_eq!(add(&deployment, "counters", 1), 1);
    deployment.quorate(&[1, 2, 3], "backup counters.backup", "");
    assert_eq!(add(&deployment, "counters", 10), 11);
    // A backup from node 1 waits until that node has the last write.
    deployment.quorate(&[1], "backup current.backup", "");
    deployment.kill(1, "-TERM");
    deployment.nodes.clear();

    let shown = deployment.quorate(&[], "recover counters/1", "Nothing was done.");
    let store = shown.split_whitespace().next_back().unwrap();
    let recover =
        format!("recover counters/1 --new-cluster counters-2 --into counters-2/1 --accept-loss-of {store}");
    let restore = "restore counters.backup --new-cluster counters-3 --into counters-3/1";
    for (command, cluster, count) in [(&*recover, "counters-2", 11), (restore, "counters-3", 1)] {
        deployment.quorate(&[], command, "quorate add ID HOST:PORT");
        deployment.start(cluster, 1, &[]);
        for id in [2, 3] {
            deployment.start(cluster, id, &["join"]);
            deployment.quorate(&[1], &format!("add {id} {}", deployment.address(id)), "is a voter");
        }
        deployment.kill(1, "-TERM");
        assert_eq!(add(&deployment, cluster, 100), count + 100);
        deployment.nodes.clear();
    }
}

#[test]
fn service_without_page_password_fails_to_start() {
    let deployment = Deployment::new();
    let startup_error = || {
        let ended = deployment.service("counters", 1).output().unwrap();
        assert!(!ended.status.success());
        String::from_utf8(ended.stderr).unwrap()
    };
    let file = deployment.directory.path().join("page.secret");
    write(&file, " \n").unwrap();
    assert!(startup_error().contains("cannot read the page's password from page.secret: it is empty"));
    remove_file(file).unwrap();
    assert!(startup_error().contains("cannot read the page's password from page.secret: No such file"));
}
