//! Stateless validation of a transaction: size limits, empty keys and conflicting writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use crate::key_range::{End, KeyRange};
use crate::refusal::Refusal;
use crate::transaction::Operation;
use crate::transaction::Transaction;
use crate::transaction::steps::{Branches, TransactionStep, steps};

/// Maximum number of conditions, and of operations per branch. A nested transaction may use what
/// its parent leaves unused.
pub(crate) const OPERATIONS_MAX: usize = 128;
/// Maximum nesting depth, whatever the limit of operations is.
const DEPTH_MAX: usize = OPERATIONS_MAX;

impl Transaction {
    /// Validates the transaction without accessing the store, so that an invalid transaction need
    /// not reach the log.
    ///
    /// # Errors
    /// The [`Refusal`] that every replica would return.
    pub fn check(&self) -> Result<(), Refusal> {
        self.check_with_limit(OPERATIONS_MAX)
    }

    /// Validates the transaction like [`check`](Self::check), with `operations_max` instead of 128
    /// conditions and operations per branch.
    ///
    /// # Errors
    /// The [`Refusal`] that [`Store::apply_with_limit`](crate::Store::apply_with_limit) would
    /// return.
    pub fn check_with_limit(&self, operations_max: usize) -> Result<(), Refusal> {
        check_length(Branches::of(self), operations_max, operations_max, 0)?;
        // A single operation cannot conflict.
        for operations in [&self.success, &self.failure] {
            if operations.len() > 1 {
                WriteSet::of(operations)?;
            }
        }
        Ok(())
    }

    /// Returns true if [`check`](Self::check) rejects the transaction as too long.
    pub fn exceeds_default_limit(&self) -> bool {
        matches!(
            check_length(Branches::of(self), OPERATIONS_MAX, OPERATIONS_MAX, 0),
            Err(Refusal::TooLong { .. })
        )
    }
}

/// Checks that a transaction at nesting level `depth` fits into the `left` of `max` operations, and
/// rejects empty keys.
fn check_length(
    transaction: Branches<'_>,
    max: usize,
    left: usize,
    depth: usize,
) -> Result<(), Refusal> {
    let Branches {
        conditions,
        success,
        failure,
    } = transaction;
    let count = |operations| steps(operations).take(left.saturating_add(1)).count();
    let longest = conditions.len().max(count(success)).max(count(failure));
    if longest > left || depth > DEPTH_MAX {
        return Err(Refusal::TooLong { max });
    }
    if conditions
        .iter()
        .any(|condition| is_empty_key(&condition.range))
    {
        return Err(Refusal::EmptyKey);
    }
    steps(success)
        .chain(steps(failure))
        .try_for_each(|step| match step {
            TransactionStep::Transaction(inner) => {
                check_length(inner, max, left - longest, depth + 1)
            }
            TransactionStep::Put(put) if put.key.is_empty() => Err(Refusal::EmptyKey),
            TransactionStep::Delete(delete) if is_empty_key(&delete.range) => {
                Err(Refusal::EmptyKey)
            }
            TransactionStep::Range(query) if is_empty_key(&query.range) => Err(Refusal::EmptyKey),
            _ => Ok(()),
        })
}

/// Returns true if `range` consists of only the empty key.
pub(crate) fn is_empty_key(range: &KeyRange) -> bool {
    range.start.is_empty() && range.end == End::Start
}

/// The keys that a branch puts and deletes.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

impl<'a> WriteSet<'a> {
    /// Collects the writes of `operations`. Fails if a key is put twice, or both put and deleted.
    fn of(operations: &'a [Operation]) -> Result<Self, Refusal> {
        let mut changes = Self::default();
        for step in steps(operations) {
            if let TransactionStep::Delete(delete) = step {
                changes.deletes.add(&delete.range);
            }
        }
        for step in steps(operations) {
            if let TransactionStep::Transaction(inner) = step {
                let success = Self::of(inner.success)?;
                let failure = Self::of(inner.failure)?;
                // Only a single branch is executed, so both branches may put the same key.
                let (puts, _) = union(success.puts, failure.puts);
                if changes.deletes.contain_any(&puts) {
                    return Err(Refusal::ChangedTwice);
                }
                let (puts, are_disjoint) = union(std::mem::take(&mut changes.puts), puts);
                if !are_disjoint {
                    return Err(Refusal::ChangedTwice);
                }
                changes.puts = puts;
                changes.deletes.add_all(success.deletes);
                changes.deletes.add_all(failure.deletes);
            }
        }
        for step in steps(operations) {
            if let TransactionStep::Put(put) = step {
                changes.put(&put.key)?;
            }
        }
        Ok(changes)
    }

    /// Adds a put. Fails if `key` is already put or deleted.
    fn put(&mut self, key: &'a [u8]) -> Result<(), Refusal> {
        let is_free = !self.deletes.contain(key) && self.puts.insert(key);
        if is_free {
            Ok(())
        } else {
            Err(Refusal::ChangedTwice)
        }
    }
}

/// Returns the union of two sets, and whether they were disjoint. Moves the smaller set into the
/// larger set, so that each key moves only a few times at any nesting depth.
fn union<'a>(one: BTreeSet<&'a [u8]>, other: BTreeSet<&'a [u8]>) -> (BTreeSet<&'a [u8]>, bool) {
    let (mut larger, smaller) = if one.len() < other.len() {
        (other, one)
    } else {
        (one, other)
    };
    let all = larger.len() + smaller.len();
    larger.extend(smaller);
    let are_disjoint = larger.len() == all;
    (larger, are_disjoint)
}

/// The deleted keys: single keys, and disjoint ranges by start key. An end of `None` is unbounded.
#[derive(Default)]
struct Deletes<'a> {
    keys: BTreeSet<&'a [u8]>,
    ranges: BTreeMap<&'a [u8], Option<&'a [u8]>>,
}

