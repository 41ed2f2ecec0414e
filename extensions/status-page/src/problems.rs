//! [`Problem`]: a problem of the health model, with the commands that fix it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_consensus_api::health::ProblemKind;
pub use quorate_consensus_api::health::Severity;
use quorate_consensus_api::{Index, LogTime, NodeId};
use quorate_node::internal::sentence;
use quorate_node::{Health, Status};
use serde::Serialize;

use crate::partition_remedies::{self, Advice};

/// A problem of a member or its cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct Problem {
    /// The category.
    pub kind: ProblemKind,
    /// The impact on the affected member.
    pub severity: Severity,
    /// The ID of the affected member. `None` for a problem of the whole cluster.
    pub node: Option<String>,
    /// The Unix time in milliseconds at which the problem was first found.
    pub since_ms: u64,
    /// The cause and the remedy, as sentences.
    pub text: String,
    /// The commands that an operator can run. Empty if `text` is sufficient.
    pub remedies: Vec<Remedy>,
}

/// An action that fixes a [`Problem`].
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct Remedy {
    /// The condition under which this remedy applies.
    pub when: &'static str,
    /// The method call on the node, or the shell command.
    pub command: String,
}

impl Problem {
    /// Returns the problems of a health check, the most severe first. `readiness` is the latency of
    /// a linearizable read on the observer, or the reason why the read failed. For `admin_command`,
    /// see [`StatusPageConfig::admin_command`](crate::StatusPageConfig::admin_command).
    pub fn all(
        health: &Health,
        readiness: &Result<Duration, String>,
        admin_command: Option<&str>,
    ) -> Vec<Self> {
        Self::with_advice(health, readiness, |it| {
            (it.to_string(), commands(it, health, admin_command))
        })
    }

    /// Returns the problems like [`all`](Self::all), for the group of a map of partitions or of a
    /// partition. The remedies are commands of `quorate partitions`, because these groups refuse
    /// direct membership changes.
    pub fn all_of_partitions(health: &Health, readiness: &Result<Duration, String>) -> Vec<Self> {
        Self::with_advice(health, readiness, |problem| {
            partition_remedies::advice(problem, health)
        })
    }

    /// Converts the problems of `health` with the texts and commands of `advice`. Adds a failed
    /// read as the first problem, unless an error of the observer or of the cluster explains it.
    fn with_advice(
        health: &Health,
        readiness: &Result<Duration, String>,
        advice: impl Fn(&quorate_node::Problem) -> Advice,
    ) -> Vec<Self> {
        let convert = |problem: &quorate_node::Problem| {
            let (text, commands) = advice(problem);
            Self {
                kind: problem.kind,
                severity: problem.severity,
                node: problem.node.map(|node| node.to_string()),
                since_ms: problem.since.0,
                text,
                remedies: commands
                    .into_iter()
                    .map(|(when, command)| Remedy { when, command })
                    .collect(),
            }
        };
        let is_of_observer =
            |it: &&quorate_node::Problem| it.node.is_none_or(|node| node == health.observer);
        let is_explained = health
            .problems
            .iter()
            .filter(is_of_observer)
            .any(|it| it.severity == Severity::Error);
        let mut problems = Vec::new();
        if !is_explained && let Err(reason) = readiness {
            problems.push(Self {
                kind: ProblemKind::Other,
                severity: Severity::Error,
                node: Some(health.observer.to_string()),
                since_ms: health.checked_at.0,
                text: sentence(reason),
                remedies: Vec::new(),
            });
        }
        problems.extend(health.problems.iter().map(convert));
        problems
    }
}

/// Returns the problems that a node's `status` shows, the most severe first. A status lacks the
/// state of the disk, the certificates and the other members, so prefer [`Problem::all`], which
/// describes the other arguments.
pub fn problems(
    status: &Status,
    readiness: &Result<Duration, String>,
    admin_command: Option<&str>,
) -> Vec<Problem> {
    Problem::all(&health_in(status), readiness, admin_command)
}

/// Number of entries that a member may be behind in a single status, which cannot show for how long
/// the member has been behind.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// Returns the health that follows from a single status.
pub(crate) fn health_in(status: &Status) -> Health {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let committed = Index(status.commit.0.saturating_sub(LAG_ENTRIES_MAX));
    Health::from_status(status, committed, LogTime(now.as_millis() as u64))
}

/// Returns the commands that fix a problem of a single group, each with the condition under which
/// it applies.
fn commands(
    problem: &quorate_node::Problem,
    health: &Health,
    admin_command: Option<&str>,
) -> Vec<(&'static str, String)> {
    // Moving or removing a member needs a quorum.
    let has_leader = health.has_leader();
    let is_absent = |node: &NodeId| {
        health
            .member(*node)
            .is_some_and(|member| member.report().is_none())
    };
    let Some(node) = problem.node.filter(|node| has_leader && is_absent(node)) else {
        return Vec::new();
    };
    let (address, remove) = match admin_command {
        Some(admin) => (
            format!("{admin} address {node} HOST:PORT"),
            format!("{admin} remove {node}"),
        ),
        None => (
            format!("node.set_address({node}, \"HOST:PORT\")"),
            format!("node.remove({node})"),
        ),
    };
    let address = ("It runs at another address", address);
    let remove = ("It is permanently lost", remove);
    match problem.kind {
        ProblemKind::MemberUnreachable => vec![address, remove],
        ProblemKind::StoreRefused => vec![remove],
        _ => Vec::new(),
    }
}
