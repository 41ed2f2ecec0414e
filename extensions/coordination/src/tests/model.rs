//! [`Model`]: a naive reference store with a full copy of the keys for each revision. The model has
//! no clock: the caller ends leases.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use crate::transaction::PutLease;
use crate::transaction::steps::{Branches, TransactionStep, steps};
use crate::{
    Condition, Event, KeyRange, KeyValue, LeaseId, OperationAnswer, Put, RangeAnswer, RangeQuery,
    Refusal, Revision, Transaction, TransactionAnswer,
};

pub(crate) type Keys = BTreeMap<Bytes, KeyValue>;

/// The reference implementation that the store is compared with.
#[derive(Debug)]
pub(crate) struct Model {
    /// All keys at each revision, starting at `Revision::FIRST`.
    states: Vec<Keys>,
    /// All events, in order. Never compacted.
    events: Vec<Event>,
    pub(crate) compacted: Revision,
    /// The TTL of each lease, in seconds.
    pub(crate) leases: BTreeMap<LeaseId, u64>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            states: vec![Keys::new()],
            events: Vec::new(),
            compacted: Revision::ZERO,
            leases: BTreeMap::new(),
        }
    }
}

/// The revision that a request is building.
struct PendingRevision {
    revision: Revision,
    keys: Keys,
    events: Vec<Event>,
}

impl PendingRevision {
    fn delete(&mut self, should_delete: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let deleted: Vec<_> = self
            .keys
            .values()
            .filter(|pair| should_delete(pair))
            .cloned()
            .collect();
        for pair in &deleted {
            self.keys.remove(&pair.key);
            let now = KeyValue {
                key: pair.key.clone(),
                mod_revision: self.revision,
                ..KeyValue::default()
            };
            self.events.push(Event {
                now: now.into(),
                before: Some(pair.clone().into()),
                is_delete: true,
            });
        }
        deleted
    }
}

fn range(keys: &Keys, query: &RangeQuery, revision: Revision) -> RangeAnswer {
    let within = keys.values().filter(|pair| query.range.contains(&pair.key));
    let count = within.clone().count() as u64;
    let mut pairs: Vec<_> = within
        .filter(|pair| query.includes(pair))
        .cloned()
        .collect();
    pairs.sort_by(|one, other| query.compare(one, other));
    let limit = query.limit.map_or(usize::MAX, |limit| limit as usize);
    let has_more = pairs.len() > limit;
    pairs.truncate(limit);
    RangeAnswer {
        revision,
        pairs,
        has_more,
        count,
    }
}

/// Reads.
impl Model {
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.states.len() as u64)
    }

    pub(crate) fn keys_at(&self, revision: Revision) -> &Keys {
        &self.states[revision.prev().0 as usize]
    }

    /// Returns the expected response of a store whose readable revisions are `revisions`.
    pub(crate) fn read(
        &self,
        query: &RangeQuery,
        revisions: RangeInclusive<Revision>,
    ) -> Result<RangeAnswer, Refusal> {
        let (compacted, newest) = revisions.into_inner();
        match query.revision.unwrap_or(newest) {
            asked if asked > newest => Err(Refusal::Future { asked, newest }),
            asked if asked < compacted => Err(Refusal::Compacted { asked, compacted }),
            asked => Ok(range(self.keys_at(asked), query, newest)),
        }
    }

    /// Returns the events in `range` with revisions in `first..=last`.
    pub(crate) fn changes(&self, range: &KeyRange, first: Revision, last: Revision) -> Vec<Event> {
        let since = &self.events[self
            .events
            .partition_point(|event| event.now.mod_revision < first)..];
        let within = since
            .iter()
            .take_while(|event| event.now.mod_revision <= last);
        within
            .filter(|event| range.contains(&event.now.key))
            .cloned()
            .collect()
    }

    fn holds(&self, condition: &Condition) -> bool {
        let pairs = self.keys_at(self.revision()).values();
        let mut within = pairs
            .filter(|pair| condition.range.contains(&pair.key))
            .peekable();
        match within.peek() {
            Some(_) => within.all(|pair| condition.holds_for(Some(pair))),
            None => condition.holds_for(None),
        }
    }
}

/// Writes.
impl Model {
    pub(crate) fn transact(
        &mut self,
        transaction: &Transaction,
    ) -> Result<TransactionAnswer, Refusal> {
        transaction.check()?;
        let mut pending = self.pending();
        let mut answers = Vec::new();
        let succeeded = self.execute(Branches::of(transaction), &mut pending, &mut answers)?;
        self.commit(pending);
        Ok(TransactionAnswer {
            revision: self.revision(),
            succeeded,
            answers,
        })
    }

