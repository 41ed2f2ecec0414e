//! [`Queue`]: the wait queue behind locks and elections, in this crate and in `quorate-etcd`.
//!
//! Each contender puts a key that begins with the queue's name and is attached to a lease. As in
//! etcd's clients, the key with the lowest create revision holds the lock or leads. This module has
//! the keys, the transactions and the wait. Its users propose the transactions, and delete the keys
//! of contenders that give up.

use bytes::Bytes;
use tokio::select;

use crate::{
    Condition, Contents, Delete, Direction, KeyRange, KeyValue, LeaseId, OperationAnswer, OrderBy,
    Property, Put, RangeQuery, Relation, Revision, Selection, Transaction, TransactionAnswer,
    Watches,
};

/// The form of a contender's key. `LEASE` is the lease ID in hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyFormat {
    /// `NAME/LEASE`, as in etcd. All requests under the same lease share a position in the queue.
    PerLease,
    /// `NAME/LEASE.NUMBER`. Requests under the same lease exclude each other if their numbers
    /// differ.
    Numbered(u64),
}

/// The keys of the contenders for one lock or election.
#[derive(Clone, Debug)]
pub struct Queue {
    /// The name of the lock or election, followed by a slash.
    prefix: Bytes,
}

impl Queue {
    /// Returns the queue of the lock or election `name`.
    pub fn new(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
        }
    }

    /// Returns the range of all keys in the queue.
    pub fn range(&self) -> KeyRange {
        KeyRange::prefix(self.prefix.clone())
    }

    /// Returns the key of a contender that holds `lease`.
    pub fn key(&self, lease: LeaseId, format: KeyFormat) -> Bytes {
        let suffix = match format {
            KeyFormat::PerLease => lease.to_string(),
            KeyFormat::Numbered(number) => format!("{lease}.{number}"),
        };
        [&self.prefix[..], suffix.as_bytes()].concat().into()
    }

    /// Returns the query for the first key, whose contender holds the lock or leads.
    pub fn holder_query(&self) -> RangeQuery {
        oldest_key_query(self.range())
    }

    /// Waits until all keys that were created before `own` are deleted, or until `own` is deleted.
    ///
    /// The member that `reader` reads must have applied the creation of `own`. Its local state then
    /// suffices, because a new key never precedes an existing key.
    pub async fn wait_until_first<R: QueueReader>(
        &self,
        own: &QueueKey,
        reader: &R,
    ) -> Result<WaitOutcome, R::Error> {
        let predecessor_query = RangeQuery::new(self.range())
            .created_within(Revision::ZERO, own.created.prev())
            .order(OrderBy::CreateRevision, Direction::Descending)
            .limit(1);
        loop {
            let LocalState { contents, watches } = reader.read_local(self).await?;
            if !own.exists_in(&contents) {
                return Ok(WaitOutcome::KeyDeleted);
            }
            let found = reader
                .run_query(contents, predecessor_query.clone())
                .await?;
            let Some(predecessor) = found.pairs.first() else {
                return Ok(WaitOutcome::First(found.revision));
            };
            // A watch on the whole queue would wake every contender at each release.
            select! {
                biased;
                () = until_deleted(&watches, predecessor.key.clone(), found.revision) => {}
                () = until_deleted(&watches, own.key.clone(), found.revision) => {}
                error = reader.interrupted() => return Err(error),
            }
        }
    }
}

/// The end of [`Queue::wait_until_first`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitOutcome {
    /// The contender's key is the first in the queue, at this revision of the store.
    First(Revision),
    /// The contender's key was deleted, for example because its lease has ended.
    KeyDeleted,
}

/// A waiting contender's access to the store of the local member.
pub trait QueueReader {
    /// The error that ends the wait.
    type Error;

    /// Returns the state that the member has applied. Fails if the contender may not read `queue`.
    fn read_local(
        &self,
        queue: &Queue,
    ) -> impl Future<Output = Result<LocalState, Self::Error>> + Send;

