//! [`Stock`], a state machine whose state belongs to keys, and [`Shop`], which runs it.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{self, Command, ExitCode, Output};
use std::time::Duration;
use std::{env, thread};

use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::Partition;
use quorate_service::Service;
use quorate_tests::http;
use quorate_tests::process::run_to_end;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The variable with the command line of the child, whose words are separated by spaces.
const WORDS: &str = "SHOP_TEST_WORDS";
const SECRET: &str = "the-secret-of-the-shop-and-its-clients";
/// The item whose `apply` waits until the file of this name exists.
pub(super) const SLOW: &str = "slow";

/// The number of each item.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Stock {
    counts: BTreeMap<String, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Change {
    /// Adds 1 to each item. The response is the new number of the last item.
    Add(Vec<String>),
}

impl StateMachine for Stock {
    type Command = Change;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, change: Change) -> u64 {
        let Change::Add(items) = change;
        let mut last = 0;
        for item in items {
            while item == SLOW && !Path::new(SLOW).exists() {
                thread::sleep(Duration::from_millis(20));
            }
            let count = self.counts.entry(item).or_default();
            *count += 1;
            last = *count;
        }
        last
    }

    snapshot_with_serde!();
}

impl Queryable for Stock {
    type Query = String;
    type Answer = u64;

    fn query(&self, item: String) -> u64 {
        self.counts.get(&item).copied().unwrap_or(0)
    }
}

impl Partition for Stock {
    fn keys(change: &Change) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        let Change::Add(items) = change;
        items
    }

    fn query_keys(item: &String) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [item]
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        let upper = self.counts.extract_if(.., |item, _| item.as_bytes() >= at);
        Self {
            counts: upper.collect(),
        }
    }
}

/// The `main` of the child. Its first word is `group` or `hosts`.
#[test]
fn child_process_runs_its_command() {
    let Ok(words) = env::var(WORDS) else { return };
    let words: Vec<_> = words.split_whitespace().collect();
    let code = match words[0] {
        "group" => Service::in_memory("shop", Stock::default).run_with(&words),
        _ => Service::partitioned_in_memory("shop", Stock::default).run_with(&words),
    };
    process::exit(
        (0..=u8::MAX)
            .find(|it| ExitCode::from(*it) == code)
            .unwrap()
            .into(),
    );
}

/// The processes of a cluster with `size` members.
pub(super) struct Shop {
    pub(super) members: ProcessCluster,
    /// `group` or `hosts`.
    pub(super) program: &'static str,
    size: u64,
}

impl Shop {
    pub(super) fn new(program: &'static str, size: u64) -> Self {
        let members = ProcessCluster::default();
        members.write_file("secret", SECRET);
        Self {
            members,
            program,
            size,
        }
    }

    fn child(&self, line: &str) -> Command {
        let mut command = Command::new(env::current_exe().unwrap());
        let test = "partitions::shop::child_process_runs_its_command";
        command.args(["--exact", test, "--nocapture", "--quiet"]);
        command.env(WORDS, format!("{} {line}", self.program));
        command.current_dir(self.members.directory());
        command
    }

    /// Returns `serve` for the member `id`. Later `flags` replace earlier ones.
    pub(super) fn serve(&self, id: u64, flags: &str) -> Command {
        let peers = self.members.address_list(1..=self.size, "peer");
        let own = "--id {id} --data {id} --client-listen {host}:{client} --http {host}:{page} \
                   --gateway-listen {host}:{gateway} --client-admin-secret-file secret";
        let own = self.members.expand(id, own);
        self.child(&format!("serve --peer {peers} {own} {flags}"))
    }

    /// Starts a member, and waits until its replicas have started.
    pub(super) fn start(&mut self, id: u64, flags: &str) {
        let mut command = self.serve(id, flags);
        let process = self.members.launch(id, command.env("RUST_LOG", "info"));
        process.wait_for_log("of cluster shop serves");
    }

    pub(super) fn wait_until_ready(&self, id: u64) {
        eventually_blocking("readiness", || self.page(id, "/ready").0 == 200);
    }

    pub(super) fn page(&self, id: u64, path: &str) -> (u16, String) {
        let response = http::get(&self.members.address(id, "page"), path).unwrap();
        let (status, body) = http::status_and_body(&response);
        (status, body.to_owned())
    }

    /// Sends a request with the secret to a gateway. Each of the `headers` ends with CRLF.
    pub(super) fn send(&self, id: u64, request: &str, headers: &str, body: &str) -> (u16, Value) {
        let gateway = self.members.address(id, "gateway");
        let headers = format!("Authorization: Bearer {SECRET}\r\n{headers}");
        let mut result = (503, Value::Null);
        // That status says that the request had no effect.
        eventually_blocking("an available gateway", || {
            let response = http::send(&gateway, request, &headers, body).unwrap();
            let (status, body) = http::status_and_body(&response);
            result = (status, serde_json::from_str(body).unwrap());
            status != 503
        });
        result
    }

    /// Runs a command of a client or an operator.
    pub(super) fn run(&self, line: &str) -> Output {
        let endpoints = self.members.addresses(1..=self.size, "client");
        run_to_end(&mut self.child(&format!(
            "{line} --endpoint {endpoints} --secret-file secret"
        )))
    }

    /// Runs a command that must succeed, and returns the last line of its output.
    #[track_caller]
    pub(super) fn print(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        let printed = String::from_utf8(output.stdout).unwrap();
        printed.lines().last().unwrap().to_owned()
    }
}
