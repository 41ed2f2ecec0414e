//! The types within the commands, queries and responses that versions 1 and 2 of the tablet have
//! added. Commands are stored in logs: add variants at the end, and change nothing else.
//!
//! Each renewal of a ticket gets the next number of a sequence, by which tickets expire.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{LogTime, NodeId};
use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};

use crate::protocol::{HeldKey, Row};
use crate::range::RangePart;
use crate::time::HybridTime;

/// Maximum number of rows in a [`Page`].
pub(crate) const PAGE_ROWS_MAX: usize = 1024;
/// Size at which a [`Page`] takes no further row.
pub(crate) const PAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of readers' history holds on one tablet.
pub(crate) const HOLDS_MAX: usize = 16;
/// Number of further holds that only backups can take.
pub(crate) const RESERVED_HOLDS: usize = 2;
/// Maximum number of locks that are listed for an operator.
pub(crate) const LISTED_LOCKS_MAX: usize = 1024;
/// Age from which a lock is reported as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// Further conditions of a prepare or a commit.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Conditions {
    /// The scanned ranges. The transaction must have read every key that exists in them.
    pub(crate) ranges: Vec<RangePart>,
    /// Reads that are validated by value, because the value came from the previous transaction in a
    /// queue and had no timestamp yet.
    pub(crate) values: Vec<(Bytes, Option<Bytes>)>,
    /// The tickets that let the transaction pass the queues of its keys.
    pub(crate) tickets: Vec<TicketUse>,
}

impl Conditions {
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.values.is_empty() && self.tickets.is_empty()
    }

    /// Returns the keys that the partition must own to check the conditions.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let ranges = self.ranges.iter().flat_map(|part| &part.keys);
        ranges
            .chain(self.values.iter().map(|(key, _)| key))
            .chain(self.tickets.iter().map(|ticket| &ticket.key))
    }
}

/// The ticket with which a transaction passes the queue of a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TicketUse {
    pub(crate) key: Bytes,
    pub(crate) id: u64,
    /// If true, a successful commit removes the ticket, so that the next ticket need not wait for a
    /// further command.
    pub(crate) is_last: bool,
}

/// A change to the queue of a key. `Join` and `Renew` both renew an existing ticket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum QueueAction {
    /// Appends the ticket, and removes the coordinator's previous ticket.
    Join {
        /// True if a transaction that waits behind the ticket writes the key.
        is_writer: bool,
        replaces: Option<u64>,
    },
    /// Removes the tickets whose last renewal has a number below `expire_before`.
    Renew { expire_before: u64 },
    /// Removes the ticket.
    Leave,
}

/// The place of a ticket in the queue of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Place {
    /// The number of tickets ahead; `None` if the ticket is not in the queue.
    pub(crate) position: Option<u32>,
    /// The number of tickets in the queue.
    pub(crate) len: u32,
    /// The number of the tablet's last renewal of any ticket.
    pub(crate) sequence: u64,
}

/// An access of a failed attempt, without its value. The coordinator sends probes to find out which
/// keys are contended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Probe {
    pub(crate) key: Bytes,
    /// The timestamp of the version that was read, if any.
    pub(crate) read: Option<HybridTime>,
    pub(crate) is_write: bool,
}

/// A step of a bulk load.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum LoadAction {
    /// Changes nothing, and is rejected if `Begin` would be rejected.
    Check,
    /// Stops serving, and advances the clock to the timestamp. The tablet must be empty.
    Begin(HybridTime),
    /// Adds keys with their values.
    Write(Vec<(Bytes, Bytes)>),
    /// Ends the load, and serves again.
    Finish,
    /// Changes nothing, and is rejected if `Abort` would be rejected.
    CheckAbort,
    /// Removes the loaded keys, and serves again.
    Abort,
    /// A `Begin` that also expires the transaction names up to the timestamp. This action and all
    /// later actions need version 2.
    BeginAndExpire(HybridTime),
    /// Changes nothing, and returns the number of loaded keys.
    Count,
    /// A `Finish` that is rejected unless the tablet has this number of keys.
    FinishWith(u64),
}

