//! [`Usage`]: a replica's local counters of applied commands, and the last measurement of its size.
//! Nothing here is replicated.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use quorate_consensus_api::Time;
use quorate_lock::lock;

/// Age after which any command makes a measurement stale. A small command may delete many keys.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(60);
/// A measurement is stale once the commands since then have 1/8 of the measured size.
const GROWTH_DIVISOR: u64 = 8;

/// The counters of a replica since its start.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    commands: u64,
    command_bytes: u64,
    /// Number of steps and restored snapshots, each of which may replace much of the state.
    replacements: u64,
}

/// The size of a replica's state at some time.
#[derive(Clone, Copy)]
pub(super) struct Measurement {
    pub(super) bytes: u64,
    pub(super) time: Time,
    /// The counters before the measurement.
    pub(super) totals: Totals,
}

/// The counters and the cached size of a replica.
#[derive(Default)]
pub(super) struct Usage(Mutex<State>);

#[derive(Clone, Copy, Default)]
struct State {
    totals: Totals,
    /// The last measurement, which may be stale.
    measurement: Option<Measurement>,
}

impl Usage {
    pub(super) fn count_command(&self, bytes: usize) {
        let totals = &mut self.lock().totals;
        totals.commands += 1;
        totals.command_bytes += bytes as u64;
    }

    pub(super) fn count_replacement(&self) {
        self.lock().totals.replacements += 1;
    }

    pub(super) fn totals(&self) -> Totals {
        self.lock().totals
    }

    pub(super) fn cache(&self, measurement: Measurement) {
        self.lock().measurement = Some(measurement);
    }

    /// Returns the cached size in bytes, unless it is stale.
    pub(super) fn cached_bytes(&self, now: Time) -> Option<u64> {
        let State {
            totals,
            measurement,
        } = *self.lock();
        let Measurement {
            bytes,
            time,
            totals: before,
        } = measurement?;
        let has_changed_little = totals.command_bytes - before.command_bytes
            <= bytes / GROWTH_DIVISOR
            && now < time + MEASUREMENT_AGE_MAX;
        let is_fresh = totals.replacements == before.replacements
            && (totals.commands == before.commands || has_changed_little);
        is_fresh.then_some(bytes)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}
