//! The metrics of the outbox, the timers and the sessions.

use std::time::Duration;

use quorate_replica::internal::{OutboxReport, Statistics};

use crate::metrics::Metrics;
use crate::metrics::catalog::{Description, Series};

/// The values of the gauges of the outbox, the timers and the sessions.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ServiceGauges {
    pub(crate) outbox_wait: Duration,
    pub(crate) timer_overdue: Duration,
    pub(crate) sessions: usize,
    pub(crate) session_bytes: usize,
}

/// The gauges, in the order of [`ServiceGauges::values`].
pub(super) const SERVICE_GAUGES: [Description; 4] = [
    Description {
        name: "quorate_outbox_wait_seconds",
        help: "Time for which this node has tried to deliver the oldest event.",
    },
    Description {
        name: "quorate_timer_overdue_seconds",
        help: "Time by which the earliest timer is overdue; at most the time for which this node has had a due timer.",
    },
    Description {
        name: "quorate_sessions",
        help: "Open client sessions; expired sessions count until the next request of any session.",
    },
    Description {
        name: "quorate_session_cached_bytes",
        help: "Responses that the sessions hold for retries.",
    },
];

impl ServiceGauges {
    /// Returns the value of each of [`SERVICE_GAUGES`].
    #[allow(clippy::cast_precision_loss, reason = "gauges are floats")]
    pub(super) const fn values(&self) -> [f64; SERVICE_GAUGES.len()] {
        [
            self.outbox_wait.as_secs_f64(),
            self.timer_overdue.as_secs_f64(),
            self.sessions as f64,
            self.session_bytes as f64,
        ]
    }
}

impl Metrics {
    /// Counts the delivery or the failure in a report of the outbox's deliverer.
    pub(crate) fn outbox_reported(&mut self, report: &OutboxReport) {
        match report {
            OutboxReport::Delivered(events) => self.add(Series::OutboxDeliveries, *events),
            OutboxReport::Failed(_) => self.add(Series::OutboxFailures, 1),
            OutboxReport::Oldest(_) | OutboxReport::Idle => {}
        }
    }

    /// Records the statistics of applied entries.
    pub(crate) fn applied(&mut self, statistics: Statistics) {
        self.add(Series::TimersFired, statistics.timers_fired);
        self.add(Series::SessionsExpired, statistics.removals.expired);
        self.add(Series::SessionsEvicted, statistics.removals.evicted);
        self.counts.set_service_gauges(ServiceGauges {
            sessions: statistics.sessions,
            session_bytes: statistics.session_bytes,
            ..self.counts.service_gauges()
        });
    }
}
