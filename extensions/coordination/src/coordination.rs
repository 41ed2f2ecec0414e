//! [`Coordination`]: the client API of the store on a running node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join;
use quorate_consensus_api::{Error as NodeError, Index};
use quorate_node::{Node, ReadLevel};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::queue::Queue;
use crate::timekeeping::{HISTORY_RETENTION, compact_periodically, keep_time};
use crate::{
    Command, Contents, Delete, Done, Error, KeyRange, KeyValue, Leadership, Lease, Lock, Observer,
    OperationAnswer, Put, RangeAnswer, RangeQuery, Revision, Store, Subscription, Transaction,
    TransactionAnswer, Watches,
};

/// TTL of the lease that [`Coordination::lock`] and [`Coordination::elect`] create.
const DEFAULT_LOCK_TTL: Duration = Duration::from_secs(10);

/// A handle to the store on a running node. Works with any engine, on leaders and followers.
/// Cloning is cheap.
///
/// ```no_run
/// use quorate::Raft;
/// use quorate::local::cluster_on;
/// use quorate_coordination::{Coordination, Store};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let [a, _b, _c] = cluster_on::<Raft, _, 3>(Store::default)?;
/// let coordination = Coordination::new(a)?;
/// coordination.put("settings/limit", "100").await?;
/// let lock = coordination.lock("jobs/report").await?;
/// println!("lock {} is ours", lock.fencing_token());
/// # Ok(()) }
/// ```
///
/// While a handle exists, a background task advances the lease clock and compacts the history. The
/// last 5 minutes of history stay readable.
///
/// # Errors
///
/// Every request returns a response or an [`Error`]. The error indicates whether the request may
/// have been applied.
#[derive(Clone, Debug)]
pub struct Coordination {
    shared: Arc<Shared>,
}

/// The state that all clones of a [`Coordination`] share. Dropping it aborts the background task.
#[derive(Debug)]
struct Shared {
    node: Node<Store>,
    runtime: Handle,
    background_task: JoinHandle<()>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.background_task.abort();
    }
}

impl Coordination {
    /// Creates a handle for `node`. The node keeps running while a handle, or a lease or lock
    /// created from it, exists.
    ///
    /// # Errors
    /// [`Error::NoRuntime`] outside of a tokio runtime.
    pub fn new<D>(node: Node<Store, D>) -> Result<Self, Error> {
        let runtime = Handle::try_current().map_err(|_| Error::NoRuntime)?;
        let node = node.of_any_engine();
        let clocks = keep_time(node.clone());
        let history = compact_periodically(node.clone(), HISTORY_RETENTION);
        let background_task = join(clocks, history).map(drop);
        let background_task =
            runtime.spawn(node.supervise("the timer of leases and compaction", background_task));
        Ok(Self {
            shared: Arc::new(Shared {
                node,
                runtime,
                background_task,
            }),
        })
    }

    /// Returns the underlying node.
    pub fn node(&self) -> &Node<Store> {
        &self.shared.node
    }

