//! [`Store`]: the state machine, a map of keys to values with optional TTLs.
//!
//! **Keys expire by log time.** Log time advances only when a command is applied. So every replica
//! expires a key at the same position in the log, also on replay. An expired key is invisible at
//! once, and is removed lazily: each command reclaims up to `RECLAIMED_PER_COMMAND_MAX` keys, which
//! bounds its cost. Replicas may differ in the expired keys that they still hold, so no response
//! may depend on those keys. In an idle cluster, a timer removes them.
//!
//! **A query outside the log** also gets the wall clock of the serving node. That clock must not
//! expire a key: if it runs ahead, the key would reappear on the next node, and reads would not be
//! linearizable. So a query on a key that expires between log time and wall time fails with
//! `Undecided`. The server then advances log time with a proposal, and evaluates the query at log
//! time. That response is valid on every node.

use bytes::Bytes;
use quorate::machine::{Failure, LogTime};
use quorate::{ApplyContext, StateMachine};

use super::command::{
    Command, Condition, Lifetime, Query, Refusal, Response, Set, SetAnswer, Step, Unit,
};
use super::expiry::Expiries;
use super::glob;
use super::integer;
use super::keyspace::{Keyspace, Pair, Value};
use super::snapshot::StoreSnapshot;

/// Maximum number of expired keys that a command removes. Most commands add at most one key, so
/// removal catches up.
pub(crate) const RECLAIMED_PER_COMMAND_MAX: usize = 16;
/// Maximum number of expired keys that a DBSIZE in the log removes. DBSIZE is the command of the
/// store's timer.
pub(crate) const RECLAIMED_BY_COUNT_MAX: usize = 1000;
/// Time in milliseconds for which a key stays expired before the timer fires. The timer also
/// removes the keys that have expired meanwhile, so an idle cluster writes one entry in this time,
/// or one entry for `RECLAIMED_BY_COUNT_MAX` keys.
pub(crate) const RECLAIM_DELAY_MS: u64 = 70_000;
/// Maximum size in bytes of a response with several parts. A short command can request 1,000 large
/// values, and every replica builds the response. A larger response is replaced by
/// `Response::LeftOut`.
pub(crate) const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// Maximum number of keys for applying commands on the node's task. With more keys, FLUSHALL and a
/// KEYS in a transaction would delay heartbeats, so the store moves to its own thread.
pub(crate) const INLINE_KEYS_MAX: usize = 100_000;

/// The replicated key-value state. The trees are copy-on-write, so cloning is cheap.
#[derive(Clone, Default, Debug)]
pub struct Store {
    /// The log time of the last applied command.
    pub(crate) time: LogTime,
    /// Number of values written so far. The source of versions.
    pub(crate) changes: u64,
    /// All keys, including expired keys that have not been reclaimed.
    pub(crate) keys: Keyspace,
    /// The keys of `keys` that have a TTL, by expiry time.
    pub(crate) expiries: Expiries,
}

/// The error of a query that depends on a key that has expired by the wall clock, but not by log
/// time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Undecided;

impl StateMachine for Store {
    type Command = Command;
    type Response = Response;
    type Snapshot = StoreSnapshot;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Response {
        self.time = self.time.max(at.time);
        let is_count = matches!(command, Command::Step(Step::Query(Query::Count)));
        self.reclaim(if is_count {
            RECLAIMED_BY_COUNT_MAX
        } else {
            RECLAIMED_PER_COMMAND_MAX
        });
        match command {
            Command::Step(step) => self.apply_step(step),
            Command::Transaction { watched, steps } => self.transact(&watched, steps),
        }
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        let due = LogTime(self.expiries.first()?.0.saturating_add(RECLAIM_DELAY_MS));
        Some((due, Step::Query(Query::Count).into()))
    }

    fn may_block(&self) -> bool {
        self.keys.len() > INLINE_KEYS_MAX
    }

    fn snapshot(&self) -> StoreSnapshot {
        StoreSnapshot(self.clone())
    }

    fn restore(&mut self, from: &mut dyn std::io::Read) -> Result<(), Failure> {
        // Free the old keys first, so that the node never holds two states.
        *self = Self::default();
        *self = StoreSnapshot::read_from(from)?;
        Ok(())
    }

    fn proofread(_: u32, from: &mut dyn std::io::Read) -> Result<(), Failure> {
        Self::default().restore(from)
    }
}

