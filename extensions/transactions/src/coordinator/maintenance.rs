//! The part of a sweep that concerns every replica on this host: the host's memory limits, and
//! expired tickets and leases.
//!
//! The host measures its own replicas, but changes them only through their logs. All replicas of a
//! partition therefore stay equal, and follow the host with the tightest limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::{NodeId, Time};

use crate::coordinator::Coordinator;
use crate::coordinator::jobs::{Job, Jobs};
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Answer, Lease, Limits, Query, Step, TabletStatus, Usage};
use crate::route::Freshness;
use crate::tablet::collection::COLLECTED_BYTES_MIN;
use crate::time::millis;

/// The sequence of ticket renewals that the previous sweep found in each partition, by a key of the
/// partition.
pub(super) type Sequences = BTreeMap<Bytes, u64>;

/// Returns the highest limit for each of `sizes` that keeps their sum within `budget`, or `None` if
/// the sum is already within `budget`.
fn fair_limit(mut sizes: Vec<u64>, mut budget: u64) -> Option<u64> {
    sizes.sort_unstable();
    for (size, count) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
        if *size > budget / count {
            return Some(budget / count);
        }
        budget -= size;
    }
    None
}

/// Returns true if the history or the outcomes of a tablet take more than `bytes_max`.
const fn exceeds(status: &TabletStatus, bytes_max: u64) -> bool {
    status.history_bytes > bytes_max || status.outcome_bytes > bytes_max
}

impl Coordinator {
    /// Returns the memory, leases and tickets of the partition of `key`, from the nearest replica.
    pub(crate) async fn usage(&self, key: Bytes, deadline: Time) -> Result<Usage, Error> {
        let query = Query::Usage {
            key,
            now: self.wall(),
        };
        match self.query(query, Freshness::Any, deadline).await? {
            Answer::Usage(usage) => Ok(usage),
            _ => Err(Error::unexpected()),
        }
    }

    /// Checks all replicas on this host, and starts a job for each that needs a command. Returns
    /// the input of the next call.
    pub(super) async fn maintain(
        self: &Arc<Self>,
        sequences: &Sequences,
        jobs: &mut Jobs,
    ) -> Sequences {
        let Some((host, keys)) = self.route.hosted() else {
            return Sequences::new();
        };
        let mut tablets = self.usages(&keys).await;
        if self.evict_holds_if_full(&tablets).await {
            tablets = self.usages(&keys).await;
        }
        let statuses = || tablets.iter().map(|(_, usage)| usage.status);

        // A quarter of the budget is left for the writes until the next sweep.
        let budget = self.config.host_retention_bytes_max / 4 * 3;
        let mut limit = fair_limit(
            statuses()
                .flat_map(|status| [status.history_bytes, status.outcome_bytes])
                .collect(),
            budget,
        );
        if mutated("maintenance/budget-ignored") {
            limit = None;
        }
        let data_bytes: u64 = statuses()
            .map(|status| status.data_bytes + status.held_bytes)
            .sum();
        let is_full = self
            .config
            .host_data_bytes_max
            .is_some_and(|bytes_max| data_bytes > bytes_max);

        for (key, usage) in &tablets {
            if let Some(limit) = limit
                && exceeds(&usage.status, limit)
            {
                jobs.start(
                    Job::Trim(key.clone()),
                    self.clone().trim(key.clone(), limit),
                );
            }
            let step = self
                .alarm_step(host, is_full, key, usage)
                .or_else(|| expiry_step(key, usage, sequences));
            if let Some(step) = step {
                let this = self.clone();
                jobs.start(Job::Maintain(key.clone()), async move {
                    let _ = this.send(step, this.deadline()).await;
                });
            }
        }
        tablets
            .into_iter()
            .map(|(key, usage)| (key, usage.sequence))
            .collect()
    }

    /// Returns the usage of the partition of each key. Omits the partitions that do not respond.
    async fn usages(&self, keys: &[Bytes]) -> Vec<(Bytes, Usage)> {
        let usages = join_all(
            keys.iter()
                .map(|key| self.usage(key.clone(), self.short_deadline())),
        )
        .await;
        keys.iter()
            .zip(usages)
            .filter_map(|(key, usage)| Some((key.clone(), usage.ok()?)))
            .collect()
    }

