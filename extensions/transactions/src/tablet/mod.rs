//! [`Tablet`]: the state machine of one partition of a table. It is deterministic: its only clock input is log time.

mod locks;
mod ord_map;
mod outcomes;
#[cfg(test)]
pub(crate) mod tests;
mod version_map;
mod versions;

use std::time::Duration;

use bytes::Bytes;
use consensus_api::{ApplyContext, LogTime, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::Partition;
use serde::{Deserialize, Serialize};

use self::locks::Locks;
use self::outcomes::Outcomes;
use self::versions::Versions;
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{
    Access, Answer, Command, Commit, LEFTOVERS_MAX, Leftovers, Limits, Query, Reply, Resolution, Row, Step,
    TRANSACTION_BYTES_MAX, Verdict,
};
use crate::time::{HybridClock, HybridTime};

/// Number of old records that a command collects for each of its keys. A key adds fewer records than this.
const COLLECTED_PER_KEY: usize = 4;
/// Number of records that [`Step::Collect`] removes at once.
const COLLECTED_MAX: usize = 1024;
/// Number of additional records that a command removes while a byte limit is exceeded. Even the smallest records add up to more bytes
/// than a command can add.
const EXCESS_COLLECTED_MAX: usize = TRANSACTION_BYTES_MAX / 128;
/// Key count above which the tablet is applied on a thread instead of the node's task. A split visits all keys, and would delay heartbeats.
const INLINE_KEYS_MAX: usize = 1 << 16;
/// History size above which the tablet is applied on a thread. A split processes history faster than keys. The default
/// `history_bytes_max` is below this size.
const INLINE_HISTORY_BYTES_MAX: u64 = 80 << 20;

/// The state machine of one partition of a [`Table`](crate::Table): multi-version values, locks and commit decisions. Open
/// `Partitions<Tablet>` and pass it to the table; only the table creates commands.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub struct Tablet {
    versions: Versions,
    locks: Locks,
    outcomes: Outcomes,
    /// The clock's last value is the *closed timestamp*: only existing locks can still write at or before it.
    clock: HybridClock,
    /// Log time. A running maximum, because the upper half of a split continues in another log.
    now_ms: u64,
}

impl Tablet {
    /// Advances the clock to a coordinator's timestamp, unless the timestamp is too far ahead of log time, which follows a majority's clocks.
    fn observe(&mut self, time: HybridTime, limits: Limits) -> Result<(), Reply> {
        let ahead_max = Duration::from_millis(limits.clock_ahead_max_ms);
        self.clock.observe(time, LogTime(self.now_ms), ahead_max).map_err(Reply::ClockAhead)
    }

    /// Returns a timestamp above all that the tablet has observed. Log time is not used: it may be further ahead than any clock's bound,
    /// and a clock-bound wait would have to wait for it.
    fn tick(&mut self) -> HybridTime {
        self.clock.tick(LogTime::ZERO)
    }

    fn check_undecided(&self, attempt: &Attempt) -> Result<(), Reply> {
        self.outcomes.verdict_of(attempt).map_or(Ok(()), |verdict| Err(Reply::Decided(verdict)))
    }

    /// Checks that the versions that were read are still the newest, and that no lock conflicts.
    fn validate(&self, attempt: &Attempt, accesses: &[Access]) -> Result<(), Reply> {
        for access in accesses {
            if mutated("tablet/blind-write-ignores-locks") {
                let Some(_) = access.read else { continue };
            }
            if let Some(held_key) = self.locks.conflicting_lock(attempt, access) {
                return Err(Reply::Conflict(Some(held_key)));
            }
            let newest = || self.versions.at(&access.key, HybridTime::MAX).time;
            let mut has_changed = access.read.is_some_and(|read| read != newest());
            has_changed &= !mutated("tablet/reads-unchecked");
            if has_changed {
                return Err(Reply::Conflict(None));
            }
        }
        Ok(())
    }

    fn step(&mut self, step: Step, limits: Limits) -> Result<Reply, Reply> {
        match step {
            Step::Prepare { attempt, after, accesses } => {
                if !mutated("tablet/late-prepare-locks") {
                    self.check_undecided(&attempt)?;
                }
                self.observe(after.max(attempt.name.created_at), limits)?;
                self.validate(&attempt, &accesses)?;
                Ok(Reply::Prepared(self.lock(&attempt, accesses)))
            }
            Step::Commit { attempt, after, accesses, prepared, encoded_result } => {
                self.admit(&attempt, limits)?;
                let checked = self.observe(after, limits).and_then(|()| self.validate(&attempt, &accesses));
                // The coordinator releases the attempt's locks after this rejection, so the attempt must never commit.
                checked.inspect_err(|_| self.outcomes.record_ended(attempt.clone(), self.now_ms))?;
                let commit = Commit { number: attempt.number, time: self.tick(), encoded_result };
                for (key, write) in
                    accesses.into_iter().filter_map(|access| Some((access.key, access.write?)))
                {
                    self.versions.write(key, write, commit.time, self.now_ms);
                }
                self.outcomes.commit(attempt.name, commit.clone(), prepared, self.now_ms);
                Ok(Reply::Decided(Verdict::Committed(commit)))
            }
            Step::Abort(attempt) => {
                if !mutated("tablet/commit-aborted") {
                    self.admit(&attempt, limits)?;
                }
                if !mutated("tablet/abort-unrecorded") {
                    self.outcomes.record_ended(attempt, self.now_ms);
                }
                Ok(Reply::Decided(Verdict::Aborted))
            }
            Step::Withdraw(name) => self.withdraw(name, limits),
            Step::Close { moment: timestamp, .. } => self.observe(timestamp, limits).map(|()| Reply::Done),
            Step::Collect(_) => Ok(Reply::Done),
        }
    }