/// Reads.
impl Store {
    /// Evaluates a query. `now` is the wall clock of the serving node. Never fails if `now` is at
    /// or before the log time.
    pub(crate) fn evaluate(&self, query: &Query, now: LogTime) -> Result<Response, Undecided> {
        let response = self.respond(query, now)?;
        let is_single_value = matches!(response, Response::Value(_));
        Ok(
            if is_single_value || response.bytes() <= RESPONSE_BYTES_MAX {
                response
            } else {
                Response::LeftOut
            },
        )
    }

    /// Evaluates a query without limiting the size of the response.
    fn respond(&self, query: &Query, now: LogTime) -> Result<Response, Undecided> {
        let value_of =
            |key: &Bytes| Ok(self.get_decided(key, now)?.map(|value| value.bytes.clone()));
        Ok(match query {
            Query::Get(key) => value_of(key)?.into(),
            Query::GetMany(keys) => {
                Response::Values(keys.iter().map(value_of).collect::<Result<_, _>>()?)
            }
            Query::Length(key) => Response::count(
                self.get_decided(key, now)?
                    .map_or(0, |value| value.bytes.len()),
            ),
            Query::Exists(keys) => {
                let present = keys
                    .iter()
                    .map(|key| Ok(i64::from(self.get_decided(key, now)?.is_some())));
                Response::Integer(present.sum::<Result<_, _>>()?)
            }
            Query::TimeToLive { key, unit } => self.time_to_live(key, *unit, now)?,
            Query::Keys(pattern) => Response::Values(self.sorted_keys(pattern, now)?),
            Query::Scan {
                cursor,
                pattern,
                count,
            } => self.scan(*cursor, pattern, *count, now)?,
            Query::Count => {
                self.check_decided(now)?;
                Response::count(self.live_count())
            }
            Query::Type(key) => match self.get_decided(key, now)? {
                Some(_) => Response::TypeString,
                None => Response::TypeNone,
            },
        })
    }

    /// Returns the value of `key`. Fails if the key expires between the log time and `now`.
    fn get_decided(&self, key: &Bytes, now: LogTime) -> Result<Option<&Value>, Undecided> {
        match self.live(key) {
            Some(value) if value.is_expired(now) => Err(Undecided),
            value => Ok(value),
        }
    }

    /// Fails if any key expires between the log time and `now`.
    fn check_decided(&self, now: LogTime) -> Result<(), Undecided> {
        if self.expiries.any_expires_between(self.time, now) {
            Err(Undecided)
        } else {
            Ok(())
        }
    }

    /// Returns the TTL as Redis does: -2 for a missing key, -1 for a key without TTL, and seconds
    /// rounded to the nearest.
    fn time_to_live(&self, key: &Bytes, unit: Unit, now: LogTime) -> Result<Response, Undecided> {
        let Some(value) = self.get_decided(key, now)? else {
            return Ok(Response::Integer(-2));
        };
        let Some(expires_at) = value.expires_at else {
            return Ok(Response::Integer(-1));
        };
        let millis = i64::try_from(expires_at.millis_since(self.time.max(now))).unwrap_or(i64::MAX);
        Ok(Response::Integer(match unit {
            Unit::Seconds => millis.saturating_add(500) / 1000,
            Unit::Millis => millis,
        }))
    }

    /// Returns the unexpired keys that match `pattern`, in no order. Ends with the key that makes
    /// the response too large.
    fn matching(&self, pattern: &[u8]) -> impl Iterator<Item = &Pair> {
        let live = self
            .keys
            .iter()
            .filter(|pair| !pair.value.is_expired(self.time));
        within_response(live.filter(|pair| glob::matches(pattern, &pair.key)))
    }

    fn sorted_keys(&self, pattern: &[u8], now: LogTime) -> Result<Vec<Option<Bytes>>, Undecided> {
        self.check_decided(now)?;
        let keys = self.matching(pattern).map(|pair| Some(pair.key.clone()));
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable();
        Ok(keys)
    }

    /// Returns the pairs of a page of SCAN like [`matching`](Self::matching), and the next cursor.
    fn page(&self, cursor: u64, pattern: &[u8], count: u64) -> (impl Iterator<Item = &Pair>, u64) {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (page, cursor) = self.keys.page(cursor, count, self.time);
        let matching = page
            .into_iter()
            .filter(|pair| glob::matches(pattern, &pair.key));
        (within_response(matching), cursor)
    }

    /// Returns the number of keys and of bytes in the response to KEYS, without building it.
    pub(crate) fn measure_keys(&self, pattern: &[u8]) -> (usize, usize) {
        measure(self.matching(pattern))
    }

    /// Returns the number of keys and of bytes in the response to SCAN, without building it.
    pub(crate) fn measure_page(&self, cursor: u64, pattern: &[u8], count: u64) -> (usize, usize) {
        measure(self.page(cursor, pattern, count).0)
    }

