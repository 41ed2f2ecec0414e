//! [`Tablet`]: the state machine of one partition of a table. It is deterministic: its only clock
//! input is log time.
//!
//! The tablet is a participant of two-phase commit. As a transaction's primary it records the
//! decision. As a secondary it locks keys until that decision. A function that returns
//! `Result<_, Reply>` or `Result<_, Answer>` returns a rejection as its error, which is sent like
//! any other response.

pub(crate) mod collection;
mod format;
mod holds;
mod load;
mod locks;
mod ord_map;
mod outcomes;
mod queues;
mod range_locks;
mod reads;
#[cfg(test)]
pub(crate) mod tests;
mod usage;
mod validation;
mod version_map;
mod versions;

use std::collections::BTreeMap;
use std::convert::identity;
use std::time::Duration;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_consensus_api::{
    ApplyContext, LogTime, NodeId, Queryable, StateMachine, snapshot_with_serde,
};
use quorate_partitions::{Impediment, Key, KeyRange, Partition};
use serde::{Deserialize, Serialize};

use self::collection::{COLLECTED_MAX, COLLECTED_PER_KEY};
use self::format::{Tablet0, Tablet1};
use self::holds::Holds;
use self::load::Load;
use self::locks::Locks;
use self::outcomes::Outcomes;
use self::queues::Queues;
use self::range_locks::RangeLocks;
use self::validation::Phase;
use self::versions::Versions;
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{
    Access, Answer, Command, Commit, Conditions, HeldKey, HoldScope, Keys, LISTED_LOCKS_MAX, Lease,
    Limits, Query, QueueAction, Refusal, Reply, Resolution, Step, Verdict,
};
use crate::range::covers;
use crate::time::{HybridClock, HybridTime};

/// Key count above which the tablet is applied on a thread instead of the node's task. A split
/// visits all keys, and would delay heartbeats.
const INLINE_KEYS_MAX: usize = 1 << 16;
/// History size above which the tablet is applied on a thread. A split processes history faster
/// than keys. The default `history_bytes_max` is below this size.
const INLINE_HISTORY_BYTES_MAX: u64 = 80 << 20;

/// The state machine of one partition of a [`Table`](crate::Table): multi-version values, locks and
/// commit decisions. Open `Partitions<Tablet>` and pass it to the table; only the table creates
/// commands.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub struct Tablet {
    /// The values of the keys, with their history.
    versions: Versions,
    /// The locks on keys, with the prepared writes.
    locks: Locks,
    /// The decisions about transactions.
    outcomes: Outcomes,
    /// The clock's last value is the *closed timestamp*: only existing locks can still write at or
    /// before it.
    clock: HybridClock,
    /// Log time. A running maximum, because the upper half of a split continues in another log.
    now_ms: u64,
    /// The locks on scanned ranges.
    range_locks: RangeLocks,
    /// The ranges that the secondaries of unsettled commits may still have locked.
    #[serde(deserialize_with = "ord_map::deserialize")]
    prepared_ranges: OrdMap<TransactionName, Vec<KeyRange>>,
    /// The coordinators that wait for contended keys.
    queues: Queues,
    /// The timestamps that stay readable for long scans and backups.
    holds: Holds,
    /// The hosts that have a replica of this tablet and are full. The data does not grow while
    /// there is an alarm.
    alarms: BTreeMap<NodeId, Lease>,
    /// The current or the last bulk load.
    load: Option<Load>,
}

/// The fields of a [`Step::Commit`] or a [`Step::CommitIf`].
struct CommitRequest {
    attempt: Attempt,
    /// The timestamp that the commit must exceed.
    after: HybridTime,
    accesses: Vec<Access>,
    conditions: Conditions,
    /// The keys that the secondaries have locked.
    prepared: Keys,
    /// The ranges that the secondaries have locked.
    prepared_ranges: Vec<KeyRange>,
    encoded_result: Bytes,
}

impl Tablet {
    /// Advances the clock to a coordinator's timestamp, unless the timestamp is too far ahead of
    /// log time, which follows a majority's clocks.
    fn observe(&mut self, time: HybridTime, limits: Limits) -> Result<(), Reply> {
        let ahead_max = Duration::from_millis(limits.clock_ahead_max_ms);
        self.clock
            .observe(time, LogTime(self.now_ms), ahead_max)
            .map_err(Reply::ClockAhead)
    }

    /// Returns a timestamp above all that the tablet has observed. Log time is not used: it may be
    /// further ahead than any clock's bound, and a clock-bound wait would have to wait for it.
    fn tick(&mut self) -> HybridTime {
        self.clock.tick(LogTime::ZERO)
    }

    /// Rejects an attempt that is already decided, with that decision.
    fn check_undecided(&self, attempt: &Attempt) -> Result<(), Reply> {
        match self.outcomes.verdict_of(attempt) {
            Some(verdict) => Err(Reply::Decided(verdict)),
            None => Ok(()),
        }
    }

