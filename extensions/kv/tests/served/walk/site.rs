//! [`Site`]: machines in network namespaces that run kv with TLS and secrets, and an operator's machine that runs `quorate`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use quorate_network::Network;
use serde_json::Value;
use tempfile::TempDir;
use tests::authority::Authority;
use tests::process::Process;
use tests::programs;

use crate::processes::{TIMEOUT, output_of, wait_for};
use crate::selected;

/// The number of machines for kv, which are numbered from 1. Host 0 of the network is the operator's machine.
pub(super) const MACHINES: usize = 5;
pub(super) const REDIS_PASSWORD: &str = "the-password-of-redis-clients";
const PAGE_PASSWORD: &str = "the-password-of-the-page";

/// The machines, their files and their processes. All machines share the files of secrets, and read them at a start or a reload.
pub(super) struct Site<'a> {
    /// Declared first, so that the processes are killed before their directories are deleted.
    processes: BTreeMap<usize, Process>,
    pub(super) network: &'a Network,
    directory: TempDir,
    /// The name of the cluster that the machines start in.
    pub(super) cluster: &'static str,
}

/// Runs `walk` on the operator's machine. Does nothing without the privileges for network namespaces.
pub(super) fn on_site(walk: impl FnOnce(Site<'_>) + Send) {
    let network = match Network::new(MACHINES + 1) {
        Err(error) if error.kind() == ErrorKind::Unsupported => return eprintln!("skipped: {error}"),
        network => network.unwrap(),
    };
    // Cargo may have to build the program, which needs the network of this machine.
    programs::operator_tool();
    let run = || {
        let site = Site {
            processes: BTreeMap::new(),
            network: &network,
            directory: TempDir::new().unwrap(),
            cluster: "kv",
        };
        let authority = Authority::named("first authority");
        site.install("ca.pem", authority.pem());
        (1..=MACHINES).for_each(|machine| site.issue(machine, &authority));
        site.install("members", "the first secret of the members");
        site.install("admin", "the first secret of operators");
        site.install("operator", "the first secret of operators");
        site.install("redis", REDIS_PASSWORD);
        site.install("page", PAGE_PASSWORD);
        walk(site);
    };
    network.run_on(0, run).unwrap();
}

impl Site<'_> {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the name of a machine's data directory for the current cluster.
    pub(super) fn data(&self, machine: usize) -> String {
        format!("{}-data-{machine}", self.cluster)
    }

    pub(super) fn address(&self, machine: usize, port: u16) -> String {
        format!("{}:{port}", self.network.address(machine))
    }

    /// Replaces a file atomically.
    pub(super) fn install(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path("next"), contents).unwrap();
        fs::rename(self.path("next"), self.path(name)).unwrap();
    }

    /// Installs a certificate for the machine's IP address.
    pub(super) fn issue(&self, machine: usize, authority: &Authority) {
        let [certificate, key] = authority.issue(&[&self.network.address(machine).to_string()]);
        self.install(&format!("{machine}.pem"), certificate);
        self.install(&format!("{machine}.key"), key);
    }

    /// Starts kv with these first arguments, and waits until it responds to `/health`.
    pub(super) fn start(&mut self, machine: usize, arguments: &str) {
        let (cluster, data, engine) = (self.cluster, self.data(machine), selected::name());
        let arguments = format!(
            "{arguments} --cluster {cluster} --data {data} --engine {engine} --peer-listen 7000 --listen 6379 --client-listen 6400 \
             --http 8080 --secret-file members --client-admin-secret-file admin --requirepass-file redis --http-password-file page \
             --tls-cert {machine}.pem --tls-key {machine}.key --tls-ca ca.pem --tls-verify-hosts \
             --client-tls-cert {machine}.pem --client-tls-key {machine}.key"
        );
        let log =
            File::options().create(true).append(true).open(self.path(&format!("{machine}.log"))).unwrap();
        let mut command = self.network.command_on(machine, env!("CARGO_BIN_EXE_quorate-kv"));
        command.current_dir(&self.directory).args(arguments.split_whitespace());
        self.processes.insert(machine, Process::start(command.stdout(log.try_clone().unwrap()).stderr(log)));
        wait_for("/health", || self.get(machine, "/health").filter(|(code, _)| *code == 200));
    }

    pub(super) fn terminate(&mut self, machine: usize) {
        assert!(self.processes.remove(&machine).unwrap().end_by("-TERM"), "machine {machine}");
    }

    pub(super) fn kill(&mut self, machine: usize) {
        self.processes.remove(&machine).unwrap();
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.processes.keys().copied().collect()
    }

    fn log(&self, machine: usize) -> String {
        fs::read_to_string(self.path(&format!("{machine}.log"))).unwrap_or_default()
    }

    /// Sends SIGHUP to each machine, and waits until it has printed `confirmation` again.
    pub(super) fn reload(&self, confirmation: &str) {
        for (machine, process) in &self.processes {
            let count = || self.log(*machine).matches(confirmation).count();
            let before = count();
            process.signal("-HUP");
            wait_for(confirmation, || (count() > before).then_some(()));
        }
    }

    /// Returns the command `quorate` with the operator's credentials, and with the client port of `machine` as its only endpoint.
    pub(super) fn command(&self, machine: usize, arguments: &str) -> Command {
        let mut command = Command::new(programs::operator_tool());
        command.current_dir(&self.directory).stdin(Stdio::null()).args(arguments.split(' '));
        command.env("QUORATE_ENDPOINTS", self.address(machine, 6400));
        command.env("QUORATE_SECRET_FILE", "operator").env("QUORATE_TLS_CA", "ca.pem");
        command
    }

    /// Repeats `quorate` until it succeeds with `expected` in its output, because an election may interfere on a busy machine.
    pub(super) fn quorate(&self, machine: usize, arguments: &str, expected: &str) -> String {
        wait_for(&format!("quorate {arguments}"), || {
            let output = output_of(&mut self.command(machine, arguments));
            println!("quorate {arguments}: {}", output.as_ref().unwrap_or_else(|error| error));
            output.ok().filter(|output| output.contains(expected))
        })
    }

    /// Returns the status code and the body of a response of the status page.
    pub(super) fn get(&self, machine: usize, path: &str) -> Option<(u16, String)> {
        let (mut stream, mut response) =
            (TcpStream::connect(self.address(machine, 8080)).ok()?, String::new());
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        write!(stream, "GET {path} HTTP/1.0\r\nAuthorization: Bearer {PAGE_PASSWORD}\r\n\r\n").ok()?;
        stream.read_to_string(&mut response).ok()?;
        Some((response.split(' ').nth(1)?.parse().ok()?, response.split_once("\r\n\r\n")?.1.to_owned()))
    }

    pub(super) fn page_url(&self, machine: usize) -> String {
        format!("http://operator:{PAGE_PASSWORD}@{}/", self.address(machine, 8080))
    }

    /// Waits until the page's data satisfies `condition`, and returns the data.
    pub(super) fn page(&self, machine: usize, condition: impl Fn(&Value) -> bool) -> Value {
        wait_for("the page", || {
            serde_json::from_str(&self.get(machine, "/status.json")?.1).ok().filter(&condition)
        })
    }

    /// Waits until the page, the metrics and `quorate status` of `machine` show a problem of this kind.
    pub(super) fn assert_shows(&self, machine: usize, kind: &str, text: &str) -> String {
        self.page(machine, |page| {
            page["problems"].as_array().unwrap().iter().any(|problem| problem["kind"] == kind)
        });
        let is_counted = |line: &str| {
            line.starts_with("quorate_problems{") && line.contains(kind) && !line.ends_with(" 0")
        };
        wait_for("the metric", || self.get(machine, "/metrics")?.1.lines().any(is_counted).then_some(()));
        self.quorate(machine, "status", text)
    }

    /// Waits until `quorate status`, the page and the metrics of `machine` show no problem.
    pub(super) fn assert_healthy(&self, machine: usize) {
        self.quorate(machine, "status --check", "No problems.");
        self.page(machine, |page| page["state"] == "healthy");
        let is_counted = |line: &str| line.starts_with("quorate_problems{") && !line.ends_with(" 0");
        wait_for("the metrics", || (!self.get(machine, "/metrics")?.1.lines().any(is_counted)).then_some(()));
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            (1..=MACHINES).for_each(|machine| println!("machine {machine}:\n{}", self.log(machine)));
        }
    }
}
