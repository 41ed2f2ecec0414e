//! What coordinators and tablets say to each other. Commands are in logs: add variants at the end, and change nothing else.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::name::{Attempt, TransactionName};
use crate::small_bytes::SmallBytes;
use crate::time::{ClockAhead, HybridTime};

/// What the keys of one transaction, the values that it writes and its result may take.
pub const TRANSACTION_BYTES_MAX: usize = 512 << 10;
/// The locks, and the commits, that one [`Leftovers`] lists.
pub(crate) const LEFTOVERS_MAX: usize = 128;

/// Keys of one transaction, encoded as a `Vec` is. Often there is one, which then costs no replica an allocation.
pub(crate) type Keys = SmallVec<[SmallBytes; 1]>;

/// What a transaction does with one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Access {
    pub(crate) key: SmallBytes,
    /// The [`Version::time`] that it has read, if it has.
    pub(crate) read: Option<HybridTime>,
    pub(crate) write: Option<Write>,
}

/// The new value of a key; `None` deletes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Write(pub(crate) Option<SmallBytes>);

/// A value, and since when the key has it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Version {
    /// Zero without a value: a key that was deleted is like one that never was, so collecting the deletion changes nothing.
    pub(crate) time: HybridTime,
    pub(crate) value: Option<SmallBytes>,
}

impl Version {
    pub(crate) fn written(Write(value): Write, time: HybridTime) -> Self {
        Self { time: if value.is_some() { time } else { HybridTime::ZERO }, value }
    }
}

/// The limits by which a tablet applies a command. They travel with it, so replicas stay equal whatever their hosts are configured with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) clock_ahead_max_ms: u64,
    pub(crate) history_ms: u64,
    pub(crate) history_bytes_max: u64,
    pub(crate) outcome_ms: u64,
    pub(crate) outcome_bytes_max: u64,
}

/// A command of a [`Tablet`](crate::Tablet).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Command {
    pub(crate) limits: Limits,
    /// Done first, whatever becomes of the step.
    pub(crate) chores: Vec<Chore>,
    pub(crate) step: Step,
}

/// What nobody waits for, and so rides with the next command to its partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Chore {
    /// Frees the attempt's locks, and writes its values if it has committed. The partition must hold `keys`, so success proves that
    /// none of these is locked by it any more.
    Finish { attempt: Attempt, keys: Keys, committed: Option<HybridTime> },
    /// Tells the home that all partitions have finished: only now may it forget the commit.
    Settle(TransactionName),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// To a partition other than the home: checks what was read, locks it and what is written, and answers with a time after `after`.
    Prepare { attempt: Attempt, after: HybridTime, accesses: Vec<Access> },
    /// To the home, once the keys `prepared` are: checks and writes its own keys, and decides.
    Commit { attempt: Attempt, after: HybridTime, accesses: Vec<Access>, prepared: Keys, answer: SmallBytes },
    /// To the home: aborts the attempt, unless it is decided.
    Abort(Attempt),
    /// To the home: aborts all attempts under the name, future ones too, unless one has committed.
    Withdraw(TransactionName),
    /// No write at or before `moment` may be prepared or committed from now on in the partition of `key`.
    Close { key: SmallBytes, moment: HybridTime },
    /// Collects garbage in the partition of the key, and gives chores a ride.
    Collect(SmallBytes),
}

impl Chore {
    /// The time in it that a tablet checks.
    pub(crate) const fn time(&self) -> HybridTime {
        match self {
            Self::Finish { attempt, .. } => attempt.name.born,
            Self::Settle(_) => HybridTime::ZERO,
        }
    }

    pub(crate) fn keys(&self) -> &[SmallBytes] {
        match self {
            Self::Finish { keys, .. } => keys,
            Self::Settle(name) => std::slice::from_ref(&name.home),
        }
    }
}

impl Step {
    /// The latest time in it.
    pub(crate) fn time(&self) -> HybridTime {
        match self {
            Self::Prepare { attempt, after, .. } | Self::Commit { attempt, after, .. } => {
                attempt.name.born.max(*after)
            }
            Self::Abort(Attempt { name, .. }) | Self::Withdraw(name) => name.born,
            Self::Close { moment, .. } => *moment,
            Self::Collect(_) => HybridTime::ZERO,
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &SmallBytes> {
        let (first, accesses): (_, &[Access]) = match self {
            Self::Prepare { accesses, .. } => (None, accesses),
            Self::Commit { attempt, accesses, .. } => (Some(&attempt.name.home), accesses),
            Self::Abort(Attempt { name, .. }) | Self::Withdraw(name) => (Some(&name.home), &[]),
            Self::Close { key, .. } | Self::Collect(key) => (Some(key), &[]),
        };
        first.into_iter().chain(accesses.iter().map(|access| &access.key))
    }
}

impl Command {
    /// All keys that the partition must hold.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &SmallBytes> {
        self.step.keys().chain(self.chores.iter().flat_map(Chore::keys))
    }
}

/// What became of a [`Command`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The moment is closed, or the garbage collected.
    Done,
    /// The keys are locked. The transaction must not commit before this time.
    Prepared(HybridTime),
    /// A key has changed since it was read, or has this lock.
    Conflict(Option<HeldKey>),
    /// The attempt is decided, now or earlier.
    Decided(Verdict),
    /// A time in the command is too far ahead of the log's.
    ClockAhead(ClockAhead),
}

