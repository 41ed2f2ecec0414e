//! [`Machines`]: kv processes that find each other with `--seeds`.

use std::ops::{Deref, DerefMut};

use quorate_tests::wait::eventually_blocking;

use crate::health::OBSERVED;
use crate::processes::KvCluster;

/// Machines that are numbered from 0. Discovery chooses their member IDs.
pub(crate) struct Machines {
    cluster: KvCluster,
    /// The value of `--seeds`.
    pub(crate) seeds: String,
    /// The number of keys whose writes were acknowledged.
    keys: usize,
}

impl Deref for Machines {
    type Target = KvCluster;

    fn deref(&self) -> &KvCluster {
        &self.cluster
    }
}

impl DerefMut for Machines {
    fn deref_mut(&mut self) -> &mut KvCluster {
        &mut self.cluster
    }
}

impl Machines {
    /// Returns unstarted machines, of which the first three are the seeds.
    pub(crate) fn new() -> Self {
        let cluster = KvCluster::unstarted(&OBSERVED);
        Self {
            seeds: cluster.addresses(0..3, "peer"),
            cluster,
            keys: 0,
        }
    }

    /// Starts a machine with the seeds, `--expect 3` and `options`.
    pub(crate) fn start(&mut self, at: u64, options: &[&str]) {
        let seeds = self.seeds.clone();
        let expect: &[&str] = if options.contains(&"--expect") {
            &[]
        } else {
            &["--expect", "3"]
        };
        self.start_plain(at, &[&["--seeds", &seeds], expect, options].concat());
    }

    /// Starts a machine with its directory, its ports and `options`.
    pub(crate) fn start_plain(&mut self, at: u64, options: &[&str]) {
        let mut command = self.command_without_members("node", at);
        self.launch(at, command.args(options));
    }

    /// Starts machines 0 to 2, and writes a key.
    pub(crate) fn start_three(&mut self, options: &[&str]) {
        (0..3).for_each(|at| self.start(at, options));
        (0..3).for_each(|at| self.wait_until_ready(at));
        self.write(0);
    }

    pub(crate) fn wait_until_ready(&self, at: u64) {
        self.wait_for_page(at, "/ready", "HTTP/1.1 200 ");
    }

    /// Writes a new key through a machine.
    pub(crate) fn write(&mut self, at: u64) {
        eventually_blocking("a write", || {
            self.query::<String>(at, &["SET", &self.keys.to_string(), "v"])
        });
        self.keys += 1;
    }

    /// Asserts that a machine has all acknowledged keys.
    pub(crate) fn assert_has_all_keys(&self, at: u64) {
        assert_eq!(
            eventually_blocking("a read", || self.query::<usize>(at, &["DBSIZE"])),
            self.keys
        );
    }

    /// Returns the reply of a machine to ADMIN MEMBERS, which has a line for each member.
    pub(crate) fn members(&self, at: u64) -> Option<String> {
        self.query(at, &["ADMIN", "MEMBERS"]).ok()
    }

    /// Waits until the cluster of a machine has these numbers of voters and learners.
    pub(crate) fn wait_for_members(&self, at: u64, voters: usize, learners: usize) {
        eventually_blocking(&format!("{voters} voters and {learners} learners"), || {
            let members = self.members(at)?;
            let count = |role| members.lines().filter(|line| line.contains(role)).count();
            (count("voter") == voters && count("learner") == learners).then_some(())
        });
    }

    /// Waits until a machine shows a problem, whose `text` the page has too. Returns
    /// `/status.json`.
    pub(crate) fn wait_for_problem_text(&self, at: u64, kind: &str, text: &str) -> String {
        self.wait_for_problem(at, kind, text);
        self.wait_for_page(at, "/status.json", text)
    }
}
