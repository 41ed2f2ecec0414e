//! The messages between coordinators and tablets. Commands are stored in logs: add variants at the
//! end, and change nothing else.
//!
//! A field named `moment` is a read timestamp.

mod version_1;

use std::slice;

use bytes::Bytes;
use quorate_consensus_api::{LogTime, NodeId};
use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

pub use self::version_1::TabletStatus;
pub(crate) use self::version_1::{
    Conditions, HOLDS_MAX, HoldScope, LISTED_LOCKS_MAX, Lease, LoadAction, LockRecord,
    PAGE_BYTES_MAX, PAGE_ROWS_MAX, Page, Place, Probe, QueueAction, RESERVED_HOLDS, Refusal,
    ScanQuery, TicketUse, Usage,
};
use crate::name::{Attempt, TransactionName};
use crate::time::{ClockAhead, HybridTime};

/// Maximum length of a key, in bytes. Every lock holds a copy of its transaction's primary key.
pub const KEY_BYTES_MAX: usize = 1024;
/// Maximum total bytes of a transaction's keys, written values and result.
pub const TRANSACTION_BYTES_MAX: usize = 512 << 10;
/// Maximum number of locks, and of commits, in one [`Leftovers`] page.
pub(crate) const LEFTOVERS_MAX: usize = 128;

/// Keys of one transaction, encoded like a `Vec`. The common case of a single key needs no
/// allocation for the list.
pub(crate) type Keys = SmallVec<[Bytes; 1]>;

/// A transaction's read and write of one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Access {
    pub(crate) key: Bytes,
    /// The [`Version::time`] that the transaction read; `None` for a blind write, and for a read in
    /// [`Conditions::values`].
    pub(crate) read: Option<HybridTime>,
    /// The write; `None` if the transaction only reads the key.
    pub(crate) write: Option<Write>,
}

/// The new value of a key; `None` deletes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Write(pub(crate) Option<Bytes>);

/// A value with its commit timestamp.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Version {
    /// Zero if there is no value. A deleted key then equals a key that never existed, so collecting
    /// the tombstone changes nothing.
    pub(crate) time: HybridTime,
    pub(crate) value: Option<Bytes>,
}

impl Version {
    /// Returns the version that a write creates when it commits at `time`.
    pub(crate) fn written(Write(value): Write, time: HybridTime) -> Self {
        Self {
            time: if value.is_some() {
                time
            } else {
                HybridTime::ZERO
            },
            value,
        }
    }
}

/// The options of [`TableConfig`](crate::TableConfig) that a tablet needs for applying a command.
/// They are part of the command, so replicas stay equal even if their hosts' options differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) clock_ahead_max_ms: u64,
    /// Time for which a version is kept after it was replaced.
    pub(crate) history_ms: u64,
    pub(crate) history_bytes_max: u64,
    /// Time for which the record of a decision is kept.
    pub(crate) outcome_ms: u64,
    pub(crate) outcome_bytes_max: u64,
}

/// A command of a [`Tablet`](crate::Tablet).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Command {
    pub(crate) limits: Limits,
    /// Piggybacked lock resolutions. Applied before `step`, whatever its result.
    #[serde(rename = "chores")]
    pub(crate) resolutions: Vec<Resolution>,
    pub(crate) step: Step,
}

/// Cleanup after a decision. No caller waits for it, so it is piggybacked on the next command to
/// its partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Chore")]
pub(crate) enum Resolution {
    /// Releases the attempt's locks, and writes its values if it has committed. The partition must
    /// own `keys`, so success proves that the attempt no longer locks any of them.
    Finish {
        attempt: Attempt,
        keys: Keys,
        /// The commit timestamp; `None` if the attempt was aborted.
        committed: Option<HybridTime>,
    },
    /// Notifies the primary that all secondaries have finished. Only then may the commit record
    /// expire.
    Settle(TransactionName),
}

