//! [`QueueHead`]: the first position in a wait queue, which a lock or a leadership owns.
//!
//! A *queue* is the set of keys of one lock's or election's contenders, and the oldest key wins.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::Error as NodeError;
use tokio::select;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::coordination::LOCAL_READ;
use crate::queue::{
    Joined, KeyFormat, LocalState, Queue, QueueKey, QueueReader, WaitOutcome, until_deleted,
};
use crate::{
    Contents, Coordination, Error, Lease, OperationAnswer, Put, RangeQuery, Revision, Selection,
    Transaction, TransactionAnswer,
};

/// Ownership of the first position in a queue. Dropping the value, or the future that waits for it,
/// deletes the queue key.
#[derive(Debug)]
pub(crate) struct QueueHead {
    pub(crate) lease: Lease,
    /// The owner's key in the queue.
    pub(crate) own: QueueKey,
    /// Dropping this sender makes `key_task` delete the queue key.
    release: oneshot::Sender<()>,
    /// The task that puts the queue key, and later deletes it.
    key_task: JoinHandle<Result<(), Error>>,
}

/// Backoff before a failed delete is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The error if the task that owns the queue key ends without a result.
const RUNTIME_GONE: Error = Error::Node(NodeError::outcome_unknown(
    "the tokio runtime is shutting down",
));

impl QueueHead {
    /// Puts a key into the queue `name`, and waits until that key is the first.
    pub(crate) async fn acquire(lease: &Lease, name: Bytes, value: Bytes) -> Result<Self, Error> {
        let queue = Queue::new(&name);
        let key = queue.key(lease.id(), KeyFormat::Numbered(lease.next_queue_number()));
        let (release, released) = oneshot::channel();
        let (created_sender, created_receiver) = oneshot::channel();
        let coordination = lease.coordination();
        let join = Joined::transaction(&key, value, lease.id());
        let key_task = coordination.spawn(put_and_delete_key(
            coordination.clone(),
            key.clone(),
            join,
            created_sender,
            released,
            lease.is_lost_check(),
        ));
        let created = created_receiver.await.unwrap_or(Err(RUNTIME_GONE))?;
        let head = Self {
            lease: lease.clone(),
            own: QueueKey { key, created },
            release,
            key_task,
        };
        match queue.wait_until_first(&head.own, &head).await? {
            WaitOutcome::First(_) => Ok(head),
            WaitOutcome::KeyDeleted => Err(head.lost_error()),
        }
    }

    fn coordination(&self) -> &Coordination {
        self.lease.coordination()
    }

    fn lost_error(&self) -> Error {
        Error::Lost {
            key: String::from_utf8_lossy(&self.own.key).into_owned(),
        }
    }

    /// Waits until the lease is lost, another client has deleted the key, or the node has stopped.
    pub(crate) async fn lost(&self) {
        let deleted = async {
            while let Ok((contents, watches)) =
                self.coordination().applied_contents(LOCAL_READ).await
                && self.own.exists_in(&contents)
            {
                until_deleted(&watches, self.own.key.clone(), contents.revision()).await;
            }
        };
        select! {
            _ = self.interrupted() => {}
            () = deleted => {}
        }
    }

    /// Executes `inner` if the queue key still exists.
    pub(crate) async fn transaction(&self, inner: Transaction) -> Result<TransactionAnswer, Error> {
        let guarded = Transaction::new()
            .when(self.own.condition())
            .then_transaction(inner);
        let TransactionAnswer {
            revision,
            succeeded,
            answers,
        } = self.coordination().transaction(guarded).await?;
        if !succeeded {
            return Err(self.lost_error());
        }
        let mut answers = answers.into_iter();
        match answers.next() {
            Some(OperationAnswer::Transaction { succeeded, .. }) => Ok(TransactionAnswer {
                revision,
                succeeded,
                answers: answers.collect(),
            }),
            _ => Err(Error::unexpected_response()),
        }
    }

    /// Replaces the value of the queue key, if that key still exists.
    pub(crate) async fn proclaim(&self, value: Bytes) -> Result<(), Error> {
        let put = Put::new(self.own.key.clone(), value).keep_lease();
        self.transaction(Transaction::new().then(put))
            .await
            .map(drop)
    }

    /// Deletes the queue key, and returns once the next waiter can proceed.
    pub(crate) async fn release_key(self) -> Result<(), Error> {
        drop(self.release);
        self.key_task.await.unwrap_or(Err(RUNTIME_GONE))
    }
}

impl QueueReader for QueueHead {
    type Error = Error;

    async fn read_local(&self, _: &Queue) -> Result<LocalState, Error> {
        let (contents, watches) = self.coordination().applied_contents(LOCAL_READ).await?;
        // The holder of a lease considers it lost before the store deletes its keys.
        if self.lease.is_lost() {
            return Err(self.lost_error());
        }
        Ok(LocalState { contents, watches })
    }

    #[expect(
        clippy::unused_async_trait_impl,
        reason = "it reads like the other implementations"
    )]
    async fn run_query(&self, contents: Contents, query: RangeQuery) -> Result<Selection, Error> {
        Ok(contents.select(&query, u64::MAX)?.unwrap_or_default())
    }

    async fn interrupted(&self) -> Error {
        select! {
            () = self.lease.lost() => self.lost_error(),
            error = self.coordination().stopped() => error,
        }
    }
}

/// Puts `key` with the transaction `join`, and deletes the key when `released` fires. A single task
/// does both, so that early cancellation leaks no key.
async fn put_and_delete_key(
    coordination: Coordination,
    key: Bytes,
    join: Transaction,
    created_sender: oneshot::Sender<Result<Revision, Error>>,
    released: oneshot::Receiver<()>,
    is_lost_check: impl Fn() -> bool,
) -> Result<(), Error> {
    let created = put_key(&coordination, join).await;
    let exists = created.is_ok();
    let _ = created_sender.send(created);
    if !exists {
        return Ok(());
    }
    let _ = released.await;
    loop {
        match coordination.delete(key.clone()).await {
            // Retry while the lease is alive, because the key would block other waiters.
            Err(Error::Node(error))
                if !is_lost_check() && !matches!(error, NodeError::Stopped { .. }) =>
            {
                sleep(RETRY_BACKOFF).await;
            }
            deleted => return deleted.map(drop),
        }
    }
}

/// Executes `join` until its outcome is known, and returns the create revision of the queue key.
async fn put_key(coordination: &Coordination, join: Transaction) -> Result<Revision, Error> {
    loop {
        match coordination.transaction(join.clone()).await {
            Ok(response) => return Ok(Joined::from_response(response).created()),
            Err(error) if error.may_have_happened() => {}
            Err(error) => return Err(error),
        }
    }
}