    fn scan(
        &self,
        cursor: u64,
        pattern: &[u8],
        count: u64,
        now: LogTime,
    ) -> Result<Response, Undecided> {
        let (page, cursor) = self.page(cursor, pattern, count);
        let mut keys = Vec::new();
        for pair in page {
            if pair.value.is_expired(now) {
                return Err(Undecided);
            }
            keys.push(pair.key.clone());
        }
        Ok(Response::Page { cursor, keys })
    }

    /// Returns each of `keys` with its value. Fails if any of the keys expires between the log time
    /// and `now`.
    pub(crate) fn get_many(
        &self,
        keys: Vec<Bytes>,
        now: LogTime,
    ) -> Result<Vec<(Bytes, Option<Value>)>, Undecided> {
        let lookup = |key: Bytes| Ok((key.clone(), self.get_decided(&key, now)?.cloned()));
        keys.into_iter().map(lookup).collect()
    }

    /// Returns the number of keys that have not expired by log time.
    pub(crate) fn live_count(&self) -> usize {
        self.keys.len() - self.expiries.count_expired(self.time)
    }

    /// Returns the number of unexpired keys, and the number of unexpired keys with a TTL.
    pub fn counts(&self) -> (usize, usize) {
        (
            self.live_count(),
            self.expiries.len() - self.expiries.count_expired(self.time),
        )
    }

    /// Returns the version that WATCH compares, or `None` if the key does not exist.
    fn version(&self, key: &Bytes) -> Option<u64> {
        self.live(key).map(|value| value.version)
    }

    /// Returns the value of `key`, unless the key has expired by log time.
    fn live(&self, key: &Bytes) -> Option<&Value> {
        self.keys
            .get(key)
            .filter(|value| !value.is_expired(self.time))
    }
}

/// Ends `pairs` with the first key that exceeds [`RESPONSE_BYTES_MAX`], because such a response is
/// left out anyway.
fn within_response<'a>(pairs: impl Iterator<Item = &'a Pair>) -> impl Iterator<Item = &'a Pair> {
    let mut bytes = 0;
    pairs.take_while(move |pair| {
        let has_room = bytes <= RESPONSE_BYTES_MAX;
        bytes += Response::part_bytes(&pair.key);
        has_room
    })
}

/// Returns the number of `pairs`, and the size of their keys in a response.
fn measure<'a>(pairs: impl Iterator<Item = &'a Pair>) -> (usize, usize) {
    pairs.fold((0, 0), |(count, bytes), pair| {
        (count + 1, bytes + Response::part_bytes(&pair.key))
    })
}

/// Writes.
impl Store {
    /// Applies all `steps`, or no step if a watched key has changed.
    fn transact(&mut self, watched: &[(Bytes, Option<u64>)], steps: Vec<Step>) -> Response {
        let unchanged = |(key, version): &(Bytes, Option<u64>)| self.version(key) == *version;
        if !watched.iter().all(unchanged) {
            return Response::Aborted;
        }
        let mut remaining_bytes = RESPONSE_BYTES_MAX;
        let responses = steps.into_iter().map(|step| {
            if remaining_bytes == 0 && matches!(step, Step::Query(_)) {
                return Response::LeftOut;
            }
            let response = self.apply_step(step);
            remaining_bytes = remaining_bytes.saturating_sub(response.bytes());
            if remaining_bytes > 0 {
                response
            } else {
                Response::LeftOut
            }
        });
        Response::Many(responses.collect())
    }

    fn apply_step(&mut self, step: Step) -> Response {
        match step {
            Step::Set(set) => self.set(set),
            Step::SetMany(pairs) => {
                for (key, value) in pairs {
                    self.put(key, value, None);
                }
                Response::Ok
            }
            Step::Delete(keys) => {
                Response::Integer(keys.iter().map(|key| i64::from(self.remove(key))).sum())
            }
            Step::Add { key, delta } => self.add(key, delta),
            Step::Append {
                key,
                tail,
                value_bytes_max,
            } => self.append(key, &tail, value_bytes_max),
            Step::Expire { key, millis } => self.expire(key, millis).into(),
            Step::Persist { key } => self.persist(key).into(),
            Step::CompareAndSet { key, old, new } => self.compare_and_set(&key, &old, new).into(),
            Step::Clear => {
                self.keys = Keyspace::default();
                self.expiries = Expiries::default();
                Response::Ok
            }
            Step::Query(query) => self
                .evaluate(&query, self.time)
                .expect("no expiry is undecided at log time"),
        }
    }