/// The main operation of a command. The `keys` and `key` of a step also route it to its partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// To a secondary: validates the reads, locks the read and written keys, and returns a
    /// timestamp above `after`.
    Prepare {
        attempt: Attempt,
        after: HybridTime,
        accesses: Vec<Access>,
    },
    /// To the primary, once the keys in `prepared` are locked: validates and writes the primary's
    /// keys, and records the decision.
    Commit {
        attempt: Attempt,
        after: HybridTime,
        accesses: Vec<Access>,
        prepared: Keys,
        #[serde(rename = "answer")]
        encoded_result: Bytes,
    },
    /// To the primary: aborts the attempt, unless it is decided.
    Abort(Attempt),
    /// To the primary: aborts all current and future attempts under the name, unless an attempt has
    /// committed.
    Withdraw(TransactionName),
    /// Forbids further prepares and commits at or before `moment` in the partition of `key`.
    Close { key: Bytes, moment: HybridTime },
    /// Collects garbage in the partition of the key. Also carries resolutions that have no other
    /// command.
    Collect(Bytes),
    /// A `Prepare` with further conditions. It also locks the scanned ranges. This step and all
    /// later steps need version 1.
    PrepareIf {
        attempt: Attempt,
        after: HybridTime,
        accesses: Vec<Access>,
        conditions: Box<Conditions>,
    },
    /// A `Commit` with further conditions. Secondaries have locked parts of `prepared_ranges`.
    CommitIf {
        attempt: Attempt,
        after: HybridTime,
        accesses: Vec<Access>,
        prepared: Keys,
        encoded_result: Bytes,
        conditions: Box<Conditions>,
        prepared_ranges: Vec<KeyRange>,
    },
    /// Changes the queue of `key`.
    Queue {
        key: Bytes,
        ticket: u64,
        action: QueueAction,
    },
    /// Removes the tickets in the partition of `key` whose last renewal has a number below
    /// `before`.
    ExpireTickets { key: Bytes, before: u64 },
    /// Closes `moment` in the partition of `keys`, and keeps it readable for `lease_ms`. A lease of
    /// 0 releases the hold.
    Hold {
        keys: Keys,
        id: u64,
        moment: HybridTime,
        lease_ms: u64,
    },
    /// Forbids growth of the data in the partition of `key` for `lease_ms`, because `host` is full.
    /// A lease of 0 clears the alarm.
    Alarm {
        key: Bytes,
        host: NodeId,
        lease_ms: u64,
    },
    /// Executes a step of the bulk load `id` in the partition of `keys`.
    Load {
        keys: Keys,
        id: u64,
        action: LoadAction,
    },
    /// A `Hold` that keeps only the keys of `scope`. This step and all later steps need version 2.
    ScopedHold {
        keys: Keys,
        id: u64,
        moment: HybridTime,
        lease_ms: u64,
        scope: HoldScope,
    },
    /// Ends the readers' holds that keep versions in the partition of the key, because a host is
    /// full.
    EvictHolds(Bytes),
}

impl Resolution {
    /// Returns the timestamp that a tablet checks against `clock_ahead_max`.
    pub(crate) const fn time(&self) -> HybridTime {
        match self {
            Self::Finish { attempt, .. } => attempt.name.created_at,
            Self::Settle(_) => HybridTime::ZERO,
        }
    }

    /// Returns the keys that the partition must own to apply the resolution.
    pub(crate) fn keys(&self) -> &[Bytes] {
        match self {
            Self::Finish { keys, .. } => keys,
            Self::Settle(name) => slice::from_ref(&name.primary),
        }
    }
}

impl Step {
    /// Returns the highest timestamp in the step.
    pub(crate) fn time(&self) -> HybridTime {
        match self {
            Self::Prepare { attempt, after, .. }
            | Self::PrepareIf { attempt, after, .. }
            | Self::Commit { attempt, after, .. }
            | Self::CommitIf { attempt, after, .. } => attempt.name.created_at.max(*after),
            Self::Abort(Attempt { name, .. }) | Self::Withdraw(name) => name.created_at,
            Self::Close { moment, .. }
            | Self::Hold { moment, .. }
            | Self::ScopedHold { moment, .. }
            | Self::Load {
                action: LoadAction::Begin(moment) | LoadAction::BeginAndExpire(moment),
                ..
            } => *moment,
            Self::Collect(_)
            | Self::Queue { .. }
            | Self::ExpireTickets { .. }
            | Self::Alarm { .. }
            | Self::EvictHolds(_)
            | Self::Load { .. } => HybridTime::ZERO,
        }
    }

