//! [`QueueHead`]: the wait queue behind locks and elections. As in etcd's clients, the key with the lowest create revision is the holder.

use std::time::Duration;

use bytes::Bytes;
use consensus_api::Error as NodeError;
use tokio::select;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::coordination::{LOCAL_READ, queue_prefix};
use crate::{
    Condition, Contents, Coordination, Direction, Error, KeyRange, Lease, LeaseId, OperationAnswer, OrderBy,
    Property, Put, RangeQuery, Relation, Revision, Subscription, Transaction, TransactionAnswer, Watches,
};

/// Ownership of the first position in a queue. Dropping the value, or the future that waits for it, deletes the queue key.
#[derive(Debug)]
pub(crate) struct QueueHead {
    pub(crate) lease: Lease,
    key: Bytes,
    /// The create revision of the queue key, used as the fencing token.
    pub(crate) created: Revision,
    /// Dropping this sender makes `key_task` delete the queue key.
    release: oneshot::Sender<()>,
    key_task: JoinHandle<Result<(), Error>>,
}

/// Backoff before a failed delete is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const RUNTIME_GONE: Error =
    Error::Node(NodeError::OutcomeUnknown { reason: "the tokio runtime is shutting down" });

impl QueueHead {
    /// Puts a key into the queue `name`, and waits until that key is the first.
    pub(crate) async fn acquire(lease: &Lease, name: Bytes, value: Bytes) -> Result<Self, Error> {
        let queue = queue_prefix(&name);
        let key_suffix = format!("{}.{}", lease.id(), lease.next_queue_number());
        let key = Bytes::from([&queue[..], key_suffix.as_bytes()].concat());
        let (release, released) = oneshot::channel();
        let (created_sender, created_receiver) = oneshot::channel();
        let coordination = lease.coordination();
        let put = QueueKey { key: key.clone(), value, lease: lease.id() };
        let key_task = coordination.spawn(put_and_delete_key(
            coordination.clone(),
            put,
            created_sender,
            released,
            lease.is_lost_check(),
        ));
        let created = created_receiver.await.unwrap_or(Err(RUNTIME_GONE))?;
        let head = Self { lease: lease.clone(), key, created, release, key_task };
        head.wait_until_first(KeyRange::prefix(queue)).await?;
        Ok(head)
    }

    /// Waits until all earlier keys of the queue are deleted. Local reads suffice, because a new key never precedes an existing key.
    async fn wait_until_first(&self, queue: KeyRange) -> Result<(), Error> {
        loop {
            let (contents, watches) = self.coordination().applied_contents(LOCAL_READ).await?;
            if self.is_lost_in(&contents) {
                return Err(self.lost_error());
            }
            let earlier = RangeQuery::new(queue.clone()).created_within(Revision::ZERO, self.created.prev());
            let earlier = earlier.order(OrderBy::CreateRevision, Direction::Descending).limit(1);
            let Some(before) = contents.range(&earlier)?.pairs.pop() else { return Ok(()) };
            select! {
                () = self.lease.lost() => {}
                deleted = until_deleted(self.coordination(), &watches, before.key, contents.revision()) => deleted?,
            }
        }
    }

    pub(crate) fn coordination(&self) -> &Coordination {
        self.lease.coordination()
    }

    fn is_lost_in(&self, contents: &Contents) -> bool {
        let key = contents.get(&self.key).filter(|pair| pair.create_revision == self.created);
        key.is_none() || self.lease.is_lost()
    }

    fn lost_error(&self) -> Error {
        Error::Lost { key: String::from_utf8_lossy(&self.key).into_owned() }
    }

    /// Waits until the lease is lost, another client has deleted the key, or the node has stopped.
    pub(crate) async fn lost(&self) {
        let deleted = async {
            while let Ok((contents, watches)) = self.coordination().applied_contents(LOCAL_READ).await
                && !self.is_lost_in(&contents)
                && until_deleted(self.coordination(), &watches, self.key.clone(), contents.revision())
                    .await
                    .is_ok()
            {}
        };
        select! {
            () = self.lease.lost() => {}
            () = deleted => {}
        }
    }