    /// Reads a key, linearizably.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, Error> {
        let key = key.into();
        let found = self
            .node()
            .read(move |store| store.contents().get(&key).cloned())
            .await?;
        Ok(found.map(Arc::unwrap_or_clone))
    }

    /// Executes a linearizable range query, which may read an earlier revision.
    pub async fn range(&self, query: RangeQuery) -> Result<RangeAnswer, Error> {
        let contents = self.node().read(|store| store.contents().clone()).await?;
        Ok(contents.range(&query)?)
    }

    /// Puts a key without a lease, and returns the revision of the change. Use [`Lease::put`] to
    /// attach a lease.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Revision, Error> {
        Ok(self
            .transaction(Transaction::new().then(Put::new(key, value)))
            .await?
            .revision)
    }

    /// Deletes the keys in `range`, and returns their number.
    pub async fn delete(&self, range: impl Into<KeyRange>) -> Result<u64, Error> {
        let response = self
            .transaction(Transaction::new().then(Delete::new(range)))
            .await?;
        match response.answers.first() {
            Some(OperationAnswer::Delete { count, .. }) => Ok(*count),
            _ => Err(Error::unexpected_response()),
        }
    }

    /// Executes a transaction atomically.
    pub async fn transaction(&self, transaction: Transaction) -> Result<TransactionAnswer, Error> {
        match self.execute(Command::Transaction(transaction)).await? {
            Done::Transaction(response) => Ok(response),
            _ => Err(Error::unexpected_response()),
        }
    }

    /// Watches every change in `range`, starting at revision `first`, or after the current revision
    /// if `first` is `None`.
    ///
    /// To continue from a read, pass the revision after that of the read's response. If only the
    /// latest value of a key matters, use [`observe`](Self::observe).
    pub async fn watch(
        &self,
        range: impl Into<KeyRange>,
        first: Option<Revision>,
    ) -> Result<Subscription, Error> {
        let range = range.into();
        // A linearizable read makes a restarted member catch up first.
        let (watches, newest) = self
            .node()
            .read(|store| (store.watches(), store.contents().revision()))
            .await?;
        let watch = watches.watch(range, Some(first.unwrap_or_else(|| newest.next())));
        Ok(Subscription::new(self.clone(), watch))
    }

    /// Observes the value of `key`, starting with the current value.
    pub fn observe(&self, key: impl Into<Bytes>) -> Observer {
        Observer::new(self.clone(), KeyRange::key(key))
    }

    /// Grants a lease, and renews it in the background until it is dropped. Keys attached to the
    /// lease are deleted when it ends.
    ///
    /// `ttl` is rounded up to whole seconds, and to at least 2 s. A TTL of 10 s or more survives a
    /// leader change.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        Lease::grant(self.clone(), ttl).await
    }

    /// Acquires the lock `name`, waiting while another client holds it. Waiters are served in
    /// request order. Dropping the future leaves the queue.
    ///
    /// The lock's lease has a TTL of 10 s. Use [`Lease::lock`] to supply your own lease.
    pub async fn lock(&self, name: impl Into<Bytes>) -> Result<Lock, Error> {
        self.lease(DEFAULT_LOCK_TTL).await?.lock(name).await
    }

    /// Campaigns in the election `name`, and waits until elected. Candidates become leader in
    /// request order. Observers see `value` as the leader's identity. Dropping the future withdraws
    /// the candidate.
    ///
    /// The leadership's lease has a TTL of 10 s. Use [`Lease::elect`] to supply your own lease.
    pub async fn elect(
        &self,
        name: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, Error> {
        self.lease(DEFAULT_LOCK_TTL).await?.elect(name, value).await
    }

    /// Observes the leader of the election `name`, starting with the current leader. Yields the
    /// value that the leader campaigned with or last proclaimed.
    pub fn observe_leader(&self, name: impl Into<Bytes>) -> Observer {
        Observer::new(self.clone(), Queue::new(&name.into()).range())
    }
}

/// Helpers for leases, locks and observers.
impl Coordination {
    /// Proposes `command`, and converts a refusal by the store into an error.
    pub(crate) async fn execute(&self, command: Command) -> Result<Done, Error> {
        Ok(self.node().propose(command).await??)
    }

    /// Returns this member's applied contents, read at `level`, and the handle for watching later
    /// changes.
    pub(crate) async fn applied_contents(
        &self,
        level: ReadLevel,
    ) -> Result<(Contents, Watches), Error> {
        Ok(self
            .node()
            .read_at(level, |store| (store.contents().clone(), store.watches()))
            .await?)
    }

    /// Waits until the node has stopped, and returns the error for a request that was waiting.
    pub(crate) async fn stopped(&self) -> Error {
        let mut status = self.node().watch();
        let ended = status.wait_for(|status| status.stopped.is_some()).await;
        let cause = ended.ok().and_then(|status| status.stopped.clone());
        NodeError::Stopped {
            cause: cause.unwrap_or(quorate_consensus_api::StopCause::RuntimeGone),
        }
        .into()
    }

    /// Spawns `work` on the handle's runtime, so that it survives cancellation of the caller.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.shared.runtime.spawn(work)
    }
}

/// Read level for this member's applied state, without contacting other members.
pub(crate) const LOCAL_READ: ReadLevel = ReadLevel::AtLeast(Index::ZERO);