impl<'a> Deletes<'a> {
    fn add(&mut self, range: &'a KeyRange) {
        match &range.end {
            End::Start => drop(self.keys.insert(&range.start)),
            End::Open => self.add_range(&range.start, None),
            End::Before(_) if range.is_empty() => {}
            End::Before(end) => self.add_range(&range.start, Some(end)),
        }
    }

    fn add_range(&mut self, mut start: &'a [u8], mut end: Option<&'a [u8]>) {
        // Merge all ranges that overlap or touch the new range.
        while let Some((at, until)) = self.last_upto(end)
            && until.is_none_or(|until| until >= start)
        {
            self.ranges.remove(at);
            start = start.min(at);
            end = end.zip(until).map(|(end, until)| end.max(until));
        }
        self.ranges.insert(start, end);
    }

    /// Returns the last range that starts at or before `limit`. `None` is unbounded.
    fn last_upto(&self, limit: Option<&[u8]>) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        let last = match limit {
            Some(limit) => self
                .ranges
                .range::<[u8], _>((Unbounded, Included(limit)))
                .next_back(),
            None => self.ranges.last_key_value(),
        };
        last.map(|(start, end)| (*start, *end))
    }

    /// Adds the deletes of `other`. Moves the smaller set into the larger set.
    fn add_all(&mut self, mut other: Self) {
        if self.keys.len() + self.ranges.len() < other.keys.len() + other.ranges.len() {
            std::mem::swap(self, &mut other);
        }
        self.keys.extend(other.keys);
        for (start, end) in other.ranges {
            self.add_range(start, end);
        }
    }

    /// Returns true if any of `keys` is deleted.
    fn contain_any(&self, keys: &BTreeSet<&[u8]>) -> bool {
        let next = |start: &[u8]| {
            keys.range::<[u8], _>((Included(start), Unbounded))
                .next()
                .copied()
        };
        let within = |(start, end): (&[u8], Option<&[u8]>)| {
            next(start).is_some_and(|key| end.is_none_or(|end| key < end))
        };
        let mut ranges = self.ranges.iter().map(|(start, end)| (*start, *end));
        self.keys.iter().any(|key| keys.contains(key)) || ranges.any(within)
    }

    fn contain(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
            || self
                .last_upto(Some(key))
                .is_some_and(|(_, end)| end.is_none_or(|end| key < end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Condition, Delete, Put};

    fn put(key: &'static str) -> Put {
        Put::new(key, "1")
    }

    #[test]
    fn check_rejects_conflicting_writes_to_a_key() {
        let twice = Err(Refusal::ChangedTwice);
        let new = Transaction::new;
        assert_eq!(new().then(put("a")).then(put("a")).check(), twice);
        assert_eq!(
            new()
                .then(put("b"))
                .then(Delete::new(KeyRange::between("a", "c")))
                .check(),
            twice
        );
        assert_eq!(
            new().otherwise(put("a")).otherwise(put("a")).check(),
            twice,
            "a branch that would not run is checked too"
        );
        assert_eq!(new().then(put("a")).otherwise(put("a")).check(), Ok(()));
        assert_eq!(
            new()
                .then(Delete::new("a"))
                .then(Delete::new(KeyRange::all()))
                .check(),
            Ok(())
        );
        let inner = new().then(put("a")).otherwise(put("a"));
        assert_eq!(new().then_transaction(inner.clone()).check(), Ok(()));
        assert_eq!(
            new().then(put("a")).then_transaction(inner.clone()).check(),
            twice
        );
        assert_eq!(
            new()
                .then_transaction(inner.clone())
                .then_transaction(inner)
                .check(),
            twice
        );
    }

    #[test]
    fn delete_ranges_overlapping_are_merged() {
        let ranges = [("d", "f"), ("a", "b"), ("m", "p"), ("b", "d"), ("e", "n")];
        let ranges = ranges.map(|(start, end)| KeyRange::between(start, end));
        let mut deletes = Deletes::default();
        ranges.iter().for_each(|range| deletes.add(range));
        assert_eq!(
            deletes.ranges,
            BTreeMap::from([(&b"a"[..], Some(&b"p"[..]))])
        );
        assert!(deletes.contain(b"a") && deletes.contain(b"oz") && !deletes.contain(b"p"));
    }

    #[test]
    fn check_rejects_too_long_or_too_deep_transaction() {
        let long = |count: usize| {
            (0..count).fold(Transaction::new(), |all, _| {
                all.when(Condition::missing("a"))
            })
        };
        assert_eq!(long(OPERATIONS_MAX).check(), Ok(()));
        assert_eq!(
            long(OPERATIONS_MAX + 1).check(),
            Err(Refusal::TooLong {
                max: OPERATIONS_MAX
            })
        );
        let deep = |depth: usize| {
            (1..depth).fold(Transaction::new(), |inner, _| {
                Transaction::new().then_transaction(inner)
            })
        };
        assert_eq!(deep(OPERATIONS_MAX).check(), Ok(()));
        assert!(
            long(OPERATIONS_MAX + 1).exceeds_default_limit()
                && !long(OPERATIONS_MAX).exceeds_default_limit()
        );
        assert_eq!(long(1000).check_with_limit(1000), Ok(()));
        assert_eq!(
            long(11).check_with_limit(10),
            Err(Refusal::TooLong { max: 10 })
        );
        assert_eq!(
            deep(1000).check_with_limit(usize::MAX),
            Err(Refusal::TooLong { max: usize::MAX })
        );
        assert_eq!(
            deep(1000).check(),
            Err(Refusal::TooLong {
                max: OPERATIONS_MAX
            })
        );
    }
}
