//! [`Exposition`]: a page in Prometheus' text format.

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

use crate::metrics::family::MetricValue;

/// The name and the value of a label.
type Label<'a> = (&'a str, &'a str);

/// A page in Prometheus' text format.
#[derive(Default, Debug)]
pub struct Exposition {
    families: Vec<MetricFamily>,
    /// The labels that every sample begins with.
    common_labels: Vec<LabelPair>,
}

impl Exposition {
    /// Creates a page on which every sample has `labels` before its own labels.
    pub fn with_labels(labels: &[Label<'_>]) -> Self {
        Self {
            families: Vec::new(),
            common_labels: labels.iter().map(label_pair).collect(),
        }
    }

    /// Appends a sample. The samples of a metric must be consecutive, and of the same kind.
    pub fn sample(&mut self, name: &str, help: &str, labels: &[Label<'_>], value: MetricValue) {
        let (kind, mut metric) = metric(value);
        let common_labels = self.common_labels.iter().cloned();
        metric.set_label(common_labels.chain(labels.iter().map(label_pair)).collect());
        match self.families.last_mut() {
            Some(family) if family.name() == name => family.mut_metric().push(metric),
            _ => {
                let mut family = MetricFamily::default();
                family.set_name(name.to_owned());
                family.set_help(help.to_owned());
                family.set_field_type(kind);
                family.set_metric(vec![metric]);
                self.families.push(family);
            }
        }
    }

    /// Appends a gauge with a single sample.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<i128>) {
        self.sample(name, help, &[], MetricValue::gauge(value));
    }

    /// Appends a counter with a single sample.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.sample(name, help, &[], MetricValue::counter(value));
    }

    /// Returns the page.
    pub fn into_text(self) -> String {
        TextEncoder
            .encode_to_string(&self.families)
            .expect("each family has a name and a sample")
    }
}

fn label_pair(&(name, value): &Label<'_>) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_owned());
    pair
}

fn metric(value: MetricValue) -> (MetricType, Metric) {
    let mut metric = Metric::default();
    let kind = match value {
        MetricValue::Counter(number) => {
            let mut counter = Counter::default();
            counter.set_value(number);
            metric.set_counter(counter);
            MetricType::COUNTER
        }
        MetricValue::Gauge(number) => {
            let mut gauge = Gauge::default();
            gauge.set_value(number);
            metric.set_gauge(gauge);
            MetricType::GAUGE
        }
        MetricValue::Histogram {
            buckets,
            count,
            sum,
        } => {
            let mut histogram = Histogram::default();
            histogram.set_bucket(buckets.into_iter().map(bucket).collect());
            histogram.set_sample_count(count);
            histogram.set_sample_sum(sum);
            metric.set_histogram(histogram);
            MetricType::HISTOGRAM
        }
    };
    (kind, metric)
}

fn bucket((bound, count): (f64, u64)) -> Bucket {
    let mut bucket = Bucket::default();
    bucket.set_upper_bound(bound);
    bucket.set_cumulative_count(count);
    bucket
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dashboards and alerts depend on the names, on the types, and on the text of `le`.
    #[test]
    fn page_has_names_types_and_labels_as_given() {
        let mut page = Exposition::with_labels(&[("cluster", "a\"b\\c\nd")]);
        page.counter("jobs_total", "Jobs.", 3);
        page.sample("up", "Up.", &[("peer", "2")], MetricValue::Gauge(0.5));
        page.sample("up", "Up.", &[("peer", "3")], MetricValue::gauge(true));
        let histogram = MetricValue::Histogram {
            buckets: vec![(0.0001, 1), (1.0, 2)],
            count: 3,
            sum: 3.25,
        };
        page.sample("h", "Help.", &[("To", "a")], histogram);
        let expected = r#"# HELP jobs_total Jobs.
# TYPE jobs_total counter
jobs_total{cluster="a\"b\\c\nd"} 3
# HELP up Up.
# TYPE up gauge
up{cluster="a\"b\\c\nd",peer="2"} 0.5
up{cluster="a\"b\\c\nd",peer="3"} 1
# HELP h Help.
# TYPE h histogram
h_bucket{cluster="a\"b\\c\nd",To="a",le="0.0001"} 1
h_bucket{cluster="a\"b\\c\nd",To="a",le="1"} 2
h_bucket{cluster="a\"b\\c\nd",To="a",le="+Inf"} 3
h_sum{cluster="a\"b\\c\nd",To="a"} 3.25
h_count{cluster="a\"b\\c\nd",To="a"} 3
"#;
        assert_eq!(page.into_text(), expected);
    }
}
