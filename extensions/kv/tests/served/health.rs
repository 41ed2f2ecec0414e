//! The health of a member, as its status page, its metrics and the program `quorate` show it.

use std::io;
use std::process::Command;

use quorate_tests::http;
use quorate_tests::process::{RERUN, run_to_end};
use quorate_tests::programs::operator_tool;

use crate::processes::KvCluster;

/// The options that open the ports which the functions of this module need.
pub(crate) const OBSERVED: [&str; 4] = [
    "--http",
    "{host}:{page}",
    "--client-listen",
    "{host}:{client}",
];

impl KvCluster {
    /// Returns the response of the status page, with the password of Redis clients if that is
    /// set.
    pub(crate) fn page(&self, id: u64, path: &str) -> io::Result<String> {
        match self.password() {
            Some(password) => http::get_with_token(&self.address(id, "page"), path, password),
            None => http::get(&self.address(id, "page"), path),
        }
    }

    /// Waits until the response of the status page contains `part`, and returns the response.
    pub(crate) fn wait_for_page(&self, id: u64, path: &str, part: &str) -> String {
        RERUN.until_blocking(part, || {
            let page = self.page(id, path).map_err(|error| error.to_string())?;
            if page.contains(part) {
                Ok(page)
            } else {
                Err(page)
            }
        })
    }

    /// Returns the sum of the samples of the metric `name` that have `label`. Fails if there is
    /// none.
    pub(crate) fn metric(&self, id: u64, name: &str, label: &str) -> Result<i64, String> {
        let metrics = self
            .page(id, "/metrics")
            .map_err(|error| error.to_string())?;
        let start = format!("{name}{{");
        let samples = metrics
            .lines()
            .filter(|line| line.starts_with(&start) && line.contains(label));
        let values = samples.map(|line| line.rsplit(' ').next().unwrap().parse::<i64>().unwrap());
        values
            .reduce(|sum, value| sum + value)
            .ok_or_else(|| format!("{name} is missing: {metrics}"))
    }

    /// Returns the command `quorate` for a member. The file `operator` has the secret, if it
    /// exists.
    pub(crate) fn operator(&self, id: u64) -> Command {
        let mut command = self.command_for(id, operator_tool(), "--endpoint {host}:{client}");
        if self.path("operator").exists() {
            command.args(["--secret-file", "operator"]);
        }
        command
    }

    /// Runs `quorate` against a member. Returns all its output as one line, because lines may be
    /// wrapped.
    pub(crate) fn quorate(&self, id: u64, words: &[&str]) -> String {
        let output = run_to_end(self.operator(id).args(words));
        let bytes = [output.stdout, output.stderr].concat();
        String::from_utf8_lossy(&bytes)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Checks that the metrics, the status page and `quorate status` all show a problem of `kind`
    /// that says `words`, or that none shows the problem. Returns the output of `quorate status`.
    pub(crate) fn check_problem(
        &self,
        id: u64,
        kind: &str,
        words: &str,
        expected: bool,
    ) -> Result<String, String> {
        let count = self.metric(id, "quorate_problems", &format!("kind=\"{kind}\""))?;
        let page = self
            .page(id, "/status.json")
            .map_err(|error| error.to_string())?;
        let status = self.quorate(id, &["status"]);
        let shown = [
            count > 0,
            page.contains(&format!("\"kind\":\"{kind}\"")),
            status.contains(words),
        ];
        if shown == [expected; 3] {
            Ok(status)
        } else {
            Err(format!("{shown:?} {page} {status}"))
        }
    }

    /// Waits until a member shows a problem, and returns the output of `quorate status`.
    pub(crate) fn wait_for_problem(&self, id: u64, kind: &str, words: &str) -> String {
        RERUN.until_blocking(kind, || self.check_problem(id, kind, words, true))
    }

    /// Waits until a member no longer shows a problem.
    pub(crate) fn wait_until_cleared(&self, id: u64, kind: &str, words: &str) {
        RERUN.until_blocking(&format!("{kind} to clear"), || {
            self.check_problem(id, kind, words, false)
        });
    }

    /// Waits until the status page, the metrics and `quorate status` of a member show no problem at
    /// all.
    pub(crate) fn wait_until_healthy(&self, id: u64) {
        self.wait_for_page(id, "/status.json", "\"problems\":[]");
        RERUN.until_blocking("the metrics", || {
            self.metric(id, "quorate_problems", "") == Ok(0)
        });
        RERUN.until_blocking("quorate status", || {
            self.quorate(id, &["status"]).contains("No problems.")
        });
    }
}
