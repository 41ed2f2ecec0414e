//! Derives a member's own problems from its disk, its certificates and the conditions that its
//! parts report.

use std::time::Duration;

use quorate_consensus_api::health::{CertificateValidity, Condition, Findings, ProblemKind};
use quorate_consensus_api::{LogTime, NodeId, Time};

use crate::config::NodeConfig;
use crate::health::text::{approximate, truncate};
use crate::health::{MemberReport, Problem, space};
use crate::log_time::ClockRecord;

/// Maximum number of conditions and of certificates in a report. With the limit on their texts, a
/// report fits into the smallest frame.
const FINDINGS_MAX: usize = 16;
/// Number of slow syncs in a row that are a problem. A single slow sync may be a pause of the
/// process.
const SLOW_SYNCS_MIN: u32 = 2;
/// Time after the last slow sync at which an idle disk no longer counts as slow.
const SLOW_SYNC_EXPIRY: Duration = Duration::from_secs(10);

/// The latest syncs of the log, if they were slow.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct SlowSyncs {
    /// Number of consecutive slow syncs, up to the last sync.
    count: u32,
    latency: Duration,
    ended_at: Time,
}

impl SlowSyncs {
    /// Records a sync that has just ended.
    pub(crate) fn record(&mut self, now: Time, latency: Duration, config: &NodeConfig) {
        let count = if latency > config.sync_latency_max {
            self.count.saturating_add(1)
        } else {
            0
        };
        *self = Self {
            count,
            latency,
            ended_at: now,
        };
    }

    /// Returns the condition of a slow disk. `in_flight` is the time for which the current sync has
    /// run.
    pub(crate) fn condition(
        &self,
        now: Time,
        in_flight: Duration,
        config: &NodeConfig,
    ) -> Option<Condition> {
        let remedy = "check the disk, and move other load away from it";
        if in_flight > config.sync_latency_max.max(config.election_timeout_min) {
            let cause = format!(
                "its disk has not completed a sync for {}",
                approximate(in_flight)
            );
            return Some(Condition::error(ProblemKind::SlowSync, cause, remedy));
        }
        let is_recent = now.since(self.ended_at) < SLOW_SYNC_EXPIRY;
        (self.count >= SLOW_SYNCS_MIN && is_recent).then(|| {
            let cause = format!(
                "its disk is slow: the last sync took {}",
                approximate(self.latency)
            );
            Condition::warning(ProblemKind::SlowSync, cause, remedy)
        })
    }
}

/// Returns the condition of a log that refuses writes.
pub(crate) fn disk_full() -> Condition {
    let remedy = "free space or enlarge the disk; the node then accepts writes again";
    Condition::error(
        ProblemKind::DiskFull,
        "its disk is full, so it refuses writes",
        remedy,
    )
}

/// Adds to `report` by how much log time is ahead of the wall clocks. A difference shrinks by only
/// a tenth of the elapsed time, so a difference above the limit always lasts.
pub(crate) fn add_log_time(report: &mut MemberReport, ahead_ms: Option<i64>, config: &NodeConfig) {
    report.log_time_ahead_ms = ahead_ms.unwrap_or(0);
    let difference = Duration::from_millis(report.log_time_ahead_ms.unsigned_abs());
    // The delay of the members' clock readings causes a smaller difference.
    let tolerance = Duration::from_millis(ClockRecord::TOLERANCE_MS);
    if difference <= config.clock_ahead_max.max(tolerance) {
        return;
    }
    let direction = if report.log_time_ahead_ms > 0 {
        "ahead of"
    } else {
        "behind"
    };
    let cause = format!(
        "log time is {} {direction} the members' wall clocks, so the state machine and its timers see another time",
        approximate(difference)
    );
    let remedy = "check that the clocks are right, and keep them synchronized with NTP. Log time corrects itself by 6 minutes per hour";
    let condition = Condition::warning(ProblemKind::ClockSkew, cause, remedy).subject("log time");
    let problem = Problem::new(None, condition, report.wall);
    report.problems.push(problem);
}

/// Adds the findings to `report`, with the problems that follow from them.
pub(crate) fn add_findings(report: &mut MemberReport, findings: Findings, config: &NodeConfig) {
    let Findings {
        mut conditions,
        disk,
        directories,
        mut certificates,
        client_address,
        is_permanent_learner,
        service_versions,
        ..
    } = findings;
    if conditions
        .iter()
        .all(|condition| condition.kind != ProblemKind::DiskFull)
    {
        conditions.extend(space::conditions(disk, directories, config));
    }
    for certificate in &mut certificates {
        truncate(&mut certificate.name);
    }
    certificates.sort_by(|a, b| (a.not_after, &a.name).cmp(&(b.not_after, &b.name)));
    certificates.dedup();
    certificates.truncate(FINDINGS_MAX);
    conditions.extend(
        certificates
            .iter()
            .filter_map(|certificate| certificate_expiry(certificate, report.wall, config)),
    );
    conditions.sort_by_key(|condition| condition.severity);
    let problems = conditions
        .into_iter()
        .take(FINDINGS_MAX)
        .map(|condition| own_problem(report.node, condition, report.wall));
    report.problems.extend(problems.collect::<Vec<_>>());
    report.disk = disk;
    report.certificates = certificates;
    report.client_address = client_address;
    report.is_permanent_learner = is_permanent_learner;
    if let Some((runs, agreed)) = service_versions {
        report.machine_version = runs;
        report.agreed_version = Some(agreed);
    }
}

/// Converts a condition of `node` into a problem that starts at `now`, and shortens its texts.
fn own_problem(node: NodeId, mut condition: Condition, now: LogTime) -> Problem {
    let affected = (!condition.kind.is_cluster_wide()).then_some(node);
    if affected.is_some() {
        condition.cause = format!("node {node}: {}", condition.cause);
    }
    truncate(&mut condition.cause);
    truncate(&mut condition.remedy);
    truncate(&mut condition.subject);
    Problem::new(affected, condition, now)
}

/// Returns the condition of a certificate that has expired or expires soon. The share of the
/// lifetime keeps a short-lived certificate, which is renewed automatically, from being a permanent
/// problem.
fn certificate_expiry(
    certificate: &CertificateValidity,
    now: LogTime,
    config: &NodeConfig,
) -> Option<Condition> {
    let CertificateValidity {
        name,
        not_before,
        not_after,
    } = certificate;
    let between =
        |earlier: LogTime, later: LogTime| Duration::from_millis(later.millis_since(earlier));
    let kind = ProblemKind::CertificateExpiry;
    let remedy = "renew the certificate, and reload it";
    let condition = if now > *not_after {
        let age = approximate(between(*not_after, now));
        Condition::error(
            kind,
            format!("{name} expired {age} ago, so new connections fail"),
            remedy,
        )
    } else if between(now, *not_after)
        < config
            .certificate_validity_min
            .min(between(*not_before, *not_after) / 4)
    {
        Condition::warning(
            kind,
            format!(
                "{name} expires in {}",
                approximate(between(now, *not_after))
            ),
            remedy,
        )
    } else {
        return None;
    };
    Some(condition.subject(name))
}
