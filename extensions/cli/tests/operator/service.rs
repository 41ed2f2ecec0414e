//! `quorate` against processes of the example `service`. The step `outside` runs
//! `docs/operating.md`.

use std::fs::remove_file;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate::Client;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use quorate_tests::http;
use quorate_tests::ports::consecutive_ports;
use quorate_tests::process::{RERUN, output_of, run_to_end};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually_blocking;
use tokio::runtime::Runtime;

use crate::QUORATE;

const SECRET: &str = "what the service's clients know";
const PASSWORD: &str = "what-readers-of-the-page-know";

/// The offsets of the service's ports from the first port, to which it adds the member's ID.
const PEER: u64 = 0;
const CLIENT: u64 = 10;
const PAGE: u64 = 20;

/// The processes of the example service.
struct Deployment {
    nodes: ProcessCluster,
    first_port: u16,
}

impl Deployment {
    fn new() -> Self {
        let nodes = ProcessCluster::default();
        nodes.write_file("service.secret", SECRET);
        nodes.write_file("operator.secret", "what only operators know");
        nodes.write_file("members.secret", "what only the members know");
        nodes.write_file("page.secret", format!("{PASSWORD}\n"));
        Self {
            nodes,
            first_port: consecutive_ports(30),
        }
    }

    fn address(&self, id: u64, offset: u64) -> String {
        format!("127.0.0.1:{}", u64::from(self.first_port) + offset + id)
    }

    fn service(&self, cluster: &str, id: u64) -> Command {
        let program = Path::new(QUORATE)
            .with_file_name("examples")
            .join("service");
        assert!(
            program.exists(),
            "`cargo test -p quorate-cli` builds the example, `--test` does not"
        );
        let mut service = self
            .nodes
            .command_for(id, program, &format!("{cluster} {id}"));
        service
            .env("PORT", self.first_port.to_string())
            .stdin(Stdio::null());
        service
    }

    fn start(&mut self, cluster: &str, id: u64, mode_args: &[&str]) {
        self.nodes
            .launch(id, self.service(cluster, id).args(mode_args));
    }

    /// Runs `quorate` repeatedly until it succeeds and its output contains `wanted`.
    fn quorate(&self, nodes: &[u64], arguments: &str, wanted: &str) -> String {
        let endpoints: Vec<_> = nodes.iter().map(|id| self.address(*id, CLIENT)).collect();
        let mut quorate = Command::new(QUORATE);
        quorate
            .env("QUORATE_ENDPOINTS", endpoints.join(","))
            .env("QUORATE_SECRET_FILE", "operator.secret");
        quorate
            .args(arguments.split(' '))
            .current_dir(self.nodes.directory())
            .stdin(Stdio::null());
        RERUN.until_blocking(&format!("{wanted:?} from quorate {arguments}"), || {
            let ended = run_to_end(&mut quorate);
            let output = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
            if ended.status.success() && output.contains(wanted) {
                Ok(output)
            } else {
                Err(output)
            }
        })
    }

    /// Adds `amount` to the counter, and returns the new value.
    fn add(&self, cluster: &str, amount: u64) -> u64 {
        let members = [1, 2, 3].map(|id| (id, self.address(id, CLIENT)));
        Runtime::new().unwrap().block_on(async {
            let remotes =
                Remote::members_with_secret(cluster, members, Secret::new(SECRET).unwrap());
            Client::<Sum>::with_config(remotes, ClientConfig::default())
                .execute(&amount)
                .await
                .unwrap()
        })
    }
}

#[test]
fn page_of_service_needs_password_except_for_health() {
    let mut deployment = Deployment::new();
    deployment.start("counters", 1, &[]);
    let page = deployment.address(1, PAGE);
    assert!(
        eventually_blocking("the page", || http::get(&page, "/health")).starts_with("HTTP/1.1 200")
    );
    for path in ["/", "/status.json", "/metrics"] {
        let refused = http::get(&page, path).unwrap();
        assert!(
            refused.starts_with("HTTP/1.1 401") && !refused.contains("counters"),
            "{refused}"
        );
        assert!(
            http::get_with_token(&page, path, PASSWORD)
                .unwrap()
                .starts_with("HTTP/1.1 200")
        );
    }
}