    /// Returns the keys that the partition must own to apply the step.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, accesses): (&[Bytes], &[Access]) = match self {
            Self::Prepare { accesses, .. } | Self::PrepareIf { accesses, .. } => (&[], accesses),
            Self::Commit {
                attempt, accesses, ..
            }
            | Self::CommitIf {
                attempt, accesses, ..
            } => (slice::from_ref(&attempt.name.primary), accesses),
            Self::Abort(Attempt { name, .. }) | Self::Withdraw(name) => {
                (slice::from_ref(&name.primary), &[])
            }
            Self::Close { key, .. }
            | Self::Collect(key)
            | Self::EvictHolds(key)
            | Self::Queue { key, .. }
            | Self::ExpireTickets { key, .. }
            | Self::Alarm { key, .. } => (slice::from_ref(key), &[]),
            Self::Hold { keys, .. } | Self::ScopedHold { keys, .. } | Self::Load { keys, .. } => {
                (keys, &[])
            }
        };
        let (conditions, loaded): (_, &[(Bytes, Bytes)]) = match self {
            Self::PrepareIf { conditions, .. } | Self::CommitIf { conditions, .. } => {
                (Some(&**conditions), &[])
            }
            Self::Load {
                action: LoadAction::Write(entries),
                ..
            } => (None, entries),
            _ => (None, &[]),
        };
        keys.iter()
            .chain(accesses.iter().map(|access| &access.key))
            .chain(conditions.into_iter().flat_map(Conditions::keys))
            .chain(loaded.iter().map(|(key, _)| key))
    }

    /// Returns the version of the tablet that introduced the step.
    pub(crate) const fn version(&self) -> u32 {
        match self {
            Self::Prepare { .. }
            | Self::Commit { .. }
            | Self::Abort(_)
            | Self::Withdraw(_)
            | Self::Close { .. }
            | Self::Collect(_) => 0,
            Self::PrepareIf { .. }
            | Self::CommitIf { .. }
            | Self::Queue { .. }
            | Self::ExpireTickets { .. }
            | Self::Hold { .. }
            | Self::Alarm { .. } => 1,
            Self::Load { action, .. } => action.version(),
            Self::ScopedHold { .. } | Self::EvictHolds(_) => 2,
        }
    }
}

impl Command {
    /// Returns all keys that the partition must own.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.step
            .keys()
            .chain(self.resolutions.iter().flat_map(Resolution::keys))
    }
}

/// The response to a [`Command`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The timestamp is closed, or the garbage is collected.
    Done,
    /// The keys are locked. The transaction must not commit before this timestamp.
    Prepared(HybridTime),
    /// A key has changed since it was read or is reserved for the first ticket of its queue
    /// (`None`), or is locked by another attempt.
    Conflict(Option<HeldKey>),
    /// The attempt is decided, now or earlier.
    Decided(Verdict),
    /// A timestamp in the command is too far ahead of log time.
    ClockAhead(ClockAhead),
    /// The place of the ticket after a change of its queue.
    Queued(Place),
    /// The command had no effect.
    Refused(Refusal),
    /// The number of keys that the bulk load has written here. `None` once the tablet has finished
    /// the load.
    Loaded(Option<u64>),
}

/// A key, and an attempt that has locked it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldKey {
    pub(crate) key: Bytes,
    pub(crate) holder: Attempt,
}

/// The decision about an attempt.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Verdict {
    /// This attempt, or another attempt under the same name, has committed.
    Committed(Commit),
    /// The attempt never commits. Another attempt under the same name may commit.
    Aborted,
    /// No attempt ever commits under this name.
    Withdrawn,
    /// The name has expired. The attempt can no longer commit; if it did commit, all its locks are
    /// released.
    Forgotten {
        /// The oldest valid creation timestamp of a name. A coordinator whose clock is behind
        /// advances to it.
        floor: HybridTime,
    },
}

/// The record of a commit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Commit {
    /// The [`Attempt::number`].
    pub(crate) number: u64,
    /// The commit timestamp.
    pub(crate) time: HybridTime,
    /// The encoded result of the transaction's closure.
    #[serde(rename = "answer")]
    pub(crate) encoded_result: Bytes,
}

impl Verdict {
    /// Returns the commit timestamp if exactly this attempt committed.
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
    /// Reads values, and the locks that may change them.
    Read {
        /// The keys.
        keys: Vec<Bytes>,
        /// The read timestamp; `None` for the newest versions.
        moment: Option<HybridTime>,
    },
    /// To the primary: asks for the decision about the attempt.
    Verdict(Attempt),
    /// Asks whether the lock still exists.
    Holds(HeldKey),
    /// Asks for the first page of unfinished work in the partition of the key.
    Leftovers(Bytes),
    /// Asks for a further page of unfinished work.
    MoreLeftovers {
        /// A key of the partition.
        key: Bytes,
        /// The last attempt of the previous page.
        after: Attempt,
    },
    /// Reads the first rows of a range.
    Scan(ScanQuery),
    /// To the primary: asks for the ranges that the secondaries of an unsettled commit may have
    /// locked.
    PreparedRanges(TransactionName),
    /// Asks which keys of a failed attempt are contended.
    Contended {
        /// The accesses.
        probes: Vec<Probe>,
        /// The number of the transaction's last attempt. Its locks may not be released yet, and are
        /// not contention.
        attempt: Option<u64>,
    },
    /// Asks for the place of a ticket.
    Place {
        /// The key of the queue.
        key: Bytes,
        /// The ID of the ticket.
        ticket: u64,
    },
    /// Asks for the memory, leases and tickets of a partition.
    Usage {
        /// A key of the partition.
        key: Bytes,
        /// The caller's wall clock. Log time does not advance in an idle partition.
        now: LogTime,
    },
    /// Asks for the oldest locks in the partition of the keys.
    Locks(Keys),
}