    fn set(
        &mut self,
        Set {
            key,
            value,
            condition,
            lifetime,
            answer,
        }: Set,
    ) -> Response {
        // Most SETs are plain, and need no lookup of the previous value.
        let needs_previous = condition != Condition::Always
            || lifetime == Lifetime::Kept
            || answer == SetAnswer::Previous;
        let before = if needs_previous {
            self.live(&key)
        } else {
            None
        };
        let condition_holds = match condition {
            Condition::Always => true,
            Condition::IfAbsent => before.is_none(),
            Condition::IfPresent => before.is_some(),
        };
        let expires_at = match lifetime {
            Lifetime::Unlimited => None,
            Lifetime::Millis(millis) => Some(LogTime(self.time.0.saturating_add(millis))),
            Lifetime::Kept => before.and_then(|before| before.expires_at),
        };
        let response = match answer {
            SetAnswer::Previous => before.map(|before| before.bytes.clone()).into(),
            SetAnswer::Flag => condition_holds.into(),
            SetAnswer::Done if condition_holds => Response::Ok,
            SetAnswer::Done => Response::Nil,
        };
        if condition_holds {
            self.put(key, value, expires_at);
        }
        response
    }

    fn add(&mut self, key: Bytes, delta: i64) -> Response {
        let (before, expires_at) = match self.live(&key) {
            None => (0, None),
            Some(value) => match integer::parse(&value.bytes) {
                None => return Response::Refused(Refusal::NotAnInteger),
                Some(before) => (before, value.expires_at),
            },
        };
        let Some(after) = before.checked_add(delta) else {
            return Response::Refused(Refusal::Overflow);
        };
        self.put(key, after.to_string().into(), expires_at);
        Response::Integer(after)
    }

    fn append(&mut self, key: Bytes, tail: &[u8], value_bytes_max: u64) -> Response {
        let (head, expires_at) = match self.live(&key) {
            Some(value) => (value.bytes.clone(), value.expires_at),
            None => (Bytes::new(), None),
        };
        let length = head.len() + tail.len();
        if length as u64 > value_bytes_max {
            return Response::Refused(Refusal::TooLong);
        }
        self.put(key, [&head, tail].concat().into(), expires_at);
        Response::count(length)
    }

    fn expire(&mut self, key: Bytes, millis: i64) -> bool {
        let Some(bytes) = self.live(&key).map(|value| value.bytes.clone()) else {
            return false;
        };
        match u64::try_from(millis) {
            Ok(millis) if millis > 0 => {
                self.put(
                    key,
                    bytes,
                    Some(LogTime(self.time.0.saturating_add(millis))),
                );
            }
            _ => drop(self.remove(&key)),
        }
        true
    }

    fn persist(&mut self, key: Bytes) -> bool {
        let Some(value) = self.live(&key).filter(|value| value.expires_at.is_some()) else {
            return false;
        };
        let bytes = value.bytes.clone();
        self.put(key, bytes, None);
        true
    }

    fn compare_and_set(&mut self, key: &Bytes, old: &[u8], new: Bytes) -> bool {
        let expires_at = match self.live(key) {
            Some(value) if value.bytes == old => value.expires_at,
            _ => return false,
        };
        self.put(key.clone(), new, expires_at);
        true
    }

    /// Writes a value with a new version.
    fn put(&mut self, key: Bytes, bytes: Bytes, expires_at: Option<LogTime>) {
        self.changes += 1;
        self.insert(
            key,
            Value {
                bytes,
                expires_at,
                version: self.changes,
            },
        );
    }

    /// Inserts a value and updates the expiry index. Every insertion goes through this function.
    pub(crate) fn insert(&mut self, key: Bytes, value: Value) {
        let expires_at = value.expires_at;
        if let Some(expires_at) = expires_at {
            self.expiries.insert(expires_at, key.clone());
        }
        let Some(before) = self.keys.insert(key, value) else {
            return;
        };
        if let Some(previous_expiry) = before.value.expires_at
            && expires_at != Some(previous_expiry)
        {
            self.expiries.remove(previous_expiry, &before.key);
        }
    }

    /// Removes `key`. Returns whether the key existed and had not expired.
    fn remove(&mut self, key: &Bytes) -> bool {
        let Some(before) = self.keys.remove(key) else {
            return false;
        };
        if let Some(expires_at) = before.value.expires_at {
            self.expiries.remove(expires_at, key);
        }
        !before.value.is_expired(self.time)
    }

    /// Removes up to `keys_max` keys that have expired by log time.
    fn reclaim(&mut self, keys_max: usize) {
        for _ in 0..keys_max {
            let Some(key) = self.expiries.pop_expired(self.time) else {
                return;
            };
            self.keys.remove(&key);
        }
    }
}
