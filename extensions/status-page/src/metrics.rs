//! Renders `/metrics`: the output of the service's own exporter, and the node's metrics.

use std::collections::BTreeSet;

use quorate_consensus_api::{ConnectionState, NodeId, Role};
use quorate_node::internal::{Exposition, MetricFamily, MetricValue};
use quorate_node::{Health, Status};

use crate::config::{MetricsText, StatusPageConfig};
use crate::source::Gauge;

/// Returns the exporter's output, followed by the metrics that `docs/metrics.md` lists. Omits a
/// metric that the exporter already has, because a name may occur only once.
pub(crate) fn render<'a>(
    cluster: &str,
    status: &Status,
    health: &Health,
    families: &[MetricFamily],
    partition_gauges: impl Iterator<Item = &'a Gauge>,
    config: &StatusPageConfig,
) -> String {
    let exported = config.metrics.as_ref().map_or_default(MetricsText::render);
    let mut page = Page::new(
        &exported,
        &[("cluster", cluster), ("node", &status.node.to_string())],
    );
    append_status(&mut page, status);
    for gauge in health.gauges() {
        page.gauge(gauge.name, gauge.help, &gauge.samples);
    }
    for gauge in partition_gauges {
        page.gauge(gauge.name, gauge.help, &gauge.samples);
    }
    for family in families {
        for sample in &family.samples {
            page.sample(
                family.name,
                family.help,
                sample.labels,
                sample.value.clone(),
            );
        }
    }
    page.into_text()
}

/// Appends the gauges that the status contains. A node that has stopped still has them.
fn append_status(page: &mut Page<'_>, status: &Status) {
    let is_leader = u64::from(status.role == Role::Leader);
    let gauges = [
        (
            "quorate_is_leader",
            "1 while this node leads, else 0.",
            is_leader,
        ),
        (
            "quorate_term",
            "Highest term known; the round of the ballot with Paxos.",
            status.generation.round,
        ),
        (
            "quorate_round",
            "The same as quorate_term, under its former name.",
            status.generation.round,
        ),
        (
            "quorate_last_index",
            "Last entry of this node's log.",
            status.last.0,
        ),
        (
            "quorate_commit_index",
            "Everything up to this entry is committed.",
            status.commit.0,
        ),
        (
            "quorate_applied_index",
            "Everything up to this entry is applied.",
            status.applied.0,
        ),
        (
            "quorate_snapshot_index",
            "Last entry covered by the newest snapshot.",
            status.snapshot.0,
        ),
        (
            "quorate_stopped",
            "1 once this node has stopped, else 0 (status page only).",
            u64::from(status.stopped.is_some()),
        ),
    ];
    for (name, help, value) in gauges {
        page.gauge(name, help, &[(Vec::new(), value)]);
    }
    let connected: Vec<_> = status
        .connections
        .iter()
        .map(|it| (it.peer, u64::from(it.reach == ConnectionState::Open)))
        .collect();
    page.peer_gauge(
        "quorate_peer_connected",
        "1 while frames to this peer get through, else 0 (status page only).",
        &connected,
    );
    let matched: Vec<_> = status
        .peers
        .iter()
        .map(|peer| (peer.peer, peer.matched.0))
        .collect();
    page.peer_gauge(
        "quorate_peer_matched_index",
        "On the leader: the peer holds the log up to this entry (status page only).",
        &matched,
    );
}

/// The output of the service's exporter, followed by those of the node's metrics that it lacks. A
/// metric without samples is omitted.
struct Page<'a> {
    exported: &'a str,
    /// The names in `exported`.
    exported_names: BTreeSet<&'a str>,
    own: Exposition,
}

impl<'a> Page<'a> {
    /// Creates a page on which each of the node's samples has `labels`.
    fn new(exported: &'a str, labels: &[(&str, &str)]) -> Self {
        // Samples count, too: an exporter may omit `# TYPE`, or name a counter there without
        // `_total`.
        let lines = exported
            .lines()
            .map(|line| line.strip_prefix("# TYPE ").unwrap_or(line));
        let exported_names = lines
            .filter_map(|line| line.split([' ', '{']).next())
            .collect();
        Self {
            exported,
            exported_names,
            own: Exposition::with_labels(labels),
        }
    }

    /// Appends a sample, unless the exporter has its metric.
    fn sample(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: MetricValue) {
        let histogram_count = format!("{name}_count");
        if !self.exported_names.contains(name)
            && !self.exported_names.contains(histogram_count.as_str())
        {
            self.own.sample(name, help, labels, value);
        }
    }

    /// Appends a gauge. Each sample consists of its further labels and its value.
    fn gauge(
        &mut self,
        name: &str,
        help: &str,
        samples: &[(Vec<(&str, &str)>, impl Into<i128> + Copy)],
    ) {
        for (labels, value) in samples {
            self.sample(name, help, labels, MetricValue::gauge(*value));
        }
    }

    /// Appends a gauge with the label `peer`.
    fn peer_gauge(&mut self, name: &str, help: &str, samples: &[(NodeId, u64)]) {
        for (peer, value) in samples {
            self.sample(
                name,
                help,
                &[("peer", &peer.to_string())],
                MetricValue::gauge(*value),
            );
        }
    }

    fn into_text(self) -> String {
        let mut text = self.exported.to_owned();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text + &self.own.into_text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_that_the_exporter_has_is_not_repeated() {
        for (exported, name, is_appended) in [
            (
                "# TYPE writes_total counter\nwrites_total{node=\"1\"} 3\n",
                "writes_total",
                false,
            ),
            (
                "# TYPE writes counter\nwrites_total 3\n",
                "writes_total",
                false,
            ),
            ("# TYPE write_seconds summary\n", "write_seconds", false),
            (
                "write_seconds_count{node=\"1\"} 3\n",
                "write_seconds",
                false,
            ),
            (
                "# TYPE my_writes_total counter\nmy_writes_total 3\n",
                "writes_total",
                true,
            ),
            (
                "# HELP jobs Unlike writes_total.\nwrites_total_bytes 3\n",
                "writes_total",
                true,
            ),
        ] {
            let mut page = Page::new(exported, &[("node", "1")]);
            page.gauge(name, "Help.", &[(Vec::new(), 7)]);
            let text = page.into_text();
            assert_eq!(text != exported, is_appended, "{text}");
        }
    }
}