    /// Applies a step. `now` is the log time of its entry, by which leases are measured.
    fn step(&mut self, step: Step, limits: Limits, now: LogTime) -> Result<Reply, Reply> {
        let lease = |duration_ms| Lease {
            renewed_ms: now.0,
            duration_ms,
        };
        match step {
            Step::Prepare {
                attempt,
                after,
                accesses,
            } => self.prepare(&attempt, after, accesses, Conditions::default(), limits),
            Step::PrepareIf {
                attempt,
                after,
                accesses,
                conditions,
            } => self.prepare(&attempt, after, accesses, *conditions, limits),
            Step::Commit {
                attempt,
                after,
                accesses,
                prepared,
                encoded_result,
            } => {
                let request = CommitRequest {
                    attempt,
                    after,
                    accesses,
                    conditions: Conditions::default(),
                    prepared,
                    prepared_ranges: Vec::new(),
                    encoded_result,
                };
                self.commit(request, limits)
            }
            Step::CommitIf {
                attempt,
                after,
                accesses,
                prepared,
                encoded_result,
                conditions,
                prepared_ranges,
            } => {
                let request = CommitRequest {
                    attempt,
                    after,
                    accesses,
                    conditions: *conditions,
                    prepared,
                    prepared_ranges,
                    encoded_result,
                };
                self.commit(request, limits)
            }
            Step::Abort(attempt) => self.abort(attempt, limits),
            Step::Withdraw(name) => self.withdraw(name, limits),
            Step::Close {
                moment: timestamp, ..
            } => self.observe(timestamp, limits).map(|()| Reply::Done),
            Step::Collect(_) => Ok(Reply::Done),
            Step::Queue {
                key,
                ticket,
                action,
            } => Ok(Reply::Queued(self.queues.apply(&key, ticket, action))),
            Step::ExpireTickets { before, .. } => {
                self.queues.expire(before);
                Ok(Reply::Done)
            }
            Step::Hold {
                id,
                moment: timestamp,
                lease_ms,
                ..
            } => self.hold(id, None, timestamp, lease(lease_ms), limits),
            Step::ScopedHold {
                id,
                moment: timestamp,
                lease_ms,
                scope,
                ..
            } => self.hold(id, Some(scope), timestamp, lease(lease_ms), limits),
            Step::EvictHolds(_) => {
                self.holds.evict_readers();
                Ok(Reply::Done)
            }
            Step::Alarm { host, lease_ms, .. } => {
                self.alarms.insert(host, lease(lease_ms));
                self.alarms.retain(|_, lease| lease.duration_ms > 0);
                Ok(Reply::Done)
            }
            Step::Load { id, action, .. } => self.apply_load(id, action, limits),
        }
    }

    /// As a secondary, validates the attempt and locks its keys and ranges, at a timestamp above
    /// `after`.
    fn prepare(
        &mut self,
        attempt: &Attempt,
        after: HybridTime,
        mut accesses: Vec<Access>,
        mut conditions: Conditions,
        limits: Limits,
    ) -> Result<Reply, Reply> {
        if !mutated("tablet/late-prepare-locks") {
            self.check_undecided(attempt)?;
        }
        self.observe(after.max(attempt.name.created_at), limits)?;
        self.validate(Phase::Prepare, attempt, &accesses, &conditions)?;
        if mutated("tablet/reads-not-locked") {
            accesses.retain(|access| access.write.is_some());
        }
        if mutated("tablet/ranges-not-locked") {
            conditions.ranges.clear();
        }
        let time = self.tick();
        for access in accesses {
            self.locks.acquire(attempt, access, time);
        }
        for part in conditions.ranges {
            self.range_locks.acquire(attempt, part, time);
        }
        Ok(Reply::Prepared(time))
    }

    /// As the primary, validates the attempt, applies its writes and records the decision.
    fn commit(&mut self, request: CommitRequest, limits: Limits) -> Result<Reply, Reply> {
        let CommitRequest {
            attempt,
            after,
            accesses,
            conditions,
            prepared,
            prepared_ranges,
            encoded_result,
        } = request;
        self.admit(&attempt, limits)?;
        let checked = self
            .observe(after, limits)
            .and_then(|()| self.validate(Phase::Commit, &attempt, &accesses, &conditions));
        // The coordinator releases the attempt's locks after this rejection, so the attempt must
        // never commit.
        if let Err(rejection) = checked {
            self.outcomes.record_ended(attempt, self.now_ms);
            return Err(rejection);
        }
        let commit = Commit {
            number: attempt.number,
            time: self.tick(),
            encoded_result,
        };
        for Access { key, write, .. } in accesses {
            if let Some(write) = write {
                self.versions.write(key, write, commit.time, self.now_ms);
            }
        }
        for ticket in conditions.tickets.iter().filter(|ticket| ticket.is_last) {
            self.queues
                .apply(&ticket.key, ticket.id, QueueAction::Leave);
        }
        let has_secondaries = !prepared.is_empty() || !prepared_ranges.is_empty();
        let prepared = has_secondaries.then_some(prepared);
        if !prepared_ranges.is_empty() {
            self.prepared_ranges
                .insert(attempt.name.clone(), prepared_ranges);
        }
        self.outcomes
            .commit(attempt.name, commit.clone(), prepared, self.now_ms);
        Ok(Reply::Decided(Verdict::Committed(commit)))
    }