/// A key, and an attempt that has locked it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldKey {
    pub(crate) key: SmallBytes,
    pub(crate) holder: Attempt,
}

/// The decision about an attempt.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Verdict {
    /// An attempt under its name has committed: this one, or another.
    Committed(Commit),
    /// It never commits; another under its name may.
    Aborted,
    /// Nothing ever commits under its name.
    Withdrawn,
    /// Its name is too old. It does not commit any more; if it has, no lock of it is left.
    Forgotten {
        /// From when on names are good, for a coordinator whose clock is behind.
        floor: HybridTime,
    },
}

/// The record of a commit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Commit {
    /// The [`Attempt::number`].
    pub(crate) number: u64,
    pub(crate) time: HybridTime,
    /// What the transaction's closure returned.
    pub(crate) answer: SmallBytes,
}

impl Verdict {
    /// When this very attempt committed, if it did.
    pub(crate) fn time_of(&self, attempt: &Attempt) -> Option<HybridTime> {
        match self {
            Self::Committed(commit) if commit.number == attempt.number => Some(commit.time),
            _ => None,
        }
    }
}

/// A query of a [`Tablet`](crate::Tablet).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Query {
    /// Values, and the locks that may change them.
    Read {
        /// The keys.
        keys: Vec<SmallBytes>,
        /// `None` for the newest.
        moment: Option<HybridTime>,
    },
    /// To the home: whether the attempt is decided.
    Verdict(Attempt),
    /// Whether the lock is still there.
    Holds(HeldKey),
    /// What is unfinished in the partition of the key.
    Leftovers(SmallBytes),
    /// The next page of that.
    MoreLeftovers {
        /// A key of the partition.
        key: SmallBytes,
        /// The last attempt of the page before.
        after: Attempt,
    },
}

impl Query {
    pub(crate) fn keys(&self) -> &[SmallBytes] {
        match self {
            Self::Read { keys, .. } => keys,
            Self::Verdict(attempt) => std::slice::from_ref(&attempt.name.home),
            Self::Holds(HeldKey { key, .. }) | Self::Leftovers(key) | Self::MoreLeftovers { key, .. } => {
                std::slice::from_ref(key)
            }
        }
    }
}

/// The answer to a [`Query`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The keys that were read.
    Rows {
        /// No write at or before this will come, but from the locks in `rows`.
        closed: HybridTime,
        /// One for each key.
        rows: Vec<Row>,
    },
    /// Writes at the moment may still come: close it first.
    Open,
    /// Versions of the moment were collected; this is the oldest that can be read.
    Collected(HybridTime),
    /// The decision, if there is one.
    Verdict(Option<Verdict>),
    /// Whether the lock is there.
    Holds(bool),
    /// What is unfinished.
    Leftovers(Leftovers),
}

/// A key as it was read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    pub(crate) key: SmallBytes,
    pub(crate) version: Version,
    /// A write that is prepared, and may commit at or before the moment.
    pub(crate) intent: Option<(Attempt, Write)>,
}

/// The oldest of what a tablet cannot get rid of by itself.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Leftovers {
    /// One key of each attempt that holds locks.
    pub(crate) locks: Vec<HeldKey>,
    pub(crate) unsettled: Vec<Unsettled>,
    /// The log time at which the oldest version that is kept was replaced.
    pub(crate) history_since_ms: Option<u64>,
    /// The log time of the oldest outcome that is remembered.
    pub(crate) outcomes_since_ms: Option<u64>,
}

impl Leftovers {
    pub(crate) fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        let holders = self.locks.iter().map(|held| &held.holder);
        holders.chain(self.unsettled.iter().map(|commit| &commit.attempt))
    }

    /// If a list is full, ends both at the same attempt, and returns that: the next page begins after it.
    pub(crate) fn cut(&mut self) -> Option<Attempt> {
        let lock = self.locks.get(LEFTOVERS_MAX - 1).map(|held| &held.holder);
        let commit = self.unsettled.get(LEFTOVERS_MAX - 1).map(|commit| &commit.attempt);
        let last = lock.into_iter().chain(commit).min()?.clone();
        self.locks.retain(|held| held.holder <= last);
        self.unsettled.retain(|commit| commit.attempt <= last);
        Some(last)
    }
}

/// A commit of which other partitions may still hold locks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Unsettled {
    pub(crate) attempt: Attempt,
    pub(crate) time: HybridTime,
    pub(crate) keys: Keys,
}
