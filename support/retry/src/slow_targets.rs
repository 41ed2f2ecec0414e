//! [`SlowTargets`]: the targets that a client's requests try last, because they were slow.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::Time;

use crate::FailureKind;

/// The time for which a target is avoided, as a multiple of the time that its failed attempt took.
/// A target that stays slow then costs a caller less than 10% of its time.
const AVOIDANCE_FACTOR: u32 = 10;
/// Minimum time for which a target is avoided.
const AVOIDANCE_MIN: Duration = Duration::from_secs(1);

/// The targets that have recently timed out or lagged. It outlives the requests of a client.
#[derive(Debug)]
pub struct SlowTargets<K> {
    /// The time until which each target is avoided.
    avoided: BTreeMap<K, Time>,
}

impl<K> Default for SlowTargets<K> {
    fn default() -> Self {
        Self {
            avoided: BTreeMap::new(),
        }
    }
}

impl<K: Ord> SlowTargets<K> {
    /// Records an attempt from `began` until `now` that has failed. A quick failure costs little,
    /// so it counts only if the target says that it lags. Returns the time until which the target
    /// is avoided because of this attempt.
    pub fn record_failure(&mut self, target: K, kind: FailureKind, began: Time, now: Time) -> Time {
        let period = now.since(began).saturating_mul(AVOIDANCE_FACTOR);
        let is_slow = period >= AVOIDANCE_MIN || kind == FailureKind::Lagging;
        if !is_slow || kind == FailureKind::Permanent {
            return now;
        }
        let until = now + period.max(AVOIDANCE_MIN);
        self.avoided.retain(|_, known| now < *known);
        let known = self.avoided.entry(target).or_default();
        *known = until.max(*known);
        until
    }

    /// Returns whether requests should try the other targets before `target`.
    pub fn is_avoided(&self, target: &K, now: Time) -> bool {
        self.avoided.get(target).is_some_and(|until| now < *until)
    }

    /// Records that `target` has served a request.
    pub fn record_success(&mut self, target: &K) {
        self.avoided.remove(target);
    }
}
