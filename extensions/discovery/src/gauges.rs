//! Metrics about the machines that gossip reports.

use std::collections::BTreeMap;

use quorate_node::internal::{Exposition, MetricValue};

use crate::machine::Machine;

/// A metric with one label besides `cluster`.
struct Gauge {
    name: &'static str,
    help: &'static str,
    label: &'static str,
    /// The value of `label`, and the gauge's value, of each sample.
    samples: Vec<(String, f64)>,
}

fn gauges(machines: &[Machine]) -> [Gauge; 2] {
    let count = |state: &str, is_in: fn(&Machine) -> bool| {
        (
            state.to_owned(),
            machines
                .iter()
                .filter(|machine| is_in(machine))
                .map(|_| 1.0)
                .fold(0.0, |a, b| a + b),
        )
    };
    let suspicion = |it: &Machine| {
        Some((
            it.node?.to_string(),
            it.suspected_for.unwrap_or_default().as_secs_f64(),
        ))
    };
    [
        Gauge {
            name: "quorate_discovery_machines",
            help: "Machines that gossip knows, by their state.",
            label: "state",
            samples: vec![
                count("alive", Machine::is_alive),
                count("suspected", |machine| machine.suspected_for.is_some()),
                count("left", |machine| machine.has_left),
            ],
        },
        Gauge {
            name: "quorate_discovery_suspected_seconds",
            help: "How long the machine of this node has been silent, if it is suspected; else 0.",
            label: "peer",
            // Deduplicate, because two machines may have had the same node ID, and a series must be
            // unique.
            samples: Vec::from_iter(
                machines
                    .iter()
                    .filter_map(suspicion)
                    .collect::<BTreeMap<_, _>>(),
            ),
        },
    ]
}

/// Renders the gauges in Prometheus' text format.
pub(crate) fn render(cluster: &str, machines: &[Machine]) -> String {
    let mut page = Exposition::with_labels(&[("cluster", cluster)]);
    for Gauge {
        name,
        help,
        label,
        samples,
    } in gauges(machines)
    {
        for (label_value, value) in samples {
            page.sample(
                name,
                help,
                &[(label, &label_value)],
                MetricValue::Gauge(value),
            );
        }
    }
    page.into_text()
}

/// Records the gauges with the service's `metrics` recorder.
#[cfg(feature = "metrics")]
pub(crate) fn record(cluster: &str, machines: &[Machine]) {
    for Gauge {
        name,
        help,
        label,
        samples,
    } in gauges(machines)
    {
        metrics::describe_gauge!(name, help);
        for (label_value, value) in samples {
            metrics::gauge!(name, "cluster" => cluster.to_owned(), label => label_value).set(value);
        }
    }
}
