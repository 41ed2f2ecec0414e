//! Renders `/metrics`: the node's status as gauges, and the output of the service's own exporter.

use std::fmt::{Display, Write};

use consensus_api::{ConnectionState, Role};
use node::{Health, Status};

use crate::config::{MetricsText, StatusPageConfig};

/// Returns the exporter's output, followed by the status gauges that `docs/monitoring.md` lists. Omits a gauge that the exporter already
/// has, because a metric name may occur only once.
pub(crate) fn render(cluster: &str, status: &Status, health: &Health, config: &StatusPageConfig) -> String {
    let mut text = config.metrics.as_ref().map(MetricsText::render).unwrap_or_default();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let labels = format!("cluster=\"{}\",node=\"{}\"", escaped(cluster), status.node);
    let is_leader = u64::from(status.role == Role::Leader);
    let gauges = [
        ("quorate_is_leader", "1 while this node leads, else 0.", is_leader),
        ("quorate_term", "Highest term known; the round of the ballot with Paxos.", status.generation.round),
        ("quorate_last_index", "Last entry of this node's log.", status.last.0),
        ("quorate_commit_index", "Everything up to this entry is committed.", status.commit.0),
        ("quorate_applied_index", "Everything up to this entry is applied.", status.applied.0),
        ("quorate_snapshot_index", "Last entry covered by the newest snapshot.", status.snapshot.0),
        ("quorate_stopped", "1 once this node has stopped, else 0.", u64::from(status.stopped.is_some())),
    ];
    for (name, help, value) in gauges {
        append_gauge(&mut text, name, help, [(labels.clone(), value)]);
    }
    let peer_labels = |peer| format!("{labels},peer=\"{peer}\"");
    let connected = status.connections.iter().map(|connection| {
        (peer_labels(connection.peer), u64::from(connection.reach == ConnectionState::Open))
    });
    append_gauge(
        &mut text,
        "quorate_peer_connected",
        "1 while frames to this peer get through, else 0.",
        connected,
    );
    let matched = status.peers.iter().map(|peer| (peer_labels(peer.peer), peer.matched.0));
    append_gauge(
        &mut text,
        "quorate_peer_matched_index",
        "The peer holds the leader's log up to here.",
        matched,
    );
    for gauge in health.gauges() {
        let samples = gauge.samples.into_iter().map(|(further, value)| {
            let add = |all, (name, value)| format!("{all},{name}=\"{value}\"");
            (further.into_iter().fold(labels.clone(), add), value)
        });
        append_gauge(&mut text, gauge.name, gauge.help, samples);
    }
    text
}

/// Appends a gauge with its samples, unless `text` already has a gauge of that name.
fn append_gauge(
    text: &mut String,
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, impl Display)>,
) {
    let kind = format!("# TYPE {name} gauge\n");
    if text.contains(&kind) {
        return;
    }
    for (position, (labels, value)) in samples.into_iter().enumerate() {
        if position == 0 {
            let _ = write!(text, "# HELP {name} {help}\n{kind}");
        }
        let _ = writeln!(text, "{name}{{{labels}}} {value}");
    }
}

/// Escapes a label value for Prometheus' text format.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
