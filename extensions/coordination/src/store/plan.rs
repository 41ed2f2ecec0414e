//! [`Plan`]: validates a transaction and chooses its branches before anything is written.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};

use crate::condition::Condition;
use crate::contents::Contents;
use crate::key_range::KeyRange;
use crate::mutation::mutated;
use crate::range_query::Detail;
use crate::refusal::Refusal;
use crate::revision::Revision;
use crate::store::leases::Leases;
use crate::transaction::steps::{Branches, TransactionStep, steps};
use crate::transaction::{Put, PutLease, Transaction};

/// Number of keys that a transaction may scan in a store of any size.
const KEYS_BASE: u64 = 1_000_000;
/// Number of bytes that a transaction may return from a store of any size.
const BYTES_BASE: u64 = 32 << 20;

/// The limits of a transaction's reads. Every replica does that work, and without limits each
/// operation of a small request could copy the whole store.
///
/// **Replicas with different limits diverge**, so a change needs a new state machine version.
#[derive(Clone, Copy)]
pub(crate) struct ReadLimits {
    keys_max: u64,
    bytes_max: u64,
    /// Whether the keys of a delete count as read.
    counts_deletes: bool,
}

impl ReadLimits {
    /// The limits of version 0.
    pub(crate) const FIXED: Self = Self {
        keys_max: KEYS_BASE,
        bytes_max: BYTES_BASE,
        counts_deletes: true,
    };

    /// Returns limits that also admit a condition on all keys of `contents`, and a read of all
    /// keys. Deletes need no limit, because a transaction can delete each key only once.
    pub(crate) fn growing_with(contents: &Contents) -> Self {
        Self {
            keys_max: KEYS_BASE + 2 * contents.key_count() as u64,
            bytes_max: BYTES_BASE + contents.live_bytes(),
            counts_deletes: false,
        }
    }

    const fn refusal(self) -> Refusal {
        Refusal::ReadsTooMuch {
            keys_max: self.keys_max,
            bytes_max: self.bytes_max,
        }
    }
}

/// The outcomes of a transaction's conditions, and a copy of the contents for its historical reads.
pub(crate) struct Plan {
    /// Whether the conditions hold, for the transaction and each nested transaction, in execution
    /// order.
    outcomes: std::vec::IntoIter<bool>,
    /// The contents before the transaction. Set only for historical reads, which must not see the
    /// transaction's own writes.
    before: Option<Contents>,
}

impl Plan {
    /// Evaluates all conditions, including nested conditions, and checks that each operation will
    /// succeed.
    ///
    /// # Errors
    /// The [`Refusal`] of the first operation that would fail. The whole transaction is then
    /// rejected.
    pub(crate) fn new(
        transaction: &Transaction,
        contents: &Contents,
        leases: &Leases,
        operations_max: usize,
        limits: ReadLimits,
    ) -> Result<Self, Refusal> {
        transaction.check_with_limit(operations_max)?;
        let mut planner = Planner {
            contents,
            leases,
            outcomes: Vec::new(),
            reads_earlier: false,
            limits,
            keys_left: limits.keys_max,
            bytes_left: limits.bytes_max,
            puts: BTreeMap::new(),
        };
        planner.decide(Branches::of(transaction))?;
        let before = planner.reads_earlier.then(|| contents.clone());
        Ok(Self {
            outcomes: planner.outcomes.into_iter(),
            before,
        })
    }

    /// Returns whether the conditions of the next transaction in execution order hold.
    pub(crate) fn next_outcome(&mut self) -> bool {
        self.outcomes.next().unwrap_or_default()
    }

    pub(crate) const fn before(&self) -> Option<&Contents> {
        self.before.as_ref()
    }
}

/// The state of building a [`Plan`], with the remaining read budgets.
struct Planner<'a> {
    contents: &'a Contents,
    leases: &'a Leases,
    outcomes: Vec<bool>,
    /// True if a query reads at a given revision.
    reads_earlier: bool,
    limits: ReadLimits,
    keys_left: u64,
    bytes_left: u64,
    /// The keys that the transaction puts, with the size of each put in bytes.
    puts: BTreeMap<&'a [u8], u64>,
}

impl<'a> Planner<'a> {
    /// Evaluates the conditions of `transaction`, and checks the operations of the chosen branch.
    fn decide(&mut self, transaction: Branches<'a>) -> Result<(), Refusal> {
        let mut succeeds = true;
        for condition in transaction.conditions {
            succeeds = succeeds && self.holds(condition)?;
        }
        succeeds |= mutated("store/conditions-ignored");
        self.outcomes.push(succeeds);
        let branch = if succeeds {
            transaction.success
        } else {
            transaction.failure
        };
        steps(branch).try_for_each(|step| self.check(step))
    }

