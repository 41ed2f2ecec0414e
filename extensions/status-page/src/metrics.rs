//! Renders `/metrics`: the output of the service's own exporter, and the node's metrics.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};

use consensus_api::{ConnectionState, Role};
use node::{Health, MetricFamily, Status};

use crate::config::{MetricsText, StatusPageConfig};
use crate::source::Gauge;

/// Returns the exporter's output, followed by the metrics that `docs/monitoring.md` lists. Omits a metric that the exporter already has,
/// because a name may occur only once.
pub(crate) fn render<'a>(
    cluster: &str,
    status: &Status,
    health: &Health,
    families: &[MetricFamily],
    partition_gauges: impl Iterator<Item = &'a Gauge>,
    config: &StatusPageConfig,
) -> String {
    let exported = config.metrics.as_ref().map(MetricsText::render).unwrap_or_default();
    let mut page =
        Exposition::new(&exported, format!("cluster=\"{}\",node=\"{}\"", escaped(cluster), status.node));
    append_status(&mut page, status);
    for gauge in health.gauges() {
        let samples = gauge.samples.iter().map(|(labels, value)| ("", joined(labels), value));
        page.append(gauge.name, "gauge", gauge.help, samples);
    }
    for gauge in partition_gauges {
        let samples = gauge.samples.iter().map(|(labels, value)| ("", joined(labels), value));
        page.append(gauge.name, "gauge", gauge.help, samples);
    }
    for family in families {
        let samples =
            family.samples.iter().map(|sample| (sample.suffix, joined(&sample.labels), sample.value));
        page.append(family.name, family.kind, family.help, samples);
    }
    page.text
}

/// Appends the gauges that the status contains. A node that has stopped still has them.
fn append_status(page: &mut Exposition<'_>, status: &Status) {
    let is_leader = u64::from(status.role == Role::Leader);
    let gauges = [
        ("quorate_is_leader", "1 while this node leads, else 0.", is_leader),
        ("quorate_term", "Highest term known; the round of the ballot with Paxos.", status.generation.round),
        ("quorate_round", "The same as quorate_term, under its former name.", status.generation.round),
        ("quorate_last_index", "Last entry of this node's log.", status.last.0),
        ("quorate_commit_index", "Everything up to this entry is committed.", status.commit.0),
        ("quorate_applied_index", "Everything up to this entry is applied.", status.applied.0),
        ("quorate_snapshot_index", "Last entry covered by the newest snapshot.", status.snapshot.0),
        ("quorate_stopped", "1 once this node has stopped, else 0.", u64::from(status.stopped.is_some())),
    ];
    for (name, help, value) in gauges {
        page.append(name, "gauge", help, [("", String::new(), value)]);
    }
    let of_peer = |peer, value: u64| ("", joined(&[("peer", peer)]), value);
    let connected =
        status.connections.iter().map(|it| of_peer(it.peer, (it.reach == ConnectionState::Open).into()));
    page.append(
        "quorate_peer_connected",
        "gauge",
        "1 while frames to this peer get through, else 0.",
        connected,
    );
    let matched = status.peers.iter().map(|peer| of_peer(peer.peer, peer.matched.0));
    page.append(
        "quorate_peer_matched_index",
        "gauge",
        "The peer holds the leader's log up to here.",
        matched,
    );
}

/// A page in Prometheus' text format.
struct Exposition<'a> {
    text: String,
    /// The names in the exporter's output.
    exported: BTreeSet<&'a str>,
    /// The labels that every sample has.
    labels: String,
}

impl<'a> Exposition<'a> {
    fn new(exported: &'a str, labels: String) -> Self {
        // Samples count, too: an exporter may omit `# TYPE`, or name a counter there without `_total`.
        let lines = exported.lines().map(|line| line.strip_prefix("# TYPE ").unwrap_or(line));
        let names = lines.filter_map(|line| line.split([' ', '{']).next()).collect();
        let mut text = exported.to_owned();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        Self { text, exported: names, labels }
    }

    /// Appends a metric, unless the exporter has it. Each sample is the suffix of the name, the [`joined`] further labels, and the value.
    fn append(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        samples: impl IntoIterator<Item = (&'static str, String, impl Display)>,
    ) {
        if self.exported.contains(name) || self.exported.contains(format!("{name}_count").as_str()) {
            return;
        }
        for (position, (suffix, further, value)) in samples.into_iter().enumerate() {
            if position == 0 {
                let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            }
            let _ = writeln!(self.text, "{name}{suffix}{{{}{further}}} {value}", self.labels);
        }
    }
}

/// Formats labels whose values need no escaping. A comma precedes each label.
fn joined(labels: &[(&str, impl Display)]) -> String {
    labels.iter().fold(String::new(), |all, (name, value)| format!("{all},{name}=\"{value}\""))
}

/// Escapes a label value for Prometheus' text format.
pub(crate) fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_that_the_exporter_has_is_not_repeated() {
        for (exported, name, is_appended) in [
            ("# TYPE writes_total counter\nwrites_total{node=\"1\"} 3\n", "writes_total", false),
            ("# TYPE writes counter\nwrites_total 3\n", "writes_total", false),
            ("# TYPE write_seconds summary\n", "write_seconds", false),
            ("write_seconds_count{node=\"1\"} 3\n", "write_seconds", false),
            ("# TYPE my_writes_total counter\nmy_writes_total 3\n", "writes_total", true),
            ("# HELP jobs Unlike writes_total.\nwrites_total_bytes 3\n", "writes_total", true),
        ] {
            let mut page = Exposition::new(exported, "node=\"1\"".to_owned());
            page.append(name, "counter", "Help.", [("", String::new(), 7)]);
            assert_eq!(page.text != exported, is_appended, "{}", page.text);
        }
    }
}