    /// Checks that the primary may decide the attempt. A name from the future is rejected without a record: evicting such a record later
    /// would expire all earlier names. The rejection is final only because the router executes a command at most once.
    fn admit(&mut self, attempt: &Attempt, limits: Limits) -> Result<(), Reply> {
        self.check_undecided(attempt)?;
        self.observe(attempt.name.created_at, limits)
    }

    fn lock(&mut self, attempt: &Attempt, mut accesses: Vec<Access>) -> HybridTime {
        if mutated("tablet/reads-not-locked") {
            accesses.retain(|access| access.write.is_some());
        }
        let time = self.tick();
        accesses.into_iter().for_each(|access| self.locks.acquire(attempt, access, time));
        time
    }

    fn withdraw(&mut self, name: TransactionName, limits: Limits) -> Result<Reply, Reply> {
        if let Some(verdict) = self.outcomes.verdict_of_name(&name) {
            return Ok(Reply::Decided(verdict));
        }
        self.observe(name.created_at, limits)?;
        self.outcomes.withdraw(name, self.now_ms);
        Ok(Reply::Decided(Verdict::Withdrawn))
    }

    fn finish(&mut self, attempt: Attempt, committed: Option<HybridTime>, limits: Limits) {
        self.locks.release(&attempt, |key, write| {
            if let Some(time) = committed {
                self.versions.write(key, write, time, self.now_ms);
            }
        });
        // The next write to these keys, including keys that were only read, must get a later timestamp than this commit.
        if !mutated("tablet/commit-time-ignored") {
            self.clock.advance(committed.unwrap_or_default());
        }
        // A name from the future has locked nothing, and gets no record.
        if self.observe(attempt.name.created_at, limits).is_ok() {
            self.outcomes.record_ended(attempt, self.now_ms);
        }
    }

    fn read(&self, keys: Vec<Bytes>, timestamp: Option<HybridTime>) -> Answer {
        let closed = self.clock.last();
        let mut is_open = timestamp.is_some_and(|timestamp| timestamp > closed);
        is_open &= !mutated("tablet/open-moment-read");
        let timestamp = timestamp.unwrap_or(HybridTime::MAX);
        if is_open {
            return Answer::Open;
        }
        if timestamp < self.versions.horizon() {
            return Answer::Collected(self.versions.horizon());
        }
        let row = |key: Bytes| {
            let mut intent = self.locks.intent(&key, timestamp);
            if mutated("tablet/intent-hidden") {
                intent = None;
            }
            Row { version: self.versions.at(&key, timestamp), intent, key }
        };
        Answer::Rows { closed, rows: keys.into_iter().map(row).collect() }
    }

    fn leftovers(&self, after: Option<&Attempt>) -> Leftovers {
        Leftovers {
            locks: self.locks.holders(after).take(LEFTOVERS_MAX).collect(),
            unsettled: self.outcomes.unsettled(after).take(LEFTOVERS_MAX).collect(),
            history_since_ms: self.versions.history_since_ms(),
            outcomes_since_ms: self.outcomes.since_ms(),
        }
    }
}

impl StateMachine for Tablet {
    type Command = Command;
    type Response = Reply;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Reply {
        self.now_ms = self.now_ms.max(at.time.0);
        let mut count = command.keys().count() * COLLECTED_PER_KEY;
        let Command { limits, resolutions, step } = command;
        if matches!(step, Step::Collect(_)) {
            count = count.max(COLLECTED_MAX);
        }
        self.versions.collect(self.now_ms, limits, count);
        self.outcomes.collect(self.now_ms, limits, count);
        for resolution in resolutions {
            match resolution {
                Resolution::Finish { attempt, committed, .. } => self.finish(attempt, committed, limits),
                Resolution::Settle(name) => self.outcomes.settle(name, self.now_ms),
            }
        }
        self.step(step, limits).unwrap_or_else(|refusal| refusal)
    }

    fn may_block(&self) -> bool {
        self.versions.key_count() > INLINE_KEYS_MAX
            || self.versions.history_bytes() > INLINE_HISTORY_BYTES_MAX
    }

    snapshot_with_serde!();
}

impl Queryable for Tablet {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Read { keys, moment: timestamp } => self.read(keys, timestamp),
            Query::Verdict(attempt) => Answer::Verdict(self.outcomes.verdict_of(&attempt)),
            Query::Holds(held_key) => Answer::Holds(self.locks.holds(&held_key.key, &held_key.holder)),
            Query::Leftovers(_) => Answer::Leftovers(self.leftovers(None)),
            Query::MoreLeftovers { after, .. } => Answer::Leftovers(self.leftovers(Some(&after))),
        }
    }
}

impl Partition for Tablet {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        command.keys()
    }

    fn query_keys(query: &Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        query.keys()
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        let mut upper = Self {
            versions: self.versions.split_off(at),
            locks: self.locks.split_off(at),
            outcomes: self.outcomes.split_off(at),
            clock: self.clock,
            now_ms: self.now_ms,
        };
        if mutated("split/locks-lost") {
            upper.locks = Locks::default();
        }
        if mutated("split/decisions-lost") {
            upper.outcomes = Outcomes::default();
        }
        upper
    }
}
