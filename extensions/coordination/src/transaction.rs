//! [`Transaction`]: conditions with a success branch and a failure branch (etcd's `Txn`).

pub(crate) mod limits;
pub(crate) mod steps;
pub(crate) mod touches;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::condition::Condition;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::lease_id::LeaseId;
use crate::range_query::{RangeAnswer, RangeQuery};
use crate::revision::Revision;

/// An atomic, isolated request that evaluates conditions and executes the matching branch of
/// operations. Each operation sees the writes of the earlier operations.
///
/// ```
/// use quorate_coordination::{Condition, Put, Transaction};
///
/// let claim = Transaction::new()
///     .when(Condition::missing("leader"))
///     .then(Put::new("leader", "node-1"));
/// ```
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Transaction {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) success: Vec<Operation>,
    pub(crate) failure: Vec<Operation>,
}

/// An operation of a [`Transaction`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// Reads keys.
    Range(RangeQuery),
    /// Puts a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// Starts a nested transaction. The operations of its success branch follow, then those of its
    /// failure branch. The flat encoding prevents client input from overflowing the stack.
    Transaction {
        /// The conditions, all evaluated against the state before the outermost transaction.
        conditions: Vec<Condition>,
        /// The number of following operations that form the success branch.
        success: u32,
        /// The number of operations after the success branch that form the failure branch.
        failure: u32,
    },
}

/// An operation that sets the value of a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Put {
    pub(crate) key: Bytes,
    /// `None` keeps the value.
    pub(crate) value: Option<Bytes>,
    pub(crate) lease: PutLease,
    pub(crate) returns_previous: bool,
}

/// The lease that a [`Put`] attaches its key to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum PutLease {
    None,
    Some(LeaseId),
    /// The key's current lease.
    Keep,
}

/// An operation that deletes a key range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delete {
    pub(crate) range: KeyRange,
    pub(crate) returns_previous: bool,
}

impl Transaction {
    /// Creates an empty transaction. Without conditions, the operations added by
    /// [`then`](Self::then) are executed.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition. The success branch is executed only if all conditions hold.
    #[must_use]
    pub fn when(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Adds an operation to the success branch.
    #[must_use]
    pub fn then(mut self, operation: impl Into<Operation>) -> Self {
        self.success.push(operation.into());
        self
    }

    /// Adds an operation to the failure branch.
    #[must_use]
    pub fn otherwise(mut self, operation: impl Into<Operation>) -> Self {
        self.failure.push(operation.into());
        self
    }

    /// Adds a nested transaction to the success branch. The nested conditions see the state before
    /// the outermost transaction.
    #[must_use]
    pub fn then_transaction(mut self, inner: Self) -> Self {
        inner.append_to(&mut self.success);
        self
    }

    /// Adds a nested transaction to the failure branch. The nested conditions see the state before
    /// the outermost transaction.
    #[must_use]
    pub fn otherwise_transaction(mut self, inner: Self) -> Self {
        inner.append_to(&mut self.failure);
        self
    }

    /// Appends this transaction to `operations`, in the flat encoding of a nested transaction.
    fn append_to(self, operations: &mut Vec<Operation>) {
        let Self {
            conditions,
            success,
            failure,
        } = self;
        let count = |operations: &Vec<_>| u32::try_from(operations.len()).unwrap_or(u32::MAX);
        let successes = count(&success);
        let failures = count(&failure);
        operations.push(Operation::Transaction {
            conditions,
            success: successes,
            failure: failures,
        });
        operations.extend(success);
        operations.extend(failure);
    }
}

impl Put {
    /// Creates a put that sets `key` to `value`, without a lease.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self {
            key: key.into(),
            value: Some(value.into()),
            lease: PutLease::None,
            returns_previous: false,
        }
    }

    /// Attaches the key to `lease`, so that the key is deleted when the lease ends.
    #[must_use]
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.lease = PutLease::Some(lease);
        self
    }

    /// Keeps the key's current lease. The key must exist.
    #[must_use]
    pub fn keep_lease(mut self) -> Self {
        self.lease = PutLease::Keep;
        self
    }

    /// Keeps the key's current value, and ignores the given value. The key must exist.
    #[must_use]
    pub fn keep_value(mut self) -> Self {
        self.value = None;
        self
    }

    /// Requests the previous key-value pair in the response.
    #[must_use]
    pub fn return_previous(mut self) -> Self {
        self.returns_previous = true;
        self
    }
}

impl Delete {
    /// Creates a delete of all keys in `range`.
    pub fn new(range: impl Into<KeyRange>) -> Self {
        Self {
            range: range.into(),
            returns_previous: false,
        }
    }

    /// Requests the deleted key-value pairs in the response.
    #[must_use]
    pub fn return_previous(mut self) -> Self {
        self.returns_previous = true;
        self
    }
}

impl From<RangeQuery> for Operation {
    fn from(query: RangeQuery) -> Self {
        Self::Range(query)
    }
}

impl From<Put> for Operation {
    fn from(put: Put) -> Self {
        Self::Put(put)
    }
}

impl From<Delete> for Operation {
    fn from(delete: Delete) -> Self {
        Self::Delete(delete)
    }
}

/// The response to a [`Transaction`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TransactionAnswer {
    /// The store's revision after the transaction, which is the revision of the transaction's
    /// changes, if any.
    pub revision: Revision,
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The response to each executed operation, in order.
    pub answers: Vec<OperationAnswer>,
}

/// The response to an [`Operation`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OperationAnswer {
    /// The response to a range query. Its `revision` includes the transaction's earlier writes.
    Range(RangeAnswer),
    /// The response to a put: the previous key-value pair, if requested.
    Put(Option<KeyValue>),
    /// The response to a delete.
    Delete {
        /// The number of deleted keys.
        count: u64,
        /// The deleted key-value pairs in key order, if requested.
        previous: Vec<KeyValue>,
    },
    /// The response to a nested transaction. The responses to its operations follow.
    Transaction {
        /// Whether all nested conditions held.
        succeeded: bool,
        /// The number of following responses that belong to the nested transaction.
        answers: u32,
    },
}
