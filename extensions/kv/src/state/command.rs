//! The commands, queries and responses of the store, as they are serialized in the log and sent to
//! `kv client`.
//!
//! These types are independent of the Redis protocol. The module `protocol` translates Redis
//! commands into them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command of the state machine. The store applies each command atomically.
///
/// Its `Debug` output is the equivalent Redis command, for which operators search a listing.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A single step.
    Step(Step),
    /// MULTI ... EXEC. Applies all `steps`, unless a key in `watched` no longer has the given
    /// version (`None`: the key did not exist).
    Transaction {
        /// The keys of WATCH, with their versions.
        watched: Vec<(Bytes, Option<u64>)>,
        /// The steps, in order.
        steps: Vec<Step>,
    },
}

impl From<Step> for Command {
    fn from(step: Step) -> Self {
        Self::Step(step)
    }
}

/// A single write, or a query that is ordered among the writes.
///
/// A step cannot contain steps. Otherwise a client could nest steps deeply, and overflow the stack
/// of the member that decodes them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Step {
    /// SET, SETNX, GETSET.
    Set(Set),
    /// MSET. Sets all keys atomically.
    SetMany(Vec<(Bytes, Bytes)>),
    /// DEL.
    Delete(Vec<Bytes>),
    /// INCR, INCRBY, DECR, DECRBY.
    Add { key: Bytes, delta: i64 },
    /// APPEND. The size limit is part of the command, because replicas with different options would
    /// otherwise diverge.
    Append {
        key: Bytes,
        tail: Bytes,
        value_bytes_max: u64,
    },
    /// EXPIRE, PEXPIRE. The key expires `millis` after the log time, or at once if `millis` is not
    /// positive.
    Expire { key: Bytes, millis: i64 },
    /// PERSIST.
    Persist { key: Bytes },
    /// CAS. Replaces the value with `new` if the value is `old`. Keeps the TTL.
    CompareAndSet { key: Bytes, old: Bytes, new: Bytes },
    /// FLUSHALL.
    Clear,
    /// A query that is evaluated at its position in the log, at log time.
    Query(Query),
}

/// The arguments of SET and its variants.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Set {
    /// The key.
    pub key: Bytes,
    /// The new value.
    pub value: Bytes,
    /// When the value is written.
    pub condition: Condition,
    /// The TTL of the key.
    pub lifetime: Lifetime,
    /// What the response contains.
    pub answer: SetAnswer,
}

/// The condition under which a [`Set`] writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Condition {
    /// Whether or not the key exists.
    Always,
    /// NX.
    IfAbsent,
    /// XX.
    IfPresent,
}

/// The TTL that a [`Set`] gives the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Lifetime {
    /// No TTL.
    Unlimited,
    /// EX, PX: milliseconds after the log time.
    Millis(u64),
    /// KEEPTTL: the TTL of the replaced value.
    Kept,
}

/// The kind of response that a [`Set`] returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SetAnswer {
    /// SET: OK, or nil if the condition did not hold.
    Done,
    /// SETNX: 1, or 0 if the condition did not hold.
    Flag,
    /// GETSET, SET with GET: the previous value, whether or not it was replaced.
    Previous,
}

/// A read of the store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Query {
    /// GET.
    Get(Bytes),
    /// MGET.
    GetMany(Vec<Bytes>),
    /// STRLEN.
    Length(Bytes),
    /// EXISTS. A key named twice counts twice.
    Exists(Vec<Bytes>),
    /// TTL, PTTL.
    TimeToLive { key: Bytes, unit: Unit },
    /// KEYS, with a glob pattern.
    Keys(Bytes),
    /// SCAN. Visits about `count` keys from `cursor` on, and returns the keys that match `pattern`.
    Scan {
        cursor: u64,
        pattern: Bytes,
        count: u64,
    },
    /// DBSIZE.
    Count,
    /// TYPE.
    Type(Bytes),
}

impl Query {
    /// Returns whether the cost of the query can grow with the store. SCAN and DBSIZE visit the
    /// expired keys that are still stored.
    pub(crate) const fn visits_range(&self) -> bool {
        matches!(self, Self::Keys(_) | Self::Scan { .. } | Self::Count)
    }
}

/// The unit of a TTL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Unit {
    Seconds,
    Millis,
}

/// The result of a [`Command`] or [`Query`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Response {
    Ok,
    Nil,
    Integer(i64),
    Value(Bytes),
    Values(Vec<Option<Bytes>>),
    /// A page of SCAN, and the cursor of the next page.
    Page {
        cursor: u64,
        keys: Vec<Bytes>,
    },
    /// The response to each step of a transaction.
    Many(Vec<Response>),
    /// The transaction was not applied, because a watched key has changed.
    Aborted,
    /// The response is omitted because it is too large. Any write was applied.
    LeftOut,
    /// TYPE of an existing key. All values are strings.
    TypeString,
    /// TYPE of a missing key.
    TypeNone,
    /// The command was rejected, and the store is unchanged.
    Refused(Refusal),
}

/// The reason why the store rejects a command. Each reason is a client error, and is the same on
/// every replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The value is not a 64-bit integer.
    NotAnInteger,
    /// The sum does not fit into 64 bits.
    Overflow,
    /// The value would exceed the size limit.
    TooLong,
}

impl Response {
    /// Returns the approximate size in bytes, in memory and on the wire.
    pub fn bytes(&self) -> usize {
        const PART_BYTES: usize = size_of::<Response>();
        let value_bytes = |value: &Bytes| Self::part_bytes(value);
        match self {
            Self::Value(value) => value_bytes(value),
            Self::Values(values) => values
                .iter()
                .map(|value| value.as_ref().map_or(PART_BYTES, value_bytes))
                .sum(),
            Self::Page { keys, .. } => keys.iter().map(value_bytes).sum(),
            Self::Many(responses) => responses.iter().map(Self::bytes).sum(),
            _ => PART_BYTES,
        }
    }

    /// Returns the bytes that `value` adds to the [size](Self::bytes) of a response.
    pub(crate) const fn part_bytes(value: &[u8]) -> usize {
        size_of::<Self>() + value.len()
    }

    /// Returns `count` as an integer response, saturating at `i64::MAX`.
    pub fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }
}

impl From<Option<Bytes>> for Response {
    fn from(value: Option<Bytes>) -> Self {
        value.map_or(Self::Nil, Self::Value)
    }
}

impl From<bool> for Response {
    fn from(happened: bool) -> Self {
        Self::Integer(i64::from(happened))
    }
}
