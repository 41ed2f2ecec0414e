//! [`Problem`]: a current fault, with its start time, cause and remedy.

use std::fmt;

use quorate_consensus_api::health::{Condition, ProblemKind, Severity};
use quorate_consensus_api::{LogTime, NodeId};
use serde::{Deserialize, Serialize};

use crate::health::text::sentence;

/// A current fault of a member or its cluster. A problem disappears when its cause does.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// The category.
    pub kind: ProblemKind,
    /// The impact.
    pub severity: Severity,
    /// The affected member. `None` for a problem of the whole cluster.
    pub node: Option<NodeId>,
    /// The affected object, which distinguishes problems of the same kind and member. Often empty.
    pub subject: String,
    /// The wall-clock time of the first health check that found the problem.
    pub since: LogTime,
    /// What is wrong, in full sentences.
    pub cause: String,
    /// What the operator should do, in full sentences. Empty if `cause` includes the remedy.
    pub remedy: String,
}

/// The fields that identify a problem across health checks.
pub(crate) type ProblemKey = (ProblemKind, Option<NodeId>, String);

impl Problem {
    pub(crate) fn new(node: Option<NodeId>, condition: Condition, since: LogTime) -> Self {
        let Condition {
            kind,
            severity,
            subject,
            cause,
            remedy,
            ..
        } = condition;
        Self {
            kind,
            severity,
            node,
            subject,
            since,
            cause: sentence(&cause),
            remedy: sentence(&remedy),
        }
    }

    pub(crate) fn key(&self) -> ProblemKey {
        (self.kind, self.node, self.subject.clone())
    }
}

/// Formats the cause and the remedy.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.remedy.is_empty() { "" } else { " " };
        write!(f, "{}{separator}{}", self.cause, self.remedy)
    }
}

/// Sorts the most severe problems to the front, and removes duplicates. A lag comes last in its
/// severity, because another problem often is its cause.
pub(crate) fn sort(problems: &mut Vec<Problem>) {
    problems.sort_by_key(|problem| (problem.key(), problem.severity));
    problems.dedup_by_key(|problem| problem.key());
    problems.sort_by_key(|problem| {
        (
            problem.severity,
            problem.kind == ProblemKind::ReplicationLag,
        )
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_follows_the_problems_that_may_cause_it() {
        use ProblemKind::{NoRoomForCopy, ReplicationLag, SnapshotUnavailable};
        let problem = |kind| Problem::new(None, Condition::warning(kind, "", ""), LogTime::ZERO);
        let mut problems = [ReplicationLag, NoRoomForCopy, SnapshotUnavailable]
            .map(problem)
            .to_vec();
        sort(&mut problems);
        let kinds: Vec<_> = problems.iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, [NoRoomForCopy, SnapshotUnavailable, ReplicationLag]);
    }
}
