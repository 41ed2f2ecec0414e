//! [`Coordination`]: the store of a running node, as services use it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::Index;
use futures::FutureExt;
use futures::future::join;
use node::{Node, ReadLevel};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::timekeeping::{HISTORY_KEPT, keep_history, keep_time};
use crate::{
    Command, Contents, Delete, Done, Error, KeyRange, KeyValue, Leadership, Lease, Lock, Observer,
    OperationAnswer, Put, RangeAnswer, RangeQuery, Revision, Store, Subscription, Transaction,
    TransactionAnswer, Watches,
};

/// How long the lease of a lock or a leadership lasts without its holder, unless the holder brings one.
const HELD: Duration = Duration::from_secs(10);

/// The store of a running node, on any engine, leader or not. Cheap to clone.
///
/// ```no_run
/// use quorate_coordination::{Coordination, Store};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let [a, _b, _c] = quorate::local::cluster(Store::default)?;
/// let coordination = Coordination::new(a)?;
/// coordination.put("settings/limit", "100").await?;
/// let lock = coordination.lock("jobs/report").await?;
/// println!("lock {} is ours", lock.fencing_token());
/// # Ok(()) }
/// ```
///
/// While one exists, it lets the time of leases pass and compacts the history: every state of the last five minutes can be read.
///
/// # Errors
///
/// Every request ends with its answer or an [`Error`], which says whether it may have happened.
#[derive(Clone, Debug)]
pub struct Coordination {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    node: Node<Store>,
    runtime: Handle,
    upkeep: JoinHandle<()>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.upkeep.abort();
    }
}

impl Coordination {
    /// Uses this node. It runs for as long as this, or a guard made by it, exists.
    ///
    /// # Errors
    /// [`Error::NoRuntime`] outside of a tokio runtime.
    pub fn new<D>(node: Node<Store, D>) -> Result<Self, Error> {
        let runtime = Handle::try_current().map_err(|_| Error::NoRuntime)?;
        let node = node.of_any_engine();
        let (clocks, history) = (keep_time(node.clone()), keep_history(node.clone(), HISTORY_KEPT));
        let upkeep = join(clocks, history).map(drop);
        let upkeep = runtime.spawn(node.supervise("the timer of leases and compaction", upkeep));
        Ok(Self { shared: Arc::new(Shared { node, runtime, upkeep }) })
    }

    /// The node.
    pub fn node(&self) -> &Node<Store> {
        &self.shared.node
    }

    /// Reads a key, linearizably.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, Error> {
        let key = key.into();
        let found = self.node().read(move |store| store.contents().get(&key).cloned()).await?;
        Ok(found.map(Arc::unwrap_or_clone))
    }

    /// Reads many keys, or an earlier revision, linearizably.
    pub async fn range(&self, query: RangeQuery) -> Result<RangeAnswer, Error> {
        let contents = self.node().read(|store| store.contents().clone()).await?;
        Ok(contents.range(&query)?)
    }

    /// Gives a key a value, and no lease. [`Lease::put`] gives it one. Returns the revision of the change.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Revision, Error> {
        Ok(self.transaction(Transaction::new().then(Put::new(key, value))).await?.revision)
    }

    /// Deletes keys, and returns how many there were.
    pub async fn delete(&self, range: impl Into<KeyRange>) -> Result<u64, Error> {
        let answer = self.transaction(Transaction::new().then(Delete::new(range))).await?;
        match answer.answers.first() {
            Some(OperationAnswer::Delete { count, .. }) => Ok(*count),
            _ => Err(Error::foreign_answer()),
        }
    }

    /// Checks conditions and carries out operations, as one step.
    pub async fn transaction(&self, transaction: Transaction) -> Result<TransactionAnswer, Error> {
        match self.execute(Command::Transaction(transaction)).await? {
            Done::Transaction(answer) => Ok(answer),
            _ => Err(Error::foreign_answer()),
        }
    }

    /// Follows every change of some keys: from this revision on, or without one from now on.
    ///
    /// To follow what a read has shown, continue with the revision after that of its answer. To follow values and not changes,
    /// [`observe`](Self::observe) a key.
    pub async fn watch(
        &self,
        range: impl Into<KeyRange>,
        first: Option<Revision>,
    ) -> Result<Subscription, Error> {
        let range = range.into();
        // A member that has just started has to catch up first.
        let (watches, newest) =
            self.node().read(|store| (store.watches(), store.contents().revision())).await?;
        let watch = watches.watch(range, Some(first.unwrap_or_else(|| newest.next())));
        Ok(Subscription::new(self.clone(), watch))
    }

    /// Follows the value of a key, beginning with the one that it has.
    pub fn observe(&self, key: impl Into<Bytes>) -> Observer {
        Observer::new(self.clone(), KeyRange::key(key))
    }

    /// Takes a lease, and renews it in the background until it is dropped. Keys that are put with it end with it.
    ///
    /// `ttl` is how long it lasts without renewal, in whole seconds and at least 2. Ten or more outlast a change of leader.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        Lease::take(self.clone(), ttl).await
    }

    /// Waits until no other client holds this lock. Clients get it in the order of their requests. Dropping the future gives the place in the queue up.
    ///
    /// The lock lasts 10 s without its holder; [`Lease::lock`] takes a lease of your own.
    pub async fn lock(&self, name: impl Into<Bytes>) -> Result<Lock, Error> {
        self.lease(HELD).await?.lock(name).await
    }

    /// Campaigns, and waits until it is elected: candidates lead in the order in which they came. `value` tells others who leads. Dropping
    /// the future withdraws the candidate.
    ///
    /// A leadership lasts 10 s without its leader; [`Lease::elect`] takes a lease of your own.
    pub async fn elect(&self, name: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Leadership, Error> {
        self.lease(HELD).await?.elect(name, value).await
    }

    /// Follows who leads, beginning with the present leader: the value that it was elected with, or proclaimed since.
    pub fn observe_leader(&self, name: impl Into<Bytes>) -> Observer {
        Observer::new(self.clone(), KeyRange::prefix(queue_of(&name.into())))
    }
}

/// What the guards need.
impl Coordination {
    pub(crate) async fn execute(&self, command: Command) -> Result<Done, Error> {
        Ok(self.node().propose(command).await??)
    }

    /// What this member has applied, and a way to follow it from there.
    pub(crate) async fn applied(&self, level: ReadLevel) -> Result<(Contents, Watches), Error> {
        Ok(self.node().read_at(level, |store| (store.contents().clone(), store.watches())).await?)
    }

    /// Carries on when its caller does not.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.shared.runtime.spawn(work)
    }
}

/// Whatever this member has applied, without asking anybody.
pub(crate) const HERE: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// What the keys of a lock's or an election's queue begin with, as etcd's clients have it.
pub(crate) fn queue_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}
