//! Tests that idle metrics are touched, so that exporters do not drop them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{CounterFn, Key, KeyName, Metadata, Recorder, SharedString, with_local_recorder};

use super::*;
use crate::fixtures::identity;

/// A recorder that counts the updates of the election counter.
#[derive(Default)]
struct CountingRecorder(Arc<UpdateCount>);

#[derive(Default)]
struct UpdateCount(AtomicU64);

impl CounterFn for UpdateCount {
    fn increment(&self, _: u64) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn absolute(&self, _: u64) {}
}

impl Recorder for CountingRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        if key.name() == "quorate_elections_total" {
            Counter::from_arc(self.0.clone())
        } else {
            Counter::noop()
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn idle_counter_is_touched_for_a_week() {
    let recorder = CountingRecorder::default();
    with_local_recorder(&recorder, || {
        let mut exporter = Exporter::new(&identity(), None);
        let minutes = (0..7 * 24 * 60).map(|minute| Time::ZERO + Duration::from_secs(60 * minute));
        minutes.for_each(|now| assert!(exporter.touch(now)));
    });
    assert_eq!(recorder.0.0.load(Ordering::Relaxed), 7 * 24 * 60);
}
