//! etcd's health endpoints: `/health`, and `/livez` and `/readyz` with their named checks.

use std::fmt::Write;

use quorate::ReadLevel;
use quorate::health::{ProblemKind, Severity};

use crate::member::availability::has_leader;
use crate::member::{LOCAL, MemberHandle};
use crate::state::Alarm;

/// etcd's reason in the response to `/health` of a member without a leader.
pub(super) const NO_LEADER: &str = "RAFT NO LEADER";

/// The query string of a request.
#[derive(Clone, Copy)]
pub(super) struct Query<'a>(pub(super) &'a str);

impl<'a> Query<'a> {
    /// Returns the value of each parameter `name`.
    fn values(self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self
            .0
            .split('&')
            .map(|part| part.split_once('=').unwrap_or((part, "")));
        pairs
            .filter(move |(key, _)| *key == name)
            .map(|(_, value)| value)
    }

    /// Returns true if `/health` serves as a liveness probe.
    pub(super) fn is_serializable(self) -> bool {
        self.values("serializable").next() == Some("true")
    }

    fn excludes(self, name: &str) -> bool {
        self.values("exclude").any(|excluded| excluded == name)
    }
}

/// Runs the checks of `/health`. On failure, returns the reason.
pub(super) async fn health(member: &MemberHandle, query: Query<'_>) -> Result<(), String> {
    let alarm = member
        .feeds()
        .limits()
        .alarms
        .iter()
        .map(|alarm| alarm.name())
        .find(|name| !query.excludes(name));
    if let Some(name) = alarm {
        return Err(format!("ALARM {name}"));
    }
    let is_serializable = query.is_serializable();
    // A serializable check serves as a liveness probe, and a restart neither frees space nor finds
    // a leader.
    if !is_serializable {
        if !query.excludes("NOSPACE") {
            check_no_error(member, ProblemKind::DiskFull).await?;
        }
        if !has_leader(&member.status().borrow()) {
            return Err(NO_LEADER.to_owned());
        }
    }
    let level = if is_serializable {
        LOCAL
    } else {
        ReadLevel::Linearizable
    };
    check_read(member, level)
        .await
        .map_err(|reason| format!("RANGE ERROR:{reason}"))
}

/// A named check of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    /// Returns the checks that `path` selects, or `None` if `path` is neither `/livez` nor
    /// `/readyz` nor one of their checks.
    pub(super) fn select(path: &str, query: Query<'_>) -> Option<Vec<Self>> {
        let path = path.strip_prefix('/')?;
        let (probe, name) = match path.split_once('/') {
            Some((probe, name)) => (probe, Some(name)),
            None => (path, None),
        };
        let all: &[Self] = match probe {
            "livez" => &[Self::SerializableRead],
            "readyz" => &[
                Self::DataCorruption,
                Self::SerializableRead,
                Self::LinearizableRead,
                Self::NonLearner,
            ],
            _ => return None,
        };
        match name {
            Some(name) => all
                .iter()
                .find(|check| check.name() == name)
                .map(|check| vec![*check]),
            None => Some(
                all.iter()
                    .copied()
                    .filter(|check| !query.excludes(check.name()))
                    .collect(),
            ),
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, member: &MemberHandle) -> Result<(), String> {
        match self {
            Self::DataCorruption => {
                if member
                    .feeds()
                    .limits()
                    .alarms
                    .iter()
                    .any(|alarm| alarm.kind == Alarm::CORRUPT)
                {
                    return Err("alarm activated: CORRUPT".to_owned());
                }
                check_no_error(member, ProblemKind::DataDamaged).await
            }
            Self::SerializableRead => check_read(member, LOCAL).await,
            Self::LinearizableRead => check_read(member, ReadLevel::Linearizable).await,
            Self::NonLearner => {
                let status = member.status().borrow();
                let is_voter = status.membership.is_voter(status.node);
                if is_voter {
                    Ok(())
                } else {
                    Err("not supported for learner".to_owned())
                }
            }
        }
    }
}

/// Runs `checks`, and returns their [`report`].
pub(super) async fn run(
    member: &MemberHandle,
    checks: Vec<Check>,
    query: Query<'_>,
) -> Result<String, String> {
    let mut results = Vec::new();
    for check in checks {
        results.push((check, check.run(member).await));
    }
    report(results, query)
}

/// Returns the text of the response, as an error if a check has failed.
pub(super) fn report(
    results: impl IntoIterator<Item = (Check, Result<(), String>)>,
    query: Query<'_>,
) -> Result<String, String> {
    let mut lines = String::new();
    let mut has_failed = false;
    for (check, result) in results {
        has_failed |= result.is_err();
        let _ = match result {
            Ok(()) => writeln!(lines, "[+]{} ok", check.name()),
            Err(reason) => writeln!(lines, "[-]{} failed: {reason}", check.name()),
        };
    }
    match (has_failed, query.values("verbose").next()) {
        (true, _) => Err(lines),
        (false, Some(_)) => Ok(lines + "ok\n"),
        (false, None) => Ok("ok\n".to_owned()),
    }
}

async fn check_read(member: &MemberHandle, level: ReadLevel) -> Result<(), String> {
    member
        .read(level, |_| ())
        .await
        .map_err(|status| status.message().to_owned())
}

/// Fails if this member has a problem of this `kind` with the severity of an error.
async fn check_no_error(member: &MemberHandle, kind: ProblemKind) -> Result<(), String> {
    let problems = member
        .node()
        .health_report()
        .await
        .map_or_default(|report| report.problems);
    let error = problems
        .iter()
        .find(|problem| problem.kind == kind && problem.severity == Severity::Error);
    match error {
        Some(problem) => Err(problem.to_string()),
        None => Ok(()),
    }
}
