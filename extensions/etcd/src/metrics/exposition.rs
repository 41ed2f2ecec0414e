//! [`Exposition`]: a page in Prometheus' text format.

use std::fmt::{Display, Write};

/// A page of metrics. Names, descriptions and labels come from this program, so they need no escaping.
#[derive(Default, Debug)]
pub(crate) struct Exposition(String);

impl Exposition {
    /// Begins a metric. Its samples must follow before the next metric begins.
    pub(crate) fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Appends a sample. `labels` is empty, or a list such as `a="1",b="2"`.
    pub(crate) fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let _ = if labels.is_empty() {
            writeln!(self.0, "{name} {value}")
        } else {
            writeln!(self.0, "{name}{{{labels}}} {value}")
        };
    }

    /// Appends a gauge without labels.
    pub(crate) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, "", value);
    }

    /// Appends a counter without labels.
    pub(crate) fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help);
        self.sample(name, "", value);
    }

    pub(crate) fn into_text(self) -> String {
        self.0
    }
}
