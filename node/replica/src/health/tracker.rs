//! [`ProblemTracker`]: gives each problem the time of the first health check that found it, and
//! logs a member's own problems.

use std::collections::BTreeMap;

use quorate_consensus_api::{LogTime, NodeId};
use quorate_text::printable;

use crate::health::Problem;
use crate::health::problem::ProblemKey;
use crate::log_field::log_field;

/// The problems of the previous health check.
#[derive(Default, Debug)]
pub(crate) struct ProblemTracker {
    /// The wall-clock time at which each problem was first found.
    start_times: BTreeMap<ProblemKey, LogTime>,
    /// The problems that were logged, and have not ended.
    logged: BTreeMap<ProblemKey, Problem>,
}

impl ProblemTracker {
    /// Sets the start time of each problem that the previous call had too, and forgets all other
    /// problems.
    pub(crate) fn set_start_times(&mut self, problems: &mut [Problem]) {
        for problem in &mut *problems {
            let since = self.start_times.get(&problem.key());
            problem.since = since.map_or(problem.since, |since| problem.since.min(*since));
        }
        self.start_times = problems
            .iter()
            .map(|problem| (problem.key(), problem.since))
            .collect();
    }

    /// Logs the problems of `node` that started at or before `started_by`, once for each severity.
    /// Also logs the end of each problem.
    pub(crate) fn log_changes(&mut self, node: NodeId, problems: &[Problem], started_by: LogTime) {
        self.logged.retain(|key, logged| {
            let is_current = problems.iter().any(|problem| problem.key() == *key);
            if !is_current {
                tracing::info!(
                    node = log_field(node),
                    kind = logged.kind.name(),
                    "resolved: {}",
                    printable(&logged.cause)
                );
            }
            is_current
        });
        for problem in problems
            .iter()
            .filter(|problem| problem.node == Some(node) && problem.since <= started_by)
        {
            let before = self.logged.insert(problem.key(), problem.clone());
            if before.is_none_or(|before| before.severity != problem.severity) {
                let text = printable(&problem.to_string());
                tracing::warn!(node = log_field(node), kind = problem.kind.name(), "{text}");
            }
        }
    }
}
