//! [`steps`]: parses the flat operation list of a transaction into operations and nested
//! transactions.

use crate::condition::Condition;
use crate::range_query::RangeQuery;
use crate::transaction::{Delete, Operation, Put, Transaction};

/// An operation, or a complete nested transaction.
#[derive(Clone, Copy)]
pub(crate) enum TransactionStep<'a> {
    Range(&'a RangeQuery),
    Put(&'a Put),
    Delete(&'a Delete),
    Transaction(Branches<'a>),
}

/// The conditions of a transaction, with its success and failure branches.
#[derive(Clone, Copy)]
pub(crate) struct Branches<'a> {
    pub(crate) conditions: &'a [Condition],
    pub(crate) success: &'a [Operation],
    pub(crate) failure: &'a [Operation],
}

impl<'a> Branches<'a> {
    pub(crate) fn of(transaction: &'a Transaction) -> Self {
        let Transaction {
            conditions,
            success,
            failure,
        } = transaction;
        Self {
            conditions,
            success,
            failure,
        }
    }
}

/// Returns the steps of `operations`. A nested transaction that declares more operations than
/// remain takes all remaining operations.
pub(crate) fn steps(mut operations: &[Operation]) -> impl Iterator<Item = TransactionStep<'_>> {
    std::iter::from_fn(move || {
        let (first, mut rest) = operations.split_first()?;
        let step = match first {
            Operation::Range(query) => TransactionStep::Range(query),
            Operation::Put(put) => TransactionStep::Put(put),
            Operation::Delete(delete) => TransactionStep::Delete(delete),
            Operation::Transaction {
                conditions,
                success,
                failure,
            } => {
                let mut take = |count: u32| {
                    let (taken, left) = rest.split_at(rest.len().min(count as usize));
                    rest = left;
                    taken
                };
                let success = take(*success);
                let failure = take(*failure);
                TransactionStep::Transaction(Branches {
                    conditions,
                    success,
                    failure,
                })
            }
        };
        operations = rest;
        Some(step)
    })
}