impl Query {
    /// Returns the keys that the partition must own to answer the query.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, probes): (&[Bytes], &[Probe]) = match self {
            Self::Read { keys, .. } => (keys, &[]),
            Self::Scan(ScanQuery { part, .. }) => (&part.keys, &[]),
            Self::Locks(keys) => (keys, &[]),
            Self::Verdict(Attempt { name, .. }) | Self::PreparedRanges(name) => {
                (slice::from_ref(&name.primary), &[])
            }
            Self::Holds(HeldKey { key, .. })
            | Self::Leftovers(key)
            | Self::MoreLeftovers { key, .. }
            | Self::Place { key, .. }
            | Self::Usage { key, .. } => (slice::from_ref(key), &[]),
            Self::Contended { probes, .. } => (&[], probes),
        };
        keys.iter().chain(probes.iter().map(|probe| &probe.key))
    }
}

/// The response to a [`Query`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The keys that were read.
    Rows {
        /// The closed timestamp: only the locks in `rows` can still write at or before it.
        closed: HybridTime,
        /// One row for each key.
        rows: Vec<Row>,
    },
    /// The read timestamp is not closed yet. The caller must send `Step::Close` first.
    Open,
    /// The versions at the read timestamp were collected. Holds the oldest readable timestamp.
    Collected(HybridTime),
    /// The decision, if there is one.
    Verdict(Option<Verdict>),
    /// True if the lock exists.
    Holds(bool),
    /// A page of unfinished work.
    Leftovers(Leftovers),
    /// The first rows of a range.
    Page(Page),
    /// The ranges, or `None` if the replica has no unsettled commit under the name.
    PreparedRanges(Option<Vec<KeyRange>>),
    /// The contended keys.
    Contended {
        /// The keys whose queue rejects the access.
        queued: Vec<Bytes>,
        /// The other keys that have changed or are locked.
        changed: Vec<Bytes>,
    },
    /// The place of a ticket.
    Place(Place),
    /// The memory, leases and tickets of the partition.
    Usage(Usage),
    /// The oldest locks.
    Locks(Vec<LockRecord>),
    /// A bulk load is in progress, so the partition serves no reads.
    Loading,
}

/// The result of reading one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    pub(crate) key: Bytes,
    pub(crate) version: Version,
    /// A prepared write that may commit at or before the read timestamp.
    pub(crate) intent: Option<(Attempt, Write)>,
}

impl Row {
    /// Returns the bytes of the row's keys and values.
    pub(crate) fn bytes(&self) -> usize {
        let len = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        let intent = self.intent.as_ref().map_or(0, |(holder, write)| {
            holder.name.primary.len() + len(&write.0)
        });
        self.key.len() + len(&self.version.value) + intent
    }
}

/// A page of the state that a tablet cannot clean up without a command, oldest first.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Leftovers {
    /// One key of each attempt that holds locks.
    pub(crate) locks: Vec<HeldKey>,
    /// The commits whose secondaries may still hold locks.
    pub(crate) unsettled: Vec<Unsettled>,
    /// The log time at which the oldest retained version was replaced.
    pub(crate) history_since_ms: Option<u64>,
    /// The log time of the oldest retained outcome.
    pub(crate) outcomes_since_ms: Option<u64>,
}

impl Leftovers {
    /// Returns the attempts that hold locks or have an unsettled commit.
    pub(crate) fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        let holders = self.locks.iter().map(|held_key| &held_key.holder);
        holders.chain(self.unsettled.iter().map(|commit| &commit.attempt))
    }

    /// If a list is full, truncates both lists at the same attempt and returns it. The next page
    /// begins after that attempt.
    pub(crate) fn truncate_page(&mut self) -> Option<Attempt> {
        let lock = self
            .locks
            .get(LEFTOVERS_MAX - 1)
            .map(|held_key| &held_key.holder);
        let commit = self
            .unsettled
            .get(LEFTOVERS_MAX - 1)
            .map(|commit| &commit.attempt);
        let last = lock.into_iter().chain(commit).min()?.clone();
        self.locks.retain(|held_key| held_key.holder <= last);
        self.unsettled.retain(|commit| commit.attempt <= last);
        Some(last)
    }
}

/// A commit whose secondaries may still hold locks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Unsettled {
    pub(crate) attempt: Attempt,
    /// The commit timestamp.
    pub(crate) time: HybridTime,
    /// The keys that the secondaries have locked.
    pub(crate) keys: Keys,
}
