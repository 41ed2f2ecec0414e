//! [`Outcomes`]: a tablet's records of decided transactions.
//!
//! A name is *withdrawn* if no attempt may ever commit under it.

use std::ops::Bound;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{Commit, Keys, Limits, Unsettled, Verdict};
use crate::tablet::collection::EXCESS_COLLECTED_MAX;
use crate::tablet::ord_map;
use crate::time::HybridTime;

/// Approximate memory of a record without its key and result.
const RECORD_BYTES: u64 = 160;

/// The decision records. The first decision about an attempt is final. Once a record expires, all
/// names of its age are rejected.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Outcomes {
    /// Commits, with the keys that secondaries may still have locked. These records never expire: a
    /// partition that was down for a week must still be able to apply the commit.
    #[serde(deserialize_with = "ord_map::deserialize")]
    unsettled: OrdMap<TransactionName, (Commit, Keys)>,
    /// The other names whose primary is this tablet, each with the log time of its record and its
    /// commit (`None` if withdrawn).
    #[serde(deserialize_with = "ord_map::deserialize")]
    settled: OrdMap<TransactionName, (u64, Option<Commit>)>,
    /// Attempts that were aborted or finished here, each with its log time. Their late commands
    /// have no effect.
    #[serde(deserialize_with = "ord_map::deserialize")]
    ended: OrdMap<Attempt, u64>,
    /// Approximate memory of `settled` and `ended`.
    bytes: u64,
    /// Names created before this timestamp have expired. The floor moves only past removed records,
    /// never to log time, so new names stay valid if log time jumps because most clocks were
    /// briefly wrong.
    floor: HybridTime,
}

/// The position of a record in the order of expiry. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RecordAge {
    /// The creation timestamp of the record's name.
    created_at: HybridTime,
    /// The log time of the record.
    at_ms: u64,
    /// True if the record is in `Outcomes::settled`, false if it is in `Outcomes::ended`.
    is_settled: bool,
}

/// Returns the approximate memory of a record.
fn bytes_of(name: &TransactionName, commit: Option<&Commit>) -> u64 {
    RECORD_BYTES
        + (name.primary.len() + commit.map_or(0, |commit| commit.encoded_result.len())) as u64
}

impl Outcomes {
    /// Returns the decision that applies to all attempts under `name`.
    pub(super) fn verdict_of_name(&self, name: &TransactionName) -> Option<Verdict> {
        if let Some((commit, _)) = self.unsettled.get(name) {
            return Some(Verdict::Committed(commit.clone()));
        }
        match self.settled.get(name) {
            Some((_, Some(commit))) => Some(Verdict::Committed(commit.clone())),
            Some((_, None)) => Some(Verdict::Withdrawn),
            None if name.created_at < self.floor => Some(Verdict::Forgotten { floor: self.floor }),
            None => None,
        }
    }

    /// Returns the decision about `attempt`, or `None` if it is undecided.
    pub(super) fn verdict_of(&self, attempt: &Attempt) -> Option<Verdict> {
        self.verdict_of_name(&attempt.name)
            .or_else(|| self.ended.get(attempt).map(|_| Verdict::Aborted))
    }