    /// Ends the readers' holds if only held versions make this host exceed its limit, so that no
    /// reader stops the writes. Returns true in that case.
    async fn evict_holds_if_full(&self, tablets: &[(Bytes, Usage)]) -> bool {
        let sum = |bytes: fn(&TabletStatus) -> u64| {
            tablets
                .iter()
                .map(|(_, usage)| bytes(&usage.status))
                .sum::<u64>()
        };
        let data = sum(|status| status.data_bytes);
        let held = sum(|status| status.held_bytes);
        let Some(bytes_max) = self.config.host_data_bytes_max else {
            return false;
        };
        if !(data..data + held).contains(&bytes_max) {
            return false;
        }
        let holding = tablets
            .iter()
            .filter(|(_, usage)| usage.status.held_bytes > 0);
        join_all(
            holding.map(|(key, _)| self.send(Step::EvictHolds(key.clone()), self.short_deadline())),
        )
        .await;
        true
    }

    /// Returns the step that raises, renews or clears this host's alarm in a partition, if a step
    /// is due.
    fn alarm_step(&self, host: NodeId, is_full: bool, key: &Bytes, usage: &Usage) -> Option<Step> {
        let now = self.wall();
        let is_due = match usage.alarms.get(&host) {
            Some(lease) => {
                // An alarm is renewed after half of its lease.
                let half = Lease {
                    duration_ms: lease.duration_ms / 2,
                    ..*lease
                };
                !is_full || half.is_expired(now)
            }
            None => is_full,
        };
        let lease_ms = if is_full {
            millis(self.config.lease())
        } else {
            0
        };
        is_due.then(|| Step::Alarm {
            key: key.clone(),
            host,
            lease_ms,
        })
    }

    /// Collects the oldest history and outcomes of a partition until both are within `bytes_max`.
    /// One command removes a limited number.
    async fn trim(self: Arc<Self>, key: Bytes, bytes_max: u64) {
        let limits = self.config.limits();
        let deadline = self.short_deadline();
        let limits = Limits {
            history_bytes_max: limits.history_bytes_max.min(bytes_max),
            outcome_bytes_max: limits.outcome_bytes_max.min(bytes_max),
            ..limits
        };
        // Concurrent writes keep a busy partition slightly above the limit, so the number of
        // commands is fixed in advance.
        let Ok(Usage { status, .. }) = self.usage(key.clone(), deadline).await else {
            return;
        };
        let excess = status
            .history_bytes
            .max(status.outcome_bytes)
            .saturating_sub(bytes_max);
        for _ in 0..excess.div_ceil(COLLECTED_BYTES_MIN) {
            let is_sent = self
                .execute_with(Step::Collect(key.clone()), limits, deadline)
                .await
                .is_ok();
            let usage = self.usage(key.clone(), deadline).await;
            if !is_sent || !usage.is_ok_and(|usage| exceeds(&usage.status, bytes_max)) {
                return;
            }
        }
    }
}

/// Returns the step that removes the tickets that were not renewed since the previous sweep, or the
/// expired leases, if there are any.
fn expiry_step(key: &Bytes, usage: &Usage, sequences: &Sequences) -> Option<Step> {
    if let Some(sequence) = sequences.get(key)
        && let Some(oldest) = usage.oldest_renewal
        && oldest <= *sequence
    {
        return Some(Step::ExpireTickets {
            key: key.clone(),
            before: sequence.saturating_add(1),
        });
    }
    // Any command removes the expired leases.
    usage.has_expired_lease.then(|| Step::Collect(key.clone()))
}

#[cfg(test)]
mod tests {
    use quorate_testkit::Random;

    use super::*;

    #[test]
    fn fair_limit_is_highest_limit_within_budget() {
        let mut random = Random::new(1);
        for _ in 0..2000 {
            let sizes: Vec<u64> = (0..random.below(8)).map(|_| random.below(100)).collect();
            let budget = random.below(400);
            let sum_at = |limit: u64| sizes.iter().map(|size| *size.min(&limit)).sum::<u64>();
            match fair_limit(sizes.clone(), budget) {
                Some(limit) => assert!(
                    sum_at(limit) <= budget && sum_at(limit + 1) > budget,
                    "{sizes:?}"
                ),
                None => assert!(sum_at(u64::MAX) <= budget, "{sizes:?}"),
            }
        }
    }
}
