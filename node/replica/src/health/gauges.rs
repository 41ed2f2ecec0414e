//! [`HealthGauge`]: the metrics of the health model.

use std::time::Duration;

use quorate_consensus_api::health::{ProblemKind, Severity};

use crate::health::Health;

/// A gauge of the health model, as a member exports it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HealthGauge {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's description.
    pub help: &'static str,
    /// Each value, with the labels that it has in addition to `cluster` and `node`.
    pub samples: Vec<(Vec<(&'static str, &'static str)>, i64)>,
}

impl Health {
    /// Returns the gauges that the observer exports. The set of labels never changes, so no series
    /// goes stale.
    pub fn gauges(&self) -> Vec<HealthGauge> {
        let to_value = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let own = self.own_report();
        let disk = own.and_then(|own| own.disk);
        let member = self.member(self.observer);
        let expiry = own.and_then(|own| {
            own.certificates
                .iter()
                .map(|certificate| certificate.not_after.0 / 1000)
                .min()
        });
        let plain = [
            (
                "quorate_lag_entries",
                "Committed entries that this node lacks; 0 while it keeps up.",
                member.map(|member| member.lag_entries),
            ),
            (
                "quorate_data_bytes",
                "Size of the log and the snapshots; only with a log in files.",
                disk.map(|disk| disk.data_bytes),
            ),
            (
                "quorate_disk_free_bytes",
                "Free space on the log's disk; only with a log in files.",
                disk.map(|disk| disk.free_bytes),
            ),
            (
                "quorate_disk_capacity_bytes",
                "Size of the log's file system; only with a log in files.",
                disk.map(|disk| disk.capacity_bytes),
            ),
            (
                "quorate_certificate_expiry_timestamp_seconds",
                "Unix time at which the first certificate expires; only with TLS.",
                expiry,
            ),
            (
                "quorate_archives",
                "Archives of the cluster that are monitored.",
                Some(self.archive_lags.len() as u64),
            ),
            (
                "quorate_archive_lag_seconds",
                "Greatest lag of a monitored archive; 0 without an archive.",
                Some(self.archive_lags.iter().max().map_or(0, Duration::as_secs)),
            ),
        ];
        let gauge = |name, help, value| HealthGauge {
            name,
            help,
            samples: vec![(Vec::new(), value)],
        };
        let tolerated = self
            .failures_tolerated()
            .map_or(-1, |failures| to_value(failures as u64));
        let help = "Further voters that may fail; -1 if less than a majority is healthy.";
        let mut gauges = vec![
            self.problem_gauge(),
            gauge("quorate_failures_tolerated", help, tolerated),
            gauge(
                "quorate_log_time_ahead_seconds",
                "Time by which log time is ahead of the members' wall clocks; negative if it is behind.",
                own.map_or(0, |own| own.log_time_ahead_ms / 1000),
            ),
        ];
        gauges.extend(
            plain
                .into_iter()
                .filter_map(|(name, help, value)| Some(gauge(name, help, to_value(value?)))),
        );
        gauges
    }

    fn problem_gauge(&self) -> HealthGauge {
        let severities = [(Severity::Error, "error"), (Severity::Warning, "warning")];
        let samples = ProblemKind::ALL.iter().flat_map(|kind| {
            severities.map(|(severity, name)| {
                let problems = self
                    .problems
                    .iter()
                    .filter(|problem| problem.kind == *kind && problem.severity == severity);
                (
                    vec![("kind", kind.name()), ("severity", name)],
                    problems.map(|_| 1).sum(),
                )
            })
        });
        let help = "Current problems of the cluster, as this node sees them.";
        HealthGauge {
            name: "quorate_problems",
            help,
            samples: samples.collect(),
        }
    }
}