    /// Creates or renews the hold `id`, which keeps `timestamp` readable in `scope`, or for all
    /// keys if there is no scope. A lease without duration releases the hold.
    fn hold(
        &mut self,
        id: u64,
        scope: Option<HoldScope>,
        timestamp: HybridTime,
        lease: Lease,
        limits: Limits,
    ) -> Result<Reply, Reply> {
        if lease.duration_ms == 0 {
            self.holds.release(id);
            return Ok(Reply::Done);
        }
        if self.is_loading() {
            return Err(Reply::Refused(Refusal::Loading));
        }
        let range = scope
            .as_ref()
            .map_or_else(KeyRange::all, |scope| scope.range.clone());
        if self.is_collected(timestamp, |held| covers(held, &range)) {
            return Err(Reply::Refused(Refusal::Collected(self.versions.horizon())));
        }
        self.observe(timestamp, limits)?;
        self.holds
            .renew(timestamp, id, scope, lease)
            .map(|()| Reply::Done)
            .map_err(Reply::Refused)
    }

    /// Checks that the primary may decide the attempt. A name from the future is rejected without a
    /// record: evicting such a record later would expire all earlier names. The rejection is final
    /// only because the router executes a command at most once.
    fn admit(&mut self, attempt: &Attempt, limits: Limits) -> Result<(), Reply> {
        self.check_undecided(attempt)?;
        self.observe(attempt.name.created_at, limits)
    }

    /// Aborts the attempt, unless it is decided.
    fn abort(&mut self, attempt: Attempt, limits: Limits) -> Result<Reply, Reply> {
        if !mutated("tablet/commit-aborted") {
            self.admit(&attempt, limits)?;
        }
        if !mutated("tablet/abort-unrecorded") {
            self.outcomes.record_ended(attempt, self.now_ms);
        }
        Ok(Reply::Decided(Verdict::Aborted))
    }

    /// Forbids all commits under `name`, unless an attempt has committed.
    fn withdraw(&mut self, name: TransactionName, limits: Limits) -> Result<Reply, Reply> {
        if let Some(verdict) = self.outcomes.verdict_of_name(&name) {
            return Ok(Reply::Decided(verdict));
        }
        self.observe(name.created_at, limits)?;
        self.outcomes.withdraw(name, self.now_ms);
        Ok(Reply::Decided(Verdict::Withdrawn))
    }

    /// As a secondary, releases the attempt's locks. Applies its prepared writes if it has a
    /// `committed` timestamp.
    fn finish(&mut self, attempt: Attempt, committed: Option<HybridTime>, limits: Limits) {
        self.locks.release(&attempt, |key, write| {
            if let Some(time) = committed {
                self.versions.write(key, write, time, self.now_ms);
            }
        });
        self.range_locks.release(&attempt);
        // The next write to these keys, including keys that were only read, must get a later
        // timestamp than this commit.
        if !mutated("tablet/commit-time-ignored") {
            self.clock.advance(committed.unwrap_or_default());
        }
        // A name from the future has locked nothing, and gets no record.
        if self.observe(attempt.name.created_at, limits).is_ok() {
            self.outcomes.record_ended(attempt, self.now_ms);
        }
    }

    /// As the primary, records that all secondaries have applied the commit under `name`.
    fn settle(&mut self, name: TransactionName) {
        self.prepared_ranges.remove(&name);
        self.outcomes.settle(name, self.now_ms);
    }
}

impl StateMachine for Tablet {
    type Command = Command;
    type Response = Reply;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Reply {
        #[cfg(test)]
        crate::tests::trace::recorder::on_apply(self, at, &command);
        self.now_ms = self.now_ms.max(at.time.0);
        // The number of expired versions, and of expired outcomes, that this command collects.
        let mut count = command.keys().count() * COLLECTED_PER_KEY;
        let Command {
            limits,
            resolutions,
            step,
        } = command;
        if matches!(step, Step::Collect(_)) {
            count = count.max(COLLECTED_MAX);
        }
        self.holds.expire(at.time);
        self.alarms.retain(|_, lease| !lease.is_expired(at.time));
        self.versions
            .collect(self.now_ms, limits, count, &mut self.holds);
        self.outcomes.collect(self.now_ms, limits, count);
        for resolution in resolutions {
            match resolution {
                Resolution::Finish {
                    attempt, committed, ..
                } => self.finish(attempt, committed, limits),
                Resolution::Settle(name) => self.settle(name),
            }
        }
        self.step(step, limits, at.time).unwrap_or_else(identity)
    }

