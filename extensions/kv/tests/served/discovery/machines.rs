//! [`Machines`]: kv processes that find each other with `--seeds`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tests::ports::free_ports;
use tests::process::Process;
use tests::programs::operator_tool;

use crate::processes::{command, connect, kv, run_to_end, wait_for};
use crate::selected;
use crate::status_page::get_at;

const MACHINES_MAX: usize = 6;

/// Up to 6 machines, numbered from 0. Each has its own directory and ports.
pub(crate) struct Machines {
    /// Declared first, so that the processes are killed before their directories are deleted.
    running: BTreeMap<usize, Process>,
    directory: TempDir,
    redis_ports: [u16; MACHINES_MAX],
    client_ports: [u16; MACHINES_MAX],
    page_ports: [u16; MACHINES_MAX],
    pub(crate) peer_ports: [u16; MACHINES_MAX],
    /// The machines that are the seeds.
    pub(crate) seeds: Vec<usize>,
    /// The number of keys whose writes were acknowledged.
    keys: usize,
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

impl Machines {
    pub(crate) fn new() -> Self {
        Self {
            running: BTreeMap::new(),
            directory: TempDir::new().unwrap(),
            redis_ports: free_ports(),
            client_ports: free_ports(),
            page_ports: free_ports(),
            peer_ports: free_ports(),
            seeds: vec![0, 1, 2],
            keys: 0,
        }
    }

    pub(crate) fn path(&self, name: impl ToString) -> PathBuf {
        self.directory.path().join(name.to_string())
    }

    pub(crate) fn peer_address(&self, at: usize) -> String {
        address(self.peer_ports[at])
    }

    /// Starts a machine with the seeds, `--expect 3` and `options`.
    pub(crate) fn start(&mut self, at: usize, options: &[&str]) {
        let seeds = self.seeds.iter().map(|seed| self.peer_address(*seed)).collect::<Vec<_>>().join(",");
        let expect: &[&str] = if options.contains(&"--expect") { &[] } else { &["--expect", "3"] };
        self.start_plain(at, &[&["--seeds", &seeds], expect, options].concat());
    }

    /// Starts a machine with its directory, its ports and `options`.
    pub(crate) fn start_plain(&mut self, at: usize, options: &[&str]) {
        let mut command = kv();
        command.args(["node", "--engine", selected::name().0, "--peer-listen", &self.peer_address(at)]);
        command.args(["--listen", &address(self.redis_ports[at]), "--http", &address(self.page_ports[at])]);
        command.args(["--client-listen", &address(self.client_ports[at])]);
        command.arg("--data").arg(self.path(at)).args(options);
        let log = File::options().create(true).append(true).open(self.path(format!("{at}.log"))).unwrap();
        self.running.insert(at, Process::start(command.stdout(Stdio::null()).stderr(log)));
    }

    /// Starts machines 0 to 2, and writes a key.
    pub(crate) fn start_three(&mut self, options: &[&str]) {
        (0..3).for_each(|at| self.start(at, options));
        (0..3).for_each(|at| self.wait_until_ready(at));
        self.write(0);
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.running.remove(&at).expect("the machine runs");
    }

    /// Stops a machine with SIGTERM, and asserts that it exits successfully.
    pub(crate) fn terminate(&mut self, at: usize) {
        assert!(self.running.remove(&at).expect("the machine runs").end_by("-TERM"));
    }

    pub(crate) fn signal(&self, at: usize, signal: &str) {
        self.running[&at].signal(signal);
    }

    /// Returns the standard error of all runs of a machine.
    pub(crate) fn log(&self, at: usize) -> String {
        fs::read_to_string(self.path(format!("{at}.log"))).unwrap_or_default()
    }

    /// Returns the HTTP response of a machine, or an empty string if the request fails.
    pub(crate) fn get(&self, at: usize, path: &str) -> String {
        get_at(self.page_ports[at], path, "").unwrap_or_default()
    }

    /// Waits until the HTTP response of a machine contains `part`, and returns the response.
    pub(crate) fn wait_for_page(&self, at: usize, path: &str, part: &str) -> String {
        wait_for(part, || Some(self.get(at, path)).filter(|page| page.contains(part)))
    }

    pub(crate) fn wait_until_ready(&self, at: usize) {
        self.wait_for_page(at, "/ready", "HTTP/1.1 200 ");
    }

    /// Runs the operators' program against a machine, and returns all its output.
    pub(crate) fn quorate(&self, at: usize, words: &[&str]) -> String {
        let output = run_to_end(
            Command::new(operator_tool()).args(["--endpoint", &address(self.client_ports[at])]).args(words),
        );
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn query<A: redis::FromRedisValue>(&self, at: usize, words: &[&str]) -> Option<A> {
        command(words).query(&mut connect(&address(self.redis_ports[at])).ok()?).ok()
    }

    /// Writes a new key through a machine.
    pub(crate) fn write(&mut self, at: usize) {
        wait_for("a write", || self.query::<String>(at, &["SET", &self.keys.to_string(), "v"]));
        self.keys += 1;
    }

    /// Asserts that a machine has all acknowledged keys.
    pub(crate) fn assert_has_all_keys(&self, at: usize) {
        assert_eq!(wait_for("a read", || self.query::<usize>(at, &["DBSIZE"])), self.keys);
    }

    /// Returns the reply of a machine to ADMIN MEMBERS, which has a line for each member.
    pub(crate) fn members(&self, at: usize) -> Option<String> {
        self.query(at, &["ADMIN", "MEMBERS"])
    }

    /// Waits until the cluster of a machine has these numbers of voters and learners.
    pub(crate) fn wait_for_members(&self, at: usize, voters: usize, learners: usize) {
        wait_for(&format!("{voters} voters and {learners} learners"), || {
            let members = self.members(at)?;
            let count = |role| members.lines().filter(|line| line.contains(role)).count();
            (count("voter") == voters && count("learner") == learners).then_some(())
        });
    }

    /// Returns the number of problems of a kind in the metrics of a machine.
    fn problem_count(&self, at: usize, kind: &str) -> Option<usize> {
        let (metrics, label) = (self.get(at, "/metrics"), format!("kind=\"{kind}\""));
        let samples =
            metrics.lines().filter(|line| line.starts_with("quorate_problems{") && line.contains(&label));
        samples
            .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
            .reduce(|sum: usize, count| sum + count)
    }

    /// Waits until `/status.json`, `/metrics` and `quorate status` of a machine show a problem. Returns `/status.json`.
    pub(crate) fn wait_for_problem(&self, at: usize, kind: &str, text: &str) -> String {
        let page = self.wait_for_page(at, "/status.json", text);
        assert!(page.contains(&format!("\"kind\":\"{kind}\"")), "{page}");
        wait_for("the metric", || self.problem_count(at, kind).filter(|count| *count > 0));
        wait_for("quorate status", || self.quorate(at, &["status"]).contains(text).then_some(()));
        page
    }

    /// Waits until `/status.json`, `/metrics` and `quorate status` of a machine show no problem.
    pub(crate) fn wait_for_no_problem(&self, at: usize, kind: &str) {
        self.wait_for_page(at, "/status.json", "\"problems\":[]");
        wait_for("the metric", || self.problem_count(at, kind).filter(|count| *count == 0));
        wait_for("quorate status", || self.quorate(at, &["status"]).contains("No problems.").then_some(()));
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for at in 0..MACHINES_MAX {
                println!("machine {at}:\n{}{}", self.log(at), self.get(at, "/status.json"));
            }
        }
    }
}
