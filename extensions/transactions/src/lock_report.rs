//! An operator's view of the locks of a table: [`LockList`], and [`LockPlan`], the dry run of their
//! resolution.

use std::fmt;
use std::time::Duration;

use quorate_partitions::internal::Utc;
use quorate_partitions::{Key, Span};
use serde::{Deserialize, Serialize};

use crate::name::{Attempt, TransactionName};
use crate::protocol::HeldKey;
use crate::time::HybridTime;

/// The locks of one transaction in one partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockInfo {
    /// One of the locked keys; any key of the partition if the transaction has locked only ranges.
    pub key: Key,
    /// Number of locked keys, without ranges.
    pub key_count: u64,
    /// The transaction that holds the locks.
    pub holder: TransactionName,
    /// The holder's primary key. The partition of this key decides the transaction.
    pub primary: Key,
    /// Time since the keys were locked, by the wall clocks.
    pub age: Duration,
    /// True if the locks are older than 10 seconds.
    pub is_stuck: bool,
    /// True if the locks' partition has no quorum, so that a single replica has listed the locks.
    /// The partition may have released them.
    pub is_stale: bool,
    /// The [`Attempt::number`] of the holder, which distinguishes its attempts to commit.
    pub(crate) attempt: u64,
}

impl LockInfo {
    /// Returns `key` and the attempt that holds the locks.
    pub(crate) fn held_key(&self) -> HeldKey {
        HeldKey {
            key: self.key.0.clone(),
            holder: Attempt {
                name: self.holder.clone(),
                number: self.attempt,
            },
        }
    }
}

impl fmt::Display for LockInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            key_count,
            holder,
            primary,
            age,
            ..
        } = self;
        match key_count {
            0 => write!(f, "a range in the partition of {key}")?,
            1 => write!(f, "{key}")?,
            _ => write!(f, "{key} and {} more", key_count - 1)?,
        }
        write!(
            f,
            ", locked for {} s by transaction {holder} with primary {primary}",
            age.as_secs()
        )
    }
}

/// The oldest locks of a table.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockList {
    /// At most 1,024 locks, sorted by the age of their transactions.
    pub locks: Vec<LockInfo>,
    /// True if the table has more locks.
    pub is_truncated: bool,
    /// The partitions without a quorum whose locks a single replica has listed. That replica may
    /// lack the newest locks.
    pub stale: Vec<Span>,
    /// The partitions of which no replica has responded. Their locks are missing.
    pub unreachable: Vec<Span>,
}

/// What the primary partition of a transaction knows about it.
///
/// The resolution may lose atomicity after `Unknown`. After `Aborted` or `Undecided`, it may do so
/// only if the primary was rebuilt from a stale replica, and after `Expired` only if the primary or
/// the lock's partition was rebuilt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockDecision {
    /// The transaction has committed. The resolution applies its writes.
    Committed,
    /// The transaction was aborted. The resolution discards its writes.
    Aborted,
    /// The primary has no decision. The resolution asks the primary to abort the transaction.
    Undecided,
    /// The primary no longer keeps outcomes of this age. The resolution discards the writes.
    Expired,
    /// The primary has no quorum, and no replica that responds has a decision. The resolution
    /// discards the writes without a decision.
    Unknown,
}

impl fmt::Display for LockDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Committed => "committed, apply its writes",
            Self::Aborted => "aborted, discard its writes",
            Self::Undecided => "undecided, abort it",
            Self::Expired => "outcome expired, discard its writes",
            Self::Unknown => "outcome unknown, discard its writes by force",
        })
    }
}

/// A lock, and what its resolution will do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlannedLock {
    /// The lock.
    pub lock: LockInfo,
    /// What the primary knows about the holder.
    pub decision: LockDecision,
    /// True if the resolution discards writes of a transaction that may have committed. Other
    /// partitions may have applied its writes.
    pub may_lose_atomicity: bool,
}

/// The result of [`Table::plan_lock_resolution`](crate::Table::plan_lock_resolution). Its `Display`
/// has a line for each lock.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockPlan {
    /// The locks that are stuck, are [stale](LockInfo#structfield.is_stale), or may lose atomicity.
    pub locks: Vec<PlannedLock>,
    /// True if the table has more locks than one plan examines. Plan again after the resolution.
    pub is_truncated: bool,
    /// The partitions without a quorum whose locks a single replica has listed. That replica may
    /// lack the newest locks.
    pub stale: Vec<Span>,
    /// The partitions of which no replica has responded. Their locks are missing.
    pub unreachable: Vec<Span>,
    /// The lowest last timestamp of the surviving replicas of the `stale` partitions. A later
    /// transaction may lose some of its writes when these partitions are rebuilt. `None` if no
    /// partition is stale, or if a survivor has not reported its timestamp.
    #[serde(default)]
    pub complete_until: Option<HybridTime>,
}

impl fmt::Display for LockPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for PlannedLock {
            lock,
            decision,
            may_lose_atomicity,
        } in &self.locks
        {
            let risk = if *may_lose_atomicity {
                "; MAY LOSE ATOMICITY"
            } else {
                ""
            };
            let delay = if lock.is_stale {
                " once its partition has a quorum"
            } else {
                ""
            };
            writeln!(f, "{lock}: {decision}{delay}{risk}")?;
        }
        if let Some(partitions) = describe(&self.stale) {
            writeln!(
                f,
                "no quorum in {partitions}; a surviving replica has listed its locks, and may lack the newest"
            )?;
        }
        if let Some(partitions) = describe(&self.unreachable) {
            writeln!(
                f,
                "no replica responds in {partitions}, or its survivor has restarted and applied nothing; the locks there are not listed"
            )?;
        }
        if !self.stale.is_empty() || !self.unreachable.is_empty() {
            writeln!(
                f,
                "ANY transaction that a rebuilt partition has missed loses its writes there, and keeps those in other partitions; the \
                 numbers below count only the transactions that still hold locks"
            )?;
        }
        if self.unreachable.is_empty()
            && let Some(timestamp) = self.complete_until
        {
            writeln!(
                f,
                "the survivors may lack any transaction after timestamp {timestamp} ({})",
                Utc(timestamp.wall())
            )?;
        }
        if self.is_truncated {
            writeln!(
                f,
                "the table has more locks; plan again after the resolution"
            )?;
        }
        let at_risk = self
            .locks
            .iter()
            .filter(|planned| planned.may_lose_atomicity)
            .count();
        write!(
            f,
            "locks to resolve: {}; may lose atomicity: {at_risk}",
            self.locks.len()
        )
    }
}

/// Names the first of `spans` and counts the others. Returns `None` if `spans` is empty.
fn describe(spans: &[Span]) -> Option<String> {
    let (first, others) = spans.split_first()?;
    let others = if others.is_empty() {
        String::new()
    } else {
        format!(" and {} more", others.len())
    };
    Some(format!("partition {first}{others}"))
}