    /// Returns a condition that holds while the queue key exists with its original create revision.
    pub(crate) fn condition(&self) -> Condition {
        let created = i64::try_from(self.created.0).unwrap_or(i64::MAX);
        Condition::new(self.key.clone(), Relation::Equal, Property::CreateRevision(created))
    }

    /// Executes `inner` if the queue key still exists.
    pub(crate) async fn transaction(&self, inner: Transaction) -> Result<TransactionAnswer, Error> {
        let guarded = Transaction::new().when(self.condition()).then_transaction(inner);
        let TransactionAnswer { revision, succeeded, answers } =
            self.coordination().transaction(guarded).await?;
        if !succeeded {
            return Err(self.lost_error());
        }
        let mut answers = answers.into_iter();
        match answers.next() {
            Some(OperationAnswer::Transaction { succeeded, .. }) => {
                Ok(TransactionAnswer { revision, succeeded, answers: answers.collect() })
            }
            _ => Err(Error::unexpected_response()),
        }
    }

    pub(crate) async fn proclaim(&self, value: Bytes) -> Result<(), Error> {
        let put = Put::new(self.key.clone(), value).keep_lease();
        self.transaction(Transaction::new().then(put)).await.map(drop)
    }

    /// Deletes the queue key, and returns once the next waiter can proceed.
    pub(crate) async fn release_key(self) -> Result<(), Error> {
        drop(self.release);
        self.key_task.await.unwrap_or(Err(RUNTIME_GONE))
    }
}

/// Waits until `key` is deleted after revision `since`. May return early, so the caller must check again.
async fn until_deleted(
    coordination: &Coordination,
    watches: &Watches,
    key: Bytes,
    since: Revision,
) -> Result<(), Error> {
    let mut changes = Subscription::new(coordination.clone(), watches.watch(key, Some(since.next())));
    loop {
        match changes.next().await {
            Ok(changes) if changes.events.iter().all(|event| !event.is_delete) => {}
            Ok(_) | Err(Error::Refused(_)) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// The key, value and lease that represent a waiter in the queue.
struct QueueKey {
    key: Bytes,
    value: Bytes,
    lease: LeaseId,
}

/// Puts the queue key, and deletes it when `released` fires. A single task does both, so that early cancellation leaks no key.
async fn put_and_delete_key(
    coordination: Coordination,
    entry: QueueKey,
    created_sender: oneshot::Sender<Result<Revision, Error>>,
    released: oneshot::Receiver<()>,
    is_lost_check: impl Fn() -> bool,
) -> Result<(), Error> {
    let created = entry.put_if_missing(&coordination).await;
    let exists = created.is_ok();
    let _ = created_sender.send(created);
    if !exists {
        return Ok(());
    }
    let _ = released.await;
    loop {
        match coordination.delete(entry.key.clone()).await {
            // Retry while the lease is alive, because the key would block other waiters.
            Err(Error::Node(error)) if !is_lost_check() && !matches!(error, NodeError::Stopped { .. }) => {
                sleep(RETRY_BACKOFF).await;
            }
            deleted => return deleted.map(drop),
        }
    }
}

impl QueueKey {
    /// Puts the key, and returns its create revision. The key is unique, so a retry after an unknown outcome can detect an earlier success.
    async fn put_if_missing(&self, coordination: &Coordination) -> Result<Revision, Error> {
        let put = Put::new(self.key.clone(), self.value.clone()).lease(self.lease);
        let put_if_missing = Transaction::new().when(Condition::missing(self.key.clone())).then(put);
        let put_if_missing = put_if_missing.otherwise(RangeQuery::new(self.key.clone()));
        loop {
            let response = match coordination.transaction(put_if_missing.clone()).await {
                Err(error) if error.may_have_happened() => continue,
                response => response?,
            };
            return Ok(match response.answers.first() {
                Some(OperationAnswer::Range(found)) => {
                    found.pairs.first().map_or(response.revision, |pair| pair.create_revision)
                }
                _ => response.revision,
            });
        }
    }
}