impl LoadAction {
    /// Returns the version of the tablet that introduced the action.
    pub(crate) const fn version(&self) -> u32 {
        match self {
            Self::Check
            | Self::Begin(_)
            | Self::Write(_)
            | Self::Finish
            | Self::CheckAbort
            | Self::Abort => 1,
            Self::BeginAndExpire(_) | Self::Count | Self::FinishWith(_) => 2,
        }
    }
}

/// What a hold keeps, and for whom.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct HoldScope {
    pub(crate) range: KeyRange,
    /// If true, the hold may take a reserved place, and is never evicted.
    pub(crate) is_backup: bool,
}

/// A period of log time after which a hold or an alarm ends unless it is renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// The log time of the last renewal.
    pub(crate) renewed_ms: u64,
    pub(crate) duration_ms: u64,
}

impl Lease {
    /// Returns true if the lease has ended. A lease also ends if log time has gone back by more
    /// than the lease's duration.
    pub(crate) const fn is_expired(self, now: LogTime) -> bool {
        now.0.abs_diff(self.renewed_ms) > self.duration_ms
    }
}

/// The reason why a tablet rejects a command without effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The timestamp of a new hold was collected. Holds the oldest readable timestamp.
    Collected(HybridTime),
    /// The tablet has the maximum number of holds.
    TooManyHolds,
    /// The command would add data, and this host has raised an alarm.
    Full(NodeId),
    /// A bulk load is in progress.
    Loading,
    /// A bulk load cannot begin, because the tablet has keys or locks.
    NotEmpty,
    /// A bulk load cannot begin, because a load with another ID is in progress.
    OtherLoad,
    /// The bulk load has not begun, or was aborted.
    NoSuchLoad,
    /// The bulk load cannot be aborted any more.
    LoadFinished,
    /// The keys of the bulk load have changed since they were counted.
    LoadChanged,
}

/// A request for the first rows of a range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScanQuery {
    pub(crate) part: RangePart,
    /// The read timestamp; `None` for the newest versions.
    pub(crate) moment: Option<HybridTime>,
    pub(crate) rows_max: u32,
    /// If true, only keys with a prepared write are returned.
    pub(crate) only_intents: bool,
}

/// The first rows of a range, sorted by key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Page {
    /// The closed timestamp.
    pub(crate) closed: HybridTime,
    pub(crate) rows: Vec<Row>,
    /// The key at which the next page begins; `None` if the range has no further key.
    pub(crate) resume: Option<Bytes>,
}

/// The locks of one attempt in one tablet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockRecord {
    /// The attempt, with one of its locked keys.
    pub(crate) held_key: HeldKey,
    /// Number of locked keys, without ranges.
    pub(crate) key_count: u64,
    /// The timestamp of the prepare.
    pub(crate) time: HybridTime,
}

impl LockRecord {
    pub(crate) const fn age(&self, now: LogTime) -> Duration {
        Duration::from_millis(now.millis_since(self.time.wall()))
    }

    pub(crate) fn is_stuck(&self, now: LogTime) -> bool {
        self.age(now) > STUCK_AFTER
    }
}

/// The memory and the locks of one partition of a table. Sizes are estimates that include the
/// overhead of each record.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TabletStatus {
    /// Number of keys, including deleted keys that are still in the history.
    pub keys: u64,
    /// Bytes of the current keys and values.
    pub data_bytes: u64,
    /// Bytes of replaced versions.
    pub history_bytes: u64,
    /// Bytes of the outcomes of transactions.
    pub outcome_bytes: u64,
    /// Bytes of the versions that only a [`HistoryHold`](crate::HistoryHold) keeps.
    pub held_bytes: u64,
    /// Number of transactions that hold locks.
    pub locks: u64,
    /// Number of transactions whose locks are older than 10 seconds.
    pub stuck_locks: u64,
    /// Number of tickets in the queues of contended keys. A host or a remote client has at most one
    /// ticket for each key.
    pub queued: u64,
}

/// The state that a host checks periodically in each of its tablets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Usage {
    pub(crate) status: TabletStatus,
    /// True if a hold or an alarm has expired. Only a command removes it.
    pub(crate) has_expired_lease: bool,
    /// The alarms, by the host that is full.
    pub(crate) alarms: BTreeMap<NodeId, Lease>,
    /// The number of the last renewal of any ticket.
    pub(crate) sequence: u64,
    /// The lowest number of any ticket's last renewal.
    pub(crate) oldest_renewal: Option<u64>,
}
