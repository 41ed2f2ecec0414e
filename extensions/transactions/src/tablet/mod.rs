//! [`Tablet`]: the state machine of one partition of a table. Pure: it has no clock but the log's.

mod locks;
mod outcomes;
mod tail_map;
#[cfg(test)]
pub(crate) mod tests;
mod version_map;
mod versions;

use std::time::Duration;

use consensus_api::{ApplyContext, LogTime, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::Partition;
use serde::{Deserialize, Serialize};

use self::locks::Locks;
use self::outcomes::Outcomes;
use self::versions::Versions;
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{
    Access, Answer, Chore, Command, Commit, LEFTOVERS_MAX, Leftovers, Limits, Query, Reply, Row, Step,
    TRANSACTION_BYTES_MAX, Verdict,
};
use crate::small_bytes::SmallBytes;
use crate::time::{HybridClock, HybridTime};

/// Each key of a command pays for collecting so many old records: more than it leaves behind.
const COLLECTED_PER_KEY: usize = 4;
/// The records that [`Step::Collect`] removes at once.
const COLLECTED_MAX: usize = 1024;
/// While a limit in bytes is exceeded, a command removes so many records more. However small they are, that is more than it can add.
const EXCESS_COLLECTED_MAX: usize = TRANSACTION_BYTES_MAX / 128;
/// A tablet with more keys leaves its node's task: a split visits them all, and would hold up heartbeats.
const INLINE_KEYS_MAX: usize = 1 << 16;
/// Likewise for its history, which a split gets through faster. The default `history_bytes_max` stays below this.
const INLINE_HISTORY_BYTES_MAX: u64 = 80 << 20;

/// One partition of a [`Table`](crate::Table): versions of values, locks, and decisions. Open `Partitions<Tablet>` and give them to the
/// table; only it makes commands.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub struct Tablet {
    versions: Versions,
    locks: Locks,
    outcomes: Outcomes,
    /// What it last showed is *closed*: no write at or before that will come, but from the locks that are there.
    clock: HybridClock,
    /// The log's time. A running maximum, because the upper half of a split continues in another log.
    now_ms: u64,
}

impl Tablet {
    /// Takes in a coordinator's time, unless it is too far ahead of the log's, which is that of a majority.
    fn observe(&mut self, time: HybridTime, limits: Limits) -> Result<(), Reply> {
        let ahead_max = Duration::from_millis(limits.clock_ahead_max_ms);
        self.clock.observe(time, LogTime(self.now_ms), ahead_max).map_err(Reply::ClockAhead)
    }

    /// A time after all that the tablet has seen. The log's time is no part of it: that may be further ahead than any clock's bound,
    /// and a clock-bound wait would have to wait it out.
    fn tick(&mut self) -> HybridTime {
        self.clock.tick(LogTime::ZERO)
    }

    fn undecided(&self, attempt: &Attempt) -> Result<(), Reply> {
        self.outcomes.of(attempt).map_or(Ok(()), |verdict| Err(Reply::Decided(verdict)))
    }

    /// Whether what was read is still the newest, and no lock is in the way.
    fn validate(&self, attempt: &Attempt, accesses: &[Access]) -> Result<(), Reply> {
        for access in accesses {
            if mutated("tablet/blind-write-ignores-locks") {
                let Some(_) = access.read else { continue };
            }
            if let Some(held) = self.locks.obstacle(attempt, access) {
                return Err(Reply::Conflict(Some(held)));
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
                    self.undecided(&attempt)?;
                }
                self.observe(after.max(attempt.name.born), limits)?;
                self.validate(&attempt, &accesses)?;
                Ok(Reply::Prepared(self.lock(&attempt, accesses)))
            }
            Step::Commit { attempt, after, accesses, prepared, answer } => {
                self.admit(&attempt, limits)?;
                let checked = self.observe(after, limits).and_then(|()| self.validate(&attempt, &accesses));
                // The coordinator frees its locks now, so this attempt must never commit.
                checked.inspect_err(|_| self.outcomes.end(attempt.clone(), self.now_ms))?;
                let commit = Commit { number: attempt.number, time: self.tick(), answer };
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
                    self.outcomes.end(attempt, self.now_ms);
                }
                Ok(Reply::Decided(Verdict::Aborted))
            }
            Step::Withdraw(name) => self.withdraw(name, limits),
            Step::Close { moment, .. } => self.observe(moment, limits).map(|()| Reply::Done),
            Step::Collect(_) => Ok(Reply::Done),
        }
    }

    /// Whether the home may decide about the attempt. A name from the future gets no record: making room for others would one day
    /// forget it, and with it refuse all names before it. That refusal is final only because the router carries a command out at most once.
    fn admit(&mut self, attempt: &Attempt, limits: Limits) -> Result<(), Reply> {
        self.undecided(attempt)?;
        self.observe(attempt.name.born, limits)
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
        if let Some(verdict) = self.outcomes.of_name(&name) {
            return Ok(Reply::Decided(verdict));
        }
        self.observe(name.born, limits)?;
        self.outcomes.withdraw(name, self.now_ms);
        Ok(Reply::Decided(Verdict::Withdrawn))
    }

    fn finish(&mut self, attempt: Attempt, committed: Option<HybridTime>, limits: Limits) {
        self.locks.release(&attempt, |key, write| {
            if let Some(time) = committed {
                self.versions.write(key, write, time, self.now_ms);
            }
        });
        // Whoever writes these keys next, also those that were only read, must come after this commit.
        if !mutated("tablet/commit-time-unheard") {
            self.clock.advance(committed.unwrap_or_default());
        }
        // A name from the future has locked nothing, and gets no record.
        if self.observe(attempt.name.born, limits).is_ok() {
            self.outcomes.end(attempt, self.now_ms);
        }
    }

    fn read(&self, keys: Vec<SmallBytes>, moment: Option<HybridTime>) -> Answer {
        let closed = self.clock.last();
        let mut is_open = moment.is_some_and(|moment| moment > closed);
        is_open &= !mutated("tablet/open-moment-read");
        let moment = moment.unwrap_or(HybridTime::MAX);
        if is_open {
            return Answer::Open;
        }
        if moment < self.versions.horizon() {
            return Answer::Collected(self.versions.horizon());
        }
        let row = |key: SmallBytes| {
            let mut intent = self.locks.intent(&key, moment);
            if mutated("tablet/intent-hidden") {
                intent = None;
            }
            Row { version: self.versions.at(&key, moment), intent, key }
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
        let Command { limits, chores, step } = command;
        if matches!(step, Step::Collect(_)) {
            count = count.max(COLLECTED_MAX);
        }
        self.versions.collect(self.now_ms, limits, count);
        self.outcomes.collect(self.now_ms, limits, count);
        for chore in chores {
            match chore {
                Chore::Finish { attempt, committed, .. } => self.finish(attempt, committed, limits),
                Chore::Settle(name) => self.outcomes.settle(name, self.now_ms),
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
            Query::Read { keys, moment } => self.read(keys, moment),
            Query::Verdict(attempt) => Answer::Verdict(self.outcomes.of(&attempt)),
            Query::Holds(held) => Answer::Holds(self.locks.holds(&held.key, &held.holder)),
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