    /// Executes `query` on `contents`. The query visits every key of the queue.
    fn run_query(
        &self,
        contents: Contents,
        query: RangeQuery,
    ) -> impl Future<Output = Result<Selection, Self::Error>> + Send;

    /// Completes when the contender must stop waiting, for example because the member has stopped.
    fn interrupted(&self) -> impl Future<Output = Self::Error> + Send;
}

/// The keys that a member has applied, and the source of their later changes.
#[derive(Debug)]
pub struct LocalState {
    /// The keys and their values.
    pub contents: Contents,
    /// The watches of the member's store.
    pub watches: Watches,
}

/// The result of [`Joined::transaction`], which adds a contender to a queue.
#[derive(Debug)]
pub struct Joined {
    /// The store's revision after the transaction.
    pub revision: Revision,
    /// The pair that had the key already, in which case the transaction has changed nothing.
    pub existing: Option<KeyValue>,
}

impl Joined {
    /// Returns the transaction that puts `key` unless it exists. So a retry keeps the contender's
    /// position, and learns the result of an earlier attempt.
    pub fn transaction(key: &Bytes, value: Bytes, lease: LeaseId) -> Transaction {
        Transaction::new()
            .when(Condition::missing(key.clone()))
            .then(Put::new(key.clone(), value).lease(lease))
            .otherwise(RangeQuery::new(key.clone()))
    }

    /// Reads the response to [`Joined::transaction`].
    pub fn from_response(response: TransactionAnswer) -> Self {
        let existing = match response.answers.into_iter().next() {
            Some(OperationAnswer::Range(found)) => found.pairs.into_iter().next(),
            _ => None,
        };
        Self {
            revision: response.revision,
            existing,
        }
    }

    /// Returns the revision that has created the contender's key.
    pub const fn created(&self) -> Revision {
        match &self.existing {
            Some(existing) => existing.create_revision,
            None => self.revision,
        }
    }
}

/// A contender's key in a queue. A key that is deleted and put again is another `QueueKey`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueKey {
    /// The key, as [`Queue::key`] returns it.
    pub key: Bytes,
    /// The create revision of the key. It is the position in the queue and the fencing token, which
    /// grows from holder to holder.
    pub created: Revision,
}

impl QueueKey {
    /// Returns a condition that holds while this key exists.
    pub fn condition(&self) -> Condition {
        let created = i64::try_from(self.created.0).unwrap_or(i64::MAX);
        Condition::new(
            self.key.clone(),
            Relation::Equal,
            Property::CreateRevision(created),
        )
    }

    /// Returns the transaction that deletes this key, but not a later key of the same name.
    pub fn deletion(&self) -> Transaction {
        Transaction::new()
            .when(self.condition())
            .then(Delete::new(self.key.clone()))
    }

    /// Returns whether `contents` has this key.
    pub(crate) fn exists_in(&self, contents: &Contents) -> bool {
        contents
            .get(&self.key)
            .is_some_and(|pair| pair.create_revision == self.created)
    }
}

/// Returns the query for the key of `range` with the lowest create revision.
pub(crate) fn oldest_key_query(range: KeyRange) -> RangeQuery {
    RangeQuery::new(range)
        .order(OrderBy::CreateRevision, Direction::Ascending)
        .limit(1)
}