    /// Expires the names that were created up to `time`, and have no record here.
    pub(super) fn expire_names(&mut self, time: HybridTime) {
        self.floor = self.floor.max(time.next());
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_unsettled(&self, name: &TransactionName) -> bool {
        self.unsettled.contains_key(name)
    }

    /// Records a commit. `prepared` holds the keys that secondaries have locked, and is `None` if
    /// there is no secondary.
    pub(super) fn commit(
        &mut self,
        name: TransactionName,
        commit: Commit,
        prepared: Option<Keys>,
        now_ms: u64,
    ) {
        let mut is_settled = prepared.is_none();
        is_settled |= mutated("outcomes/unsettled-commit-expires");
        if is_settled {
            self.record_settled(name, Some(commit), now_ms);
        } else {
            self.unsettled
                .insert(name, (commit, prepared.unwrap_or_default()));
        }
    }

    /// Records that all secondaries have applied the commit under `name`, so that it may expire.
    pub(super) fn settle(&mut self, name: TransactionName, now_ms: u64) {
        if let Some((commit, _)) = self.unsettled.remove(&name) {
            self.record_settled(name, Some(commit), now_ms);
        }
    }

    pub(super) fn withdraw(&mut self, name: TransactionName, now_ms: u64) {
        self.record_settled(name, None, now_ms);
    }

    fn record_settled(&mut self, name: TransactionName, commit: Option<Commit>, now_ms: u64) {
        self.bytes += bytes_of(&name, commit.as_ref());
        self.settled.insert(name, (now_ms, commit));
    }

    /// Records that `attempt` was aborted or finished here. An expired name needs no record.
    pub(super) fn record_ended(&mut self, attempt: Attempt, now_ms: u64) {
        if attempt.name.created_at >= self.floor && !self.ended.contains_key(&attempt) {
            self.bytes += bytes_of(&attempt.name, None);
            self.ended.insert(attempt, now_ms);
        }
    }

    /// Returns the unsettled commits after `after`, oldest first.
    pub(super) fn unsettled(&self, after: Option<&Attempt>) -> impl Iterator<Item = Unsettled> {
        let start = after.map_or(Bound::Unbounded, |after| {
            Bound::Included(after.name.clone())
        });
        let commits =
            self.unsettled
                .range((start, Bound::Unbounded))
                .map(|(name, (commit, keys))| Unsettled {
                    attempt: Attempt {
                        name: name.clone(),
                        number: commit.number,
                    },
                    time: commit.time,
                    keys: keys.clone(),
                });
        commits.filter(move |commit| Some(&commit.attempt) > after)
    }

    /// Returns the next record to expire.
    fn oldest(&self) -> Option<RecordAge> {
        let settled = self.settled.get_min().map(|(name, (at_ms, _))| RecordAge {
            created_at: name.created_at,
            at_ms: *at_ms,
            is_settled: true,
        });
        let ended = self.ended.get_min().map(|(attempt, at_ms)| RecordAge {
            created_at: attempt.name.created_at,
            at_ms: *at_ms,
            is_settled: false,
        });
        settled.into_iter().chain(ended).min()
    }

    /// Returns the log time of the next record to expire.
    pub(super) fn since_ms(&self) -> Option<u64> {
        self.oldest().map(|oldest| oldest.at_ms)
    }

    /// Removes up to `count` expired records, and further records while the byte limit is exceeded.
    pub(super) fn collect(&mut self, now_ms: u64, limits: Limits, count: usize) {
        for removed in 0..count + EXCESS_COLLECTED_MAX {
            let Some(RecordAge {
                created_at,
                at_ms,
                is_settled,
            }) = self.oldest()
            else {
                return;
            };
            let is_due = removed < count && now_ms.saturating_sub(at_ms) >= limits.outcome_ms;
            if !is_due && self.bytes <= limits.outcome_bytes_max {
                return;
            }
            if !mutated("outcomes/floor-stays") {
                self.floor = self.floor.max(created_at.next());
            }
            let freed = if is_settled {
                ord_map::pop_first(&mut self.settled)
                    .map(|(name, (_, commit))| bytes_of(&name, commit.as_ref()))
            } else {
                ord_map::pop_first(&mut self.ended)
                    .map(|(attempt, _)| bytes_of(&attempt.name, None))
            };
            self.bytes = self.bytes.saturating_sub(freed.unwrap_or(0));
        }
    }

    /// Moves the decisions whose primary key is at or above `at`. Both halves keep `ended`, because
    /// either may receive a late command.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let unsettled = ord_map::take_where(&mut self.unsettled, |name| *name.primary >= *at);
        let settled = ord_map::take_where(&mut self.settled, |name| *name.primary >= *at);
        let moved: u64 = settled
            .iter()
            .map(|(name, (_, commit))| bytes_of(name, commit.as_ref()))
            .sum();
        let shared: u64 = self
            .ended
            .iter()
            .map(|(attempt, _)| bytes_of(&attempt.name, None))
            .sum();
        self.bytes = self.bytes.saturating_sub(moved);
        Self {
            unsettled,
            settled,
            ended: self.ended.clone(),
            bytes: moved + shared,
            floor: self.floor,
        }
    }
}