    /// Compacts at `asked`. `newest` is the latest revision that the client can know.
    pub(crate) fn compact(
        &mut self,
        asked: Revision,
        newest: Revision,
    ) -> Result<Revision, Refusal> {
        if asked > newest {
            return Err(Refusal::Future { asked, newest });
        }
        if asked <= self.compacted {
            return Err(Refusal::Compacted {
                asked,
                compacted: self.compacted,
            });
        }
        self.compacted = asked;
        Ok(self.revision())
    }

    pub(crate) fn end_lease(&mut self, lease: LeaseId) -> Result<Revision, Refusal> {
        self.leases.remove(&lease).ok_or(Refusal::NoLease(lease))?;
        let mut pending = self.pending();
        pending.delete(|pair| pair.lease == Some(lease));
        self.commit(pending);
        Ok(self.revision())
    }

    fn pending(&self) -> PendingRevision {
        let revision = self.revision();
        PendingRevision {
            revision: revision.next(),
            keys: self.keys_at(revision).clone(),
            events: Vec::new(),
        }
    }

    fn commit(&mut self, pending: PendingRevision) {
        if !pending.events.is_empty() {
            self.states.push(pending.keys);
            self.events.extend(pending.events);
        }
    }

    fn execute(
        &self,
        transaction: Branches<'_>,
        pending: &mut PendingRevision,
        answers: &mut Vec<OperationAnswer>,
    ) -> Result<bool, Refusal> {
        let succeeded = transaction
            .conditions
            .iter()
            .all(|condition| self.holds(condition));
        for step in steps(if succeeded {
            transaction.success
        } else {
            transaction.failure
        }) {
            let response = match step {
                TransactionStep::Range(query) => {
                    let revision = if pending.events.is_empty() {
                        self.revision()
                    } else {
                        pending.revision
                    };
                    OperationAnswer::Range(match query.revision {
                        Some(_) => RangeAnswer {
                            revision,
                            ..self.read(query, self.compacted..=self.revision())?
                        },
                        None => range(&pending.keys, query, revision),
                    })
                }
                TransactionStep::Put(put) => {
                    OperationAnswer::Put(self.put(put, pending)?.filter(|_| put.returns_previous))
                }
                TransactionStep::Delete(delete) => {
                    let deleted = pending.delete(|pair| delete.range.contains(&pair.key));
                    let count = deleted.len() as u64;
                    let previous = if delete.returns_previous {
                        deleted
                    } else {
                        Vec::new()
                    };
                    OperationAnswer::Delete { count, previous }
                }
                TransactionStep::Transaction(inner) => {
                    let at = answers.len();
                    answers.push(OperationAnswer::Transaction {
                        succeeded: true,
                        answers: 0,
                    });
                    let succeeded = self.execute(inner, pending, answers)?;
                    let nested_count = (answers.len() - at - 1) as u32;
                    answers[at] = OperationAnswer::Transaction {
                        succeeded,
                        answers: nested_count,
                    };
                    continue;
                }
            };
            answers.push(response);
        }
        Ok(succeeded)
    }

    /// Executes `put`, and returns the previous key-value pair.
    fn put(&self, put: &Put, pending: &mut PendingRevision) -> Result<Option<KeyValue>, Refusal> {
        let existing_pair = || {
            self.keys_at(self.revision())
                .get(&put.key)
                .ok_or(Refusal::NoKey)
        };
        let value = match &put.value {
            Some(value) => value.clone(),
            None => existing_pair()?.value.clone(),
        };
        let lease = match put.lease {
            PutLease::None => None,
            PutLease::Some(lease) if self.leases.contains_key(&lease) => Some(lease),
            PutLease::Some(lease) => return Err(Refusal::NoLease(lease)),
            PutLease::Keep => existing_pair()?.lease,
        };
        let old = pending.keys.get(&put.key).cloned();
        let now = KeyValue {
            key: put.key.clone(),
            value,
            create_revision: old
                .as_ref()
                .map_or(pending.revision, |old| old.create_revision),
            mod_revision: pending.revision,
            version: old.as_ref().map_or(0, |old| old.version) + 1,
            lease,
        };
        pending.keys.insert(put.key.clone(), now.clone());
        pending.events.push(Event {
            now: now.into(),
            before: old.clone().map(Arc::new),
            is_delete: false,
        });
        Ok(old)
    }
}
