//! [`Exposition`]: a page in Prometheus' text format.

use std::fmt::{Display, Write};

use crate::metrics::family::MetricSample;

/// The name and the value of a label.
type Label<'a> = (&'a str, &'a str);

/// A page in Prometheus' text format. It escapes the values of labels. Names and descriptions must
/// be constants that need no escaping.
#[derive(Default, Debug)]
pub struct Exposition {
    text: String,
    /// The labels that every sample begins with, in the form `a="1",b="2"`.
    common_labels: String,
}

impl Exposition {
    /// Creates a page on which every sample has `labels` before its own labels.
    pub fn with_labels(labels: &[Label<'_>]) -> Self {
        let mut common_labels = String::new();
        append_labels(&mut common_labels, labels);
        Self {
            text: String::new(),
            common_labels,
        }
    }

    /// Begins a metric, to which the result adds samples. `kind` is `counter`, `gauge` or
    /// `histogram`.
    pub fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        Family { page: self, name }
    }

    /// Appends a gauge with a single sample.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help).sample(&[], value);
    }

    /// Appends a counter with a single sample.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help).sample(&[], value);
    }

    /// Returns the page.
    pub fn into_text(self) -> String {
        self.text
    }
}

/// The metric that is being written to an [`Exposition`].
#[derive(Debug)]
pub struct Family<'a> {
    page: &'a mut Exposition,
    name: &'a str,
}

impl Family<'_> {
    /// Appends a sample.
    pub fn sample(&mut self, labels: &[Label<'_>], value: impl Display) {
        self.write_line("", labels, &[], &value);
    }

    /// Appends `samples`, such as those of a histogram. Each gets `labels` before its own labels.
    pub fn samples(&mut self, labels: &[Label<'_>], samples: &[MetricSample]) {
        for sample in samples {
            self.write_line(sample.suffix, labels, &sample.labels, &sample.value);
        }
    }

    fn write_line(
        &mut self,
        suffix: &str,
        labels: &[Label<'_>],
        further: &[Label<'_>],
        value: &dyn Display,
    ) {
        let mut list = self.page.common_labels.clone();
        append_labels(&mut list, labels);
        append_labels(&mut list, further);
        let name = self.name;
        let _ = if list.is_empty() {
            writeln!(self.page.text, "{name}{suffix} {value}")
        } else {
            writeln!(self.page.text, "{name}{suffix}{{{list}}} {value}")
        };
    }
}

/// Appends `labels` to a list of the form `a="1",b="2"`.
fn append_labels(list: &mut String, labels: &[Label<'_>]) {
    for (name, value) in labels {
        if !list.is_empty() {
            list.push(',');
        }
        list.push_str(name);
        list.push_str("=\"");
        for character in value.chars() {
            match character {
                '\\' => list.push_str("\\\\"),
                '"' => list.push_str("\\\""),
                '\n' => list.push_str("\\n"),
                _ => list.push(character),
            }
        }
        list.push('"');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_without_labels_has_no_braces() {
        let mut page = Exposition::default();
        page.counter("jobs_total", "Jobs.", 3);
        assert_eq!(
            page.into_text(),
            "# HELP jobs_total Jobs.\n# TYPE jobs_total counter\njobs_total 3\n"
        );
    }

    #[test]
    fn labels_follow_common_labels_and_are_escaped() {
        let mut page = Exposition::with_labels(&[("cluster", "a\"b\\c\nd"), ("node", "1")]);
        page.family("up", "gauge", "Up.")
            .sample(&[("peer", "2")], 0.5);
        let expected = r#"up{cluster="a\"b\\c\nd",node="1",peer="2"} 0.5"#;
        assert_eq!(page.into_text().lines().last(), Some(expected));
    }
}