/// Waits until `key` is deleted after the revision `since`. Also returns if that part of the
/// history is compacted, so the caller must read the key again.
pub(crate) async fn until_deleted(watches: &Watches, key: Bytes, since: Revision) {
    let mut watch = watches.watch(key, Some(since.next()));
    while let Ok(changes) = watch.next().await {
        if changes.events.iter().any(|event| event.is_delete) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use futures::FutureExt;
    use quorate_consensus_api::{ApplyContext, Index, LogTime, StateMachine};
    use tokio::time::timeout;

    use super::*;
    use crate::{Command, Done, Refusal, Store};

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// A store without a node.
    #[derive(Default)]
    struct Member {
        store: Mutex<Store>,
        applied: AtomicU64,
    }

    impl Member {
        fn apply(&self, command: Command) -> Done {
            let index = Index(self.applied.fetch_add(1, Ordering::Relaxed) + 1);
            let at = ApplyContext {
                index,
                offset: 0,
                time: LogTime(0),
            };
            self.store.lock().unwrap().apply(at, command).unwrap()
        }

        fn transact(&self, transaction: Transaction) -> TransactionAnswer {
            match self.apply(Command::Transaction(transaction)) {
                Done::Transaction(response) => response,
                other => panic!("{other:?}"),
            }
        }

        fn grant(&self) -> LeaseId {
            match self.apply(Command::Grant {
                lease: None,
                ttl_seconds: 60,
            }) {
                Done::Granted { lease, .. } => lease,
                other => panic!("{other:?}"),
            }
        }

        fn join(&self, queue: &Queue, lease: LeaseId) -> QueueKey {
            let key = queue.key(lease, KeyFormat::PerLease);
            let response = self.transact(Joined::transaction(&key, Bytes::new(), lease));
            QueueKey {
                key,
                created: Joined::from_response(response).created(),
            }
        }
    }

    impl QueueReader for Member {
        type Error = Refusal;

        #[expect(
            clippy::unused_async_trait_impl,
            reason = "it reads like the other implementations"
        )]
        async fn read_local(&self, _: &Queue) -> Result<LocalState, Refusal> {
            let store = self.store.lock().unwrap();
            Ok(LocalState {
                contents: store.contents().clone(),
                watches: store.watches(),
            })
        }

        #[expect(
            clippy::unused_async_trait_impl,
            reason = "it reads like the other implementations"
        )]
        async fn run_query(
            &self,
            contents: Contents,
            query: RangeQuery,
        ) -> Result<Selection, Refusal> {
            Ok(contents.select(&query, u64::MAX)?.unwrap())
        }

        async fn interrupted(&self) -> Refusal {
            pending().await
        }
    }

    #[test]
    fn keys_have_stored_formats() {
        let queue = Queue::new(b"jobs");
        assert_eq!(queue.key(LeaseId(255), KeyFormat::PerLease), "jobs/ff");
        assert_eq!(
            queue.key(LeaseId(255), KeyFormat::Numbered(10)),
            "jobs/ff.10"
        );
    }

    #[test]
    fn join_repeated_keeps_position() {
        let member = Member::default();
        let queue = Queue::new(b"l");
        let lease = member.grant();
        let first = member.join(&queue, lease);
        member.join(&queue, member.grant());
        assert_eq!(member.join(&queue, lease), first);
    }

    #[test]
    fn deletion_of_earlier_key_keeps_later_key() {
        let member = Member::default();
        let queue = Queue::new(b"l");
        let lease = member.grant();
        let earlier = member.join(&queue, lease);
        assert!(member.transact(earlier.deletion()).succeeded);
        member.join(&queue, lease);
        assert!(!member.transact(earlier.deletion()).succeeded);
    }

    #[tokio::test]
    async fn wait_ends_when_all_earlier_keys_are_deleted() {
        let member = Member::default();
        let queue = Queue::new(b"l");
        let [first, second, third] = [(); 3].map(|()| member.join(&queue, member.grant()));
        let mut wait = pin!(queue.wait_until_first(&third, &member));
        assert_eq!(wait.as_mut().now_or_never(), None);
        member.transact(second.deletion());
        assert_eq!(wait.as_mut().now_or_never(), None);
        let released = member.transact(first.deletion()).revision;
        assert_eq!(
            timeout(TIMEOUT, wait).await,
            Ok(Ok(WaitOutcome::First(released)))
        );
    }

    #[tokio::test]
    async fn wait_ends_when_own_key_is_deleted() {
        let member = Member::default();
        let queue = Queue::new(b"l");
        let [_first, second] = [(); 2].map(|()| member.join(&queue, member.grant()));
        let mut wait = pin!(queue.wait_until_first(&second, &member));
        assert_eq!(wait.as_mut().now_or_never(), None);
        member.transact(second.deletion());
        assert_eq!(
            timeout(TIMEOUT, wait).await,
            Ok(Ok(WaitOutcome::KeyDeleted))
        );
    }
}