    fn may_block(&self) -> bool {
        self.versions.key_count() > INLINE_KEYS_MAX
            || self.versions.history_bytes() + self.holds.bytes() > INLINE_HISTORY_BYTES_MAX
    }

    fn machine_version(&self) -> u32 {
        2
    }

    fn version_needed(command: &Command) -> u32 {
        command.step.version()
    }

    snapshot_with_serde!(0 => Tablet0, 1 => Tablet1, 2 => Self);
}

impl Queryable for Tablet {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        #[cfg(test)]
        crate::tests::trace::recorder::on_query(self, &query);
        match query {
            Query::Read {
                keys,
                moment: timestamp,
            } => self.read(keys, timestamp).unwrap_or_else(identity),
            Query::Scan(query) => self.scan(query).unwrap_or_else(identity),
            Query::Verdict(attempt) => Answer::Verdict(self.outcomes.verdict_of(&attempt)),
            Query::Holds(HeldKey { key, holder }) => Answer::Holds(
                self.locks.holds(&key, &holder) || self.range_locks.is_held_by(&holder),
            ),
            Query::Leftovers(_) => Answer::Leftovers(self.leftovers(None)),
            Query::MoreLeftovers { after, .. } => Answer::Leftovers(self.leftovers(Some(&after))),
            Query::PreparedRanges(name) => {
                if !self.outcomes.is_unsettled(&name) {
                    return Answer::PreparedRanges(None);
                }
                let ranges = self.prepared_ranges.get(&name).cloned().unwrap_or_default();
                Answer::PreparedRanges(Some(ranges))
            }
            Query::Contended { probes, attempt } => self.contended(probes, attempt),
            Query::Place { key, ticket } => Answer::Place(self.queues.place(&key, ticket)),
            Query::Usage { now, .. } => Answer::Usage(self.usage(now)),
            // The additional record shows the caller that the list is truncated.
            Query::Locks(_) => Answer::Locks(self.lock_records(None, LISTED_LOCKS_MAX + 1)),
        }
    }
}

impl Partition for Tablet {
    const IS_TABLE: bool = true;

    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        command.keys()
    }

    fn query_keys(query: &Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        query.keys()
    }

    /// Returns true for the steps of background tasks. An abort is not among them, because it must
    /// not overtake the commit that it competes with.
    fn is_internal(command: &Command) -> bool {
        matches!(
            command.step,
            Step::Collect(_)
                | Step::ExpireTickets { .. }
                | Step::Alarm { .. }
                | Step::EvictHolds(_)
        )
    }

    /// Returns the size of the current keys and values. History and outcomes are excluded: they
    /// expire, and a split does not reduce those of a hot key.
    fn size_bytes(&self) -> Option<u64> {
        Some(self.versions.data_bytes())
    }

    fn split_key(&self) -> Option<Key> {
        self.versions.middle_key().cloned().map(Key)
    }

    fn stuck_locks(&self, now: LogTime) -> u64 {
        self.status(now).stuck_locks
    }

    fn impediments(&self, now: LogTime) -> Vec<Impediment> {
        let mut impediments = Vec::new();
        for (host, lease) in &self.alarms {
            if !lease.is_expired(now) {
                impediments.push(Impediment::Full(*host));
            }
        }
        if self.is_loading() {
            impediments.push(Impediment::Restoring);
        }
        if self.holds.are_exhausted(now) {
            impediments.push(Impediment::HoldsExhausted);
        }
        impediments
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        #[cfg(test)]
        crate::tests::trace::recorder::on_split(self, at);
        let mut upper = Self {
            versions: self.versions.split_off(at),
            locks: self.locks.split_off(at),
            outcomes: self.outcomes.split_off(at),
            clock: self.clock,
            now_ms: self.now_ms,
            range_locks: self.range_locks.split_off(at),
            prepared_ranges: ord_map::take_where(&mut self.prepared_ranges, |name| {
                *name.primary >= *at
            }),
            queues: self.queues.split_off(at),
            holds: self.holds.split_off(at),
            alarms: self.alarms.clone(),
            load: self.load,
        };
        if mutated("split/range-locks-lost") {
            upper.range_locks = RangeLocks::default();
        }
        if mutated("split/locks-lost") {
            upper.locks = Locks::default();
        }
        if mutated("split/decisions-lost") {
            upper.outcomes = Outcomes::default();
        }
        upper
    }
}