    /// Checks that an operation will succeed, and charges its reads to the budgets.
    fn check(&mut self, step: TransactionStep<'a>) -> Result<(), Refusal> {
        match step {
            TransactionStep::Range(query) => {
                self.reads_earlier |= query.revision.is_some();
                self.contents.check_readable(query.revision)?;
                let returned = match query.detail {
                    Detail::Count => 0,
                    _ if query.order.is_some() => u64::MAX,
                    _ => query.limit.unwrap_or(u64::MAX),
                };
                self.charge_scan(&query.range, query.revision, returned)
            }
            TransactionStep::Put(put) => self.check_put(put),
            TransactionStep::Delete(_) if !self.limits.counts_deletes => Ok(()),
            TransactionStep::Delete(delete) => self.charge_scan(
                &delete.range,
                None,
                if delete.returns_previous { u64::MAX } else { 0 },
            ),
            TransactionStep::Transaction(inner) => self.decide(inner),
        }
    }

    /// Evaluates `condition`, and charges the scanned keys to the key budget.
    fn holds(&mut self, condition: &Condition) -> Result<bool, Refusal> {
        let mut keys = 0;
        let scan = self
            .contents
            .visit_while(&condition.range, self.contents.revision(), |pair| {
                keys += 1;
                if keys <= self.keys_left && condition.holds_for(pair.map(|pair| &**pair)) {
                    Continue(())
                } else {
                    Break(())
                }
            });
        self.keys_left = self
            .keys_left
            .checked_sub(keys)
            .ok_or_else(|| self.limits.refusal())?;
        Ok(if keys == 0 {
            condition.holds_for(None)
        } else {
            scan.is_continue()
        })
    }

    /// Charges a scan of `range` to the key budget, and the first `returned` pairs to the byte
    /// budget.
    fn charge_scan(
        &mut self,
        range: &KeyRange,
        revision: Option<Revision>,
        returned: u64,
    ) -> Result<(), Refusal> {
        let mut keys = 0;
        let mut returned_count = 0;
        let mut bytes = self.puts_within(range);
        let revision = revision.unwrap_or_else(|| self.contents.revision());
        let _ = self.contents.visit_while(range, revision, |pair| {
            keys += 1;
            if let Some(pair) = pair
                && returned_count < returned
            {
                returned_count += 1;
                bytes += pair.bytes();
            }
            if keys <= self.keys_left && bytes <= self.bytes_left {
                Continue(())
            } else {
                Break(())
            }
        });
        self.keys_left = self
            .keys_left
            .checked_sub(keys)
            .ok_or_else(|| self.limits.refusal())?;
        self.bytes_left = self
            .bytes_left
            .checked_sub(bytes)
            .ok_or_else(|| self.limits.refusal())?;
        Ok(())
    }

    /// Returns the number of bytes that the transaction itself has put into `range`.
    fn puts_within(&self, range: &KeyRange) -> u64 {
        // `BTreeMap::range` panics if the end is below the start.
        if range.is_empty() {
            return 0;
        }
        let puts = self.puts.range::<[u8], _>(range.bounds());
        puts.map(|(_, bytes)| bytes).sum()
    }

    /// Checks that the key and the lease that `put` needs exist, and records the size of the put.
    fn check_put(&mut self, put: &'a Put) -> Result<(), Refusal> {
        let keeps_value_or_lease = put.value.is_none() || put.lease == PutLease::Keep;
        let before = if keeps_value_or_lease || put.returns_previous {
            self.contents.get(&put.key)
        } else {
            None
        };
        if keeps_value_or_lease && before.is_none() {
            return Err(Refusal::NoKey);
        }
        if put.returns_previous {
            let bytes = before.map_or(0, |before| before.bytes());
            self.bytes_left = self
                .bytes_left
                .checked_sub(bytes)
                .ok_or_else(|| self.limits.refusal())?;
        }
        let bytes = put
            .value
            .as_ref()
            .map_or(0, |value| value.len() + put.key.len());
        self.puts.insert(&put.key, bytes as u64);
        match put.lease {
            PutLease::Some(lease) if self.leases.get(lease).is_none() => {
                Err(Refusal::NoLease(lease))
            }
            _ => Ok(()),
        }
    }
}