#[test]
fn status_with_killed_member_names_its_address_and_the_remedy() {
    let mut deployment = Deployment::new();
    (1..=3).for_each(|id| deployment.start("counters", id, &[]));
    deployment.quorate(&[1, 2, 3], "status", "No problems.");
    deployment.nodes.kill(2);
    for output in [
        &format!("{}  unreachable", deployment.address(2, PEER)),
        &format!("Node 2 does not answer at {}", deployment.address(2, PEER)),
        "It is permanently lost:      quorate remove 2\n",
    ] {
        deployment.quorate(&[1, 2, 3], "status", output);
    }
}

#[test]
fn service_started_for_restore_receives_backup() {
    let mut deployment = Deployment::new();
    (1..=3).for_each(|id| deployment.start("counters", id, &[]));
    deployment.quorate(&[1, 2, 3], "wait", "");
    assert_eq!(deployment.add("counters", 1), 1);
    deployment.quorate(&[1, 2, 3], "backup counters.backup", "");
    deployment.nodes.kill_all();

    // A node that is killed before the upload does not start as an empty member.
    deployment.start("counters-2", 1, &["restore", "counters"]);
    let mark = deployment.nodes.path("counters-2/1/RESTORING");
    eventually_blocking("the mark", || mark.exists());
    deployment.nodes.kill_all();
    let refused = output_of(&mut deployment.service("counters-2", 1)).unwrap_err();
    assert!(refused.contains("is incomplete"), "{refused}");

    (1..=3).for_each(|id| deployment.start("counters-2", id, &["restore", "counters"]));
    deployment.quorate(&[1, 2, 3], "restore counters.backup", "");
    deployment.quorate(&[1, 2, 3], "status", "No problems.");
    assert_eq!(deployment.add("counters-2", 10), 11);
}

#[test]
fn recovery_needs_no_support_from_service() {
    let mut deployment = Deployment::new();
    (1..=3).for_each(|id| deployment.start("counters", id, &[]));
    deployment.quorate(&[1, 2, 3], "wait", "");
    assert_eq!(deployment.add("counters", 1), 1);
    deployment.quorate(&[1, 2, 3], "backup counters.backup", "");
    assert_eq!(deployment.add("counters", 10), 11);
    // A backup from node 1 waits until that node has the last write.
    deployment.quorate(&[1], "backup current.backup", "");
    deployment.nodes.terminate(1);
    deployment.nodes.kill_all();

    let next_step = "quorate add ID HOST:PORT";
    deployment.quorate(
        &[],
        "restore counters.backup --new-cluster counters-3 --into counters-3/1",
        next_step,
    );
    let shown = deployment.quorate(&[], "recover counters/1", "Nothing was done.");
    let store = shown.split_whitespace().next_back().unwrap();
    let recover = format!(
        "recover counters/1 --new-cluster counters-2 --into counters-2/1 --accept-loss-of {store}"
    );
    deployment.quorate(&[], &recover, next_step);
    // The service lists three initial members, unless it joins.
    let refused = output_of(&mut deployment.service("counters-2", 1)).unwrap_err();
    assert!(
        refused.contains("restored for the initial members 1,"),
        "{refused}"
    );
    deployment.start("counters-2", 1, &["join"]);
    for id in [2, 3] {
        deployment.start("counters-2", id, &["join"]);
        deployment.quorate(
            &[1],
            &format!("add {id} {}", deployment.address(id, PEER)),
            "is a voter",
        );
    }
    deployment.nodes.terminate(1);
    assert_eq!(deployment.add("counters-2", 100), 111);
}

#[test]
fn service_without_page_password_fails_to_start() {
    let deployment = Deployment::new();
    let startup_error = || output_of(&mut deployment.service("counters", 1)).unwrap_err();
    let file = deployment.nodes.write_file("page.secret", " \n");
    assert!(
        startup_error().contains("cannot read the page's password from page.secret: it is empty")
    );
    remove_file(file).unwrap();
    assert!(
        startup_error().contains("cannot read the page's password from page.secret: No such file")
    );
}
