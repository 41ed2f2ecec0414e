//! [`Touch`]: the accesses that a transaction may make, for permission checks.

use crate::condition::Condition;
use crate::key_range::KeyRange;
use crate::lease_id::LeaseId;
use crate::transaction::{Operation, PutLease, Transaction};

/// An access that a transaction may make.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Touch {
    /// A comparison or read of the keys, or a request for their previous values.
    Read(KeyRange),
    /// A put or delete of the keys.
    Write(KeyRange),
    /// A put that attaches a key to the lease.
    Attach(LeaseId),
}

impl Transaction {
    /// Returns all possible accesses, in both branches and in nested transactions.
    pub fn touches(&self) -> impl Iterator<Item = Touch> + '_ {
        // Nested operations are stored inline, so no recursion is needed.
        let operations = || self.success.iter().chain(&self.failure);
        let inner: fn(&Operation) -> &[Condition] = |operation| match operation {
            Operation::Transaction { conditions, .. } => conditions,
            _ => &[],
        };
        let conditions = self.conditions.iter().chain(operations().flat_map(inner));
        let compared = conditions.map(|condition| Touch::Read(condition.range.clone()));
        compared.chain(operations().flat_map(touches).flatten())
    }
}

/// Returns the read, the write and the lease attachment of `operation`, where it has them.
fn touches(operation: &Operation) -> [Option<Touch>; 3] {
    let read =
        |range: &KeyRange, is_returned: bool| is_returned.then(|| Touch::Read(range.clone()));
    match operation {
        Operation::Range(query) => [read(&query.range, true), None, None],
        Operation::Put(put) => {
            let key = KeyRange::key(put.key.clone());
            let lease = if let PutLease::Some(lease) = put.lease {
                Some(Touch::Attach(lease))
            } else {
                None
            };
            [
                read(&key, put.returns_previous),
                Some(Touch::Write(key)),
                lease,
            ]
        }
        Operation::Delete(delete) => {
            let range = &delete.range;
            [
                read(range, delete.returns_previous),
                Some(Touch::Write(range.clone())),
                None,
            ]
        }
        Operation::Transaction { .. } => [None, None, None],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Delete, Put, RangeQuery};

    #[test]
    fn touches_cover_both_branches_at_every_depth() {
        let read = |key: &'static str| Touch::Read(key.into());
        let write = |key: &'static str| Touch::Write(key.into());
        let innermost = Transaction::new()
            .when(Condition::missing("a"))
            .otherwise(Put::new("b", ""));
        let inner = Transaction::new()
            .then_transaction(innermost)
            .then(RangeQuery::new("c"));
        let outer = Transaction::new()
            .when(Condition::missing("d"))
            .otherwise_transaction(inner)
            .then(Put::new("e", "").lease(LeaseId(7)).return_previous())
            .then(Delete::new("f"))
            .otherwise(Delete::new("g").return_previous());
        let mut touches: Vec<_> = outer.touches().map(|touch| format!("{touch:?}")).collect();
        let mut wanted = [
            read("d"),
            read("a"),
            write("b"),
            read("c"),
            read("e"),
            write("e"),
            Touch::Attach(LeaseId(7)),
            write("f"),
            read("g"),
            write("g"),
        ]
        .map(|touch| format!("{touch:?}"));
        touches.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(touches, wanted);
    }
}
