//! [`WriteTxn`]: executes the writes of a single request, which form a single revision.

use crate::contents::Contents;
use crate::event::Event;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::lease_id::LeaseId;
use crate::mutation::mutated;
use crate::store::leases::Leases;
use crate::store::plan::Plan;
use crate::transaction::steps::{Branches, TransactionStep, steps};
use crate::transaction::{
    Operation, OperationAnswer, Put, PutLease, Transaction, TransactionAnswer,
};

/// Write access to the keys and leases, with the events of the revision in progress.
pub(crate) struct WriteTxn<'a> {
    contents: &'a mut Contents,
    leases: &'a mut Leases,
    events: Vec<Event>,
}

impl<'a> WriteTxn<'a> {
    pub(crate) fn new(contents: &'a mut Contents, leases: &'a mut Leases) -> Self {
        Self {
            contents,
            leases,
            events: Vec::new(),
        }
    }

    /// Records the collected events as the next revision.
    pub(crate) fn commit(self) {
        self.contents.commit(self.events);
    }

    /// Executes and commits `transaction`, taking the branches that `plan` has chosen.
    pub(crate) fn transact(
        mut self,
        transaction: &Transaction,
        mut plan: Plan,
    ) -> TransactionAnswer {
        let succeeded = plan.next_outcome();
        let Transaction {
            success, failure, ..
        } = transaction;
        let mut answers = Vec::new();
        self.execute(
            if succeeded { success } else { failure },
            &mut plan,
            &mut answers,
        );
        let mut revision = self.revision();
        if mutated("store/revision-before-the-change") {
            revision = self.contents.revision();
        }
        self.commit();
        TransactionAnswer {
            revision,
            succeeded,
            answers,
        }
    }

    /// Executes the operations of one branch, and appends their responses to `answers`.
    fn execute(
        &mut self,
        operations: &[Operation],
        plan: &mut Plan,
        answers: &mut Vec<OperationAnswer>,
    ) {
        for step in steps(operations) {
            let response = match step {
                TransactionStep::Range(query) => {
                    // A historical read must not see the writes of this transaction. The plan has
                    // checked that the query succeeds.
                    let contents = if query.revision.is_some() {
                        plan.before()
                    } else {
                        None
                    };
                    let mut response = contents
                        .unwrap_or(self.contents)
                        .range(query)
                        .unwrap_or_default();
                    response.revision = self.revision();
                    OperationAnswer::Range(response)
                }
                TransactionStep::Put(put) => OperationAnswer::Put(self.put(put)),
                TransactionStep::Delete(delete) => {
                    let count = self.delete(&delete.range);
                    let deleted = self.events[self.events.len() - count..].iter();
                    let previous = deleted.filter_map(|event| event.before.as_deref().cloned());
                    let previous = if delete.returns_previous {
                        previous.collect()
                    } else {
                        Vec::new()
                    };
                    OperationAnswer::Delete {
                        count: count as u64,
                        previous,
                    }
                }
                TransactionStep::Transaction(Branches {
                    success, failure, ..
                }) => {
                    let succeeded = plan.next_outcome();
                    // The count of the nested responses is filled in after their execution.
                    let at = answers.len();
                    answers.push(OperationAnswer::Transaction {
                        succeeded,
                        answers: 0,
                    });
                    self.execute(if succeeded { success } else { failure }, plan, answers);
                    let nested_count = u32::try_from(answers.len() - at - 1).unwrap_or(u32::MAX);
                    answers[at] = OperationAnswer::Transaction {
                        succeeded,
                        answers: nested_count,
                    };
                    continue;
                }
            };
            answers.push(response);
        }
    }

    /// Returns the store's revision, including the uncommitted changes.
    fn revision(&self) -> crate::Revision {
        let revision = self.contents.revision();
        if self.events.is_empty() {
            revision
        } else {
            revision.next()
        }
    }

    /// Executes `put`, and returns the previous pair if it was requested.
    fn put(&mut self, put: &Put) -> Option<KeyValue> {
        let event = self.contents.put(&put.key, |before| {
            let lease = match put.lease {
                PutLease::None => None,
                PutLease::Some(lease) => Some(lease),
                PutLease::Keep => before.and_then(|before| before.lease),
            };
            let value = put.value.as_ref().or(before.map(|before| &before.value));
            (value.cloned().unwrap_or_default(), lease)
        });
        let before = event.before.as_deref();
        self.leases.move_key(
            &event.now.key,
            before.and_then(|before| before.lease),
            event.now.lease,
        );
        let previous = if put.returns_previous {
            before.cloned()
        } else {
            None
        };
        self.events.push(event);
        previous
    }

    /// Deletes the keys in `range`, and returns their number.
    fn delete(&mut self, range: &KeyRange) -> usize {
        let mut keys = Vec::new();
        self.contents
            .visit(range, self.contents.revision(), |pair| {
                keys.push((pair.key.clone(), pair.lease));
            });
        for (key, lease) in &keys {
            self.leases.move_key(key, *lease, None);
            self.events.extend(self.contents.delete(key));
        }
        keys.len()
    }

    /// Removes a lease and deletes its keys.
    pub(crate) fn end_lease(&mut self, lease: LeaseId) {
        for key in self.leases.remove(lease).into_iter().flatten() {
            self.events.extend(self.contents.delete(&key));
        }
    }
}
