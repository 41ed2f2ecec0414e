//! [`Counts`]: the values that a node keeps without an exporter, and their form for the status
//! page.

use std::time::Duration;

use crate::metrics::catalog::{CACHED_BYTES, COUNTERS, SERVICE_COUNTERS, Series, WRITE_SECONDS};
use crate::metrics::family::{MetricFamily, MetricSample, MetricValue};
use crate::metrics::histogram::{Buckets, Histogram};
use crate::metrics::service::{SERVICE_GAUGES, ServiceGauges};

/// The buckets of the write latency, in seconds.
static WRITE_BUCKETS: Buckets<13> = [
    0.0001, 0.000_25, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0, 5.0,
];

/// The counters and the histogram of a node. A host has a value for each group, so the type is
/// small, and allocates only for an outbox, timers or sessions.
#[derive(Clone, Debug)]
pub(crate) struct Counts {
    service: Option<Box<ServiceCounts>>,
    counters: [u64; COUNTERS.len() - SERVICE_COUNTERS],
    /// The latency of writes to the log.
    writes: Histogram<13>,
    pub(super) cached_bytes: usize,
}

/// The values of the outbox, the timers and the sessions, which many groups never use.
#[derive(Clone, Copy, Default, Debug)]
struct ServiceCounts {
    counters: [u64; SERVICE_COUNTERS],
    gauges: ServiceGauges,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            service: None,
            counters: [0; COUNTERS.len() - SERVICE_COUNTERS],
            writes: Histogram::new(&WRITE_BUCKETS),
            cached_bytes: 0,
        }
    }
}

impl Counts {
    #[inline]
    pub(super) fn add(&mut self, series: Series, amount: u64) {
        let counter = match (series as usize).checked_sub(SERVICE_COUNTERS) {
            Some(position) => &mut self.counters[position],
            None => &mut self.service.get_or_insert_default().counters[series as usize],
        };
        // Prometheus treats a wrap as a restart.
        *counter = counter.wrapping_add(amount);
    }

    pub(crate) fn service_gauges(&self) -> ServiceGauges {
        let service = self.service.as_deref();
        service.map_or_default(|service| service.gauges)
    }

    pub(super) fn set_service_gauges(&mut self, gauges: ServiceGauges) {
        if gauges != self.service_gauges() {
            self.service.get_or_insert_default().gauges = gauges;
        }
    }

    pub(super) fn record_write(&mut self, latency: Duration) {
        self.writes.record(latency);
    }

    /// Returns the counters, the histogram and the gauges that the status lacks.
    pub(crate) fn families(&self) -> Vec<MetricFamily> {
        let mut families = Vec::<MetricFamily>::new();
        let service = self.service.as_deref().copied().unwrap_or_default();
        for (description, value) in SERVICE_GAUGES.into_iter().zip(service.gauges.values()) {
            families.push(MetricFamily::new(
                description,
                &[],
                MetricValue::Gauge(value),
            ));
        }
        let counts = service.counters.into_iter().chain(self.counters);
        for (&(description, labels), count) in COUNTERS.iter().zip(counts) {
            let value = MetricValue::counter(count);
            match families
                .last_mut()
                .filter(|last| last.name == description.name)
            {
                Some(last) => last.samples.push(MetricSample { labels, value }),
                None => families.push(MetricFamily::new(description, labels, value)),
            }
        }
        families.push(MetricFamily::new(WRITE_SECONDS, &[], self.writes.value()));
        let cached_bytes = MetricValue::gauge(self.cached_bytes as u64);
        families.push(MetricFamily::new(CACHED_BYTES, &[], cached_bytes));
        families
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_latency_buckets_are_cumulative_and_inclusive() {
        let mut counts = Counts::default();
        for micros in [0, 1000, 1001, 60_000_000] {
            counts.record_write(Duration::from_micros(micros));
        }
        let bounds = [
            0.0001, 0.000_25, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0, 5.0,
        ];
        let cumulative = [1, 1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3];
        let expected = MetricValue::Histogram {
            buckets: bounds.into_iter().zip(cumulative).collect(),
            count: 4,
            sum: Duration::from_micros(60_002_001).as_secs_f64(),
        };
        assert_eq!(counts.writes.value(), expected);
    }

    #[test]
    fn counts_of_10_000_groups_fit_into_3_mib() {
        assert!(
            10_000 * size_of::<Counts>() <= 3 << 20,
            "{} bytes for each group",
            size_of::<Counts>()
        );
    }
}
