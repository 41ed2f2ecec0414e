//! [`Partitions`]: the public handle of one host's partitions, with its commands and queries.

mod administration;
mod balancing;
mod outbox;
mod recovery;
mod replacement;
mod upgrade;

use std::marker::PhantomData;
use std::sync::Arc;
use std::{fmt, io};

use futures::future::{BoxFuture, Shared, join_all};
use futures::{FutureExt, Stream};
use quorate_client::{ClientAccess, ClientListener, ClientListenerConfig, Incoming};
use quorate_consensus_api::{Clock, NodeId, Time};
use quorate_lock::lock;
use quorate_node::internal::{Erased, key_hashes};
use quorate_node::{Host, IdempotencyKey, KeyedResponse};
use tokio::task::{AbortHandle, JoinHandle};

use crate::context::HostContext;
use crate::directory_lock::LockRelease;
use crate::error::Error;
use crate::key::KeyRange;
use crate::map::Map;
use crate::partition::Partition;
use crate::routed::{Command, KeyedCommand, Query};
use crate::router::{Router, Sender, group_by_partition};
use crate::scan::{Scan, scan};
use crate::shard::keyed::KEYED_RETRIES_TIMEOUT;
use crate::shard::request::{command_bytes, encode_with_header, keyed_bytes, query_bytes};
use crate::span::Span;

/// One host's handle to the partitions of a cluster. Cheap to clone. The host's replicas stop when
/// the last clone is dropped, or at [`shutdown`](Self::shutdown).
pub struct Partitions<S: Partition> {
    running: Arc<Running>,
    machine: PhantomData<fn() -> S>,
}

/// The partitions of a host without the type of their state machine, for all requests of operators.
pub(crate) type AnyPartitions = Partitions<Erased>;

/// A function that opens a client listener on the host of the partitions.
pub(crate) type ListenerFactory = Box<
    dyn Fn(ClientListenerConfig, Incoming, ClientAccess) -> io::Result<ClientListener>
        + Send
        + Sync,
>;

pub(crate) fn listener_factory(host: Host<(), ()>) -> ListenerFactory {
    Box::new(move |config, incoming, access| config.serve_host(incoming, &host, access))
}

/// The tasks and the router that all clones of a handle share. Dropping the value stops them.
struct Running {
    listener_factory: ListenerFactory,
    router: Arc<Router>,
    tasks: Vec<AbortHandle>,
    /// Completes once all tasks have ended. Each call of `shutdown` awaits a clone.
    tasks_ended: Shared<BoxFuture<'static, ()>>,
    lock_release: Option<LockRelease>,
}

impl Running {
    /// Marks the partitions as stopped, and aborts their tasks.
    fn abort(&self) {
        self.router.context.stop();
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.abort();
    }
}

impl<S: Partition> Partitions<S> {
    pub(crate) fn new(
        router: Arc<Router>,
        listener_factory: ListenerFactory,
        tasks: Vec<JoinHandle<()>>,
        lock_release: Option<LockRelease>,
    ) -> Self {
        Self {
            running: Arc::new(Running {
                listener_factory,
                router,
                tasks: tasks.iter().map(JoinHandle::abort_handle).collect(),
                tasks_ended: join_all(tasks).map(drop).boxed().shared(),
                lock_release,
            }),
            machine: PhantomData,
        }
    }

    /// Returns a handle with another type. `T` is [`Erased`], or the state machine of the
    /// partitions.
    pub(crate) fn with_type<T: Partition>(&self) -> Partitions<T> {
        Partitions {
            running: self.running.clone(),
            machine: PhantomData,
        }
    }

    pub(crate) fn context(&self) -> &HostContext {
        &self.running.router.context
    }

    pub(crate) fn router(&self) -> &Arc<Router> {
        &self.running.router
    }

    pub(crate) fn listener_factory(&self) -> &ListenerFactory {
        &self.running.listener_factory
    }

    /// Returns the id of this host.
    pub fn id(&self) -> NodeId {
        self.context().id
    }

    /// Returns the clock of this host.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.context().clock.clone()
    }

    /// Returns the newest map that this host has seen. It may be stale.
    pub fn map(&self) -> Arc<Map> {
        self.context().latest.get()
    }

    /// Returns the spans of the partitions that this host leads, by its local view. Use it for work
    /// that one host does for each partition. Two hosts may list a span at the same time. With a
    /// leaderless engine, the first reachable voter of a partition counts as its leader.
    pub fn led(&self) -> Vec<Span> {
        let map = self.map();
        let led = map
            .partitions()
            .iter()
            .filter(|partition| self.context().leads(partition.group));
        led.map(|partition| partition.span.clone()).collect()
    }

    /// Executes a command in the partition of its keys, at most once. With a local replica the cost
    /// is that of [`Node::propose`](quorate_node::Node::propose); otherwise it is one more round trip.
    /// Concurrent commands take effect in any order.
    ///
    /// # Errors
    /// An [`Error`]; [`Error::may_have_happened`] tells whether the command may have taken effect.
    pub async fn propose(&self, command: S::Command) -> Result<S::Response, Error> {
        self.route_command(command, Time::MAX).await
    }

    /// Executes a command at most once for `key`, like
    /// [`Node::propose_with_key`](quorate_node::Node::propose_with_key). A retry gets the response
    /// of the first attempt, on any host, and after splits, moves and restores. The call itself
    /// retries after a lost response.
    ///
    /// The partition of the command's first key remembers `key`, and has the limits of a single
    /// group. So a command for another partition does not notice that it reuses `key`. The `index`
    /// of the result is that of the [`ApplyContext`](quorate_consensus_api::ApplyContext).
    ///
    /// # Errors
    /// As for [`propose`](Self::propose), and [`Error::KeyReused`] or [`Error::TooManyKeys`]. After
    /// any error, it is safe to repeat the call for [`IdempotencyKey::RETENTION`].
    pub async fn propose_with_key(
        &self,
        key: &IdempotencyKey,
        command: S::Command,
    ) -> Result<KeyedResponse<S::Response>, Error> {
        let encoded = encode_with_header(&[], &command).map_err(Error::unreadable)?;
        let keys_max = self.context().idempotency_keys_max;
        let bytes = keyed_bytes(&key_hashes(key, &encoded), keys_max, &encoded);
        drop((command, encoded));
        let deadline = self.context().after(KEYED_RETRIES_TIMEOUT);
        let outcome = self
            .router()
            .route::<KeyedCommand<S>>(Sender::Service, bytes, deadline);
        outcome.await?.decode_response()
    }

    pub(crate) async fn route_command(
        &self,
        command: S::Command,
        deadline: Time,
    ) -> Result<S::Response, Error> {
        let bytes = command_bytes(&command).map_err(Error::unreadable)?;
        drop(command);
        self.running
            .router
            .route::<Command<S>>(Sender::Service, bytes, deadline)
            .await
    }

    /// Runs a linearizable query in the partition of its keys. The result includes every write to
    /// them that was acknowledged before this call, on any host.
    ///
    /// # Errors
    /// As for [`propose`](Self::propose). A query can always be retried.
    pub async fn query(&self, query: S::Query) -> Result<S::Answer, Error> {
        self.route_query(query, None, false, Time::MAX).await
    }

    /// Runs a query on the local replica, or on any replica if there is no local replica. Needs no
    /// leader. The result may be arbitrarily stale, and older than an earlier result.
    ///
    /// # Errors
    /// As for [`query`](Self::query).
    pub async fn query_stale(&self, query: S::Query) -> Result<S::Answer, Error> {
        self.route_query(query, None, true, Time::MAX).await
    }

    /// Runs a linearizable query in the partition that contains all of `span`. The query needs no
    /// keys.
    ///
    /// # Errors
    /// As for [`query`](Self::query); [`Error::Apart`] if the span has been split.
    pub async fn query_in(&self, span: &Span, query: S::Query) -> Result<S::Answer, Error> {
        self.route_query(query, Some(span), false, Time::MAX).await
    }

    /// Returns a stream with the result of each partition that overlaps `range`, in the order of the
    /// keys. A partition is queried only when the caller reads its result. Await the [`Scan`] itself
    /// for all results.
    ///
    /// `query` receives each partition's part of the range, or each slot with hash partitions.
    /// Concurrent splits neither skip nor repeat a key.
    ///
    /// Each result is linearizable, but the results together are not a consistent snapshot.
    pub fn scan(
        &self,
        range: KeyRange,
        mut query: impl FnMut(&Span) -> S::Query,
    ) -> Scan<impl Stream<Item = Result<S::Answer, Error>>> {
        let query_in = move |span| {
            let query = query(&span);
            async move { self.query_in(&span, query).await }
        };
        scan(range, move || self.known_map(), query_in)
    }

    /// Groups items by the partitions of their keys, in the order of each group's first item. The
    /// halves of a split in progress count as two partitions. After [`Error::Apart`], group the
    /// items again.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if this host has not synced the map in time after its start.
    pub async fn group_by_partition<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> &[u8],
    ) -> Result<Vec<Vec<T>>, Error> {
        Ok(group_by_partition(&*self.known_map().await?, items, key))
    }

    /// Stops this host's replicas gracefully. The host keeps running, and the partitions can be
    /// opened on it again. With states on disk, this also waits for a database that is being opened
    /// or removed, and until the export of a backup next checks for cancellation or ends a page. An
    /// export that never checks for cancellation delays the shutdown until its copy is complete.
    pub async fn shutdown(&self) {
        let context = self.context();
        self.running.abort();
        self.running.tasks_ended.clone().await;
        context.rpc.close();
        // The replicas stay listed until they have stopped, so that another call waits for them too.
        let replicas = context.replicas_mut().clone();
        let stopping = lock(&context.stopping_replica).clone();
        let replicas = replicas.values().chain(&stopping);
        join_all(replicas.map(|replica| replica.shutdown())).await;
        context.replicas_mut().clear();
        *lock(&context.stopping_replica) = None;
        context.map_replica().shutdown().await;
        if let Some(lock) = &self.running.lock_release {
            lock.release().await;
        }
    }

    pub(crate) async fn route_query(
        &self,
        query: S::Query,
        span: Option<&Span>,
        is_stale: bool,
        deadline: Time,
    ) -> Result<S::Answer, Error> {
        let bytes = query_bytes(&query, span, is_stale).map_err(Error::unreadable)?;
        drop(query);
        self.running
            .router
            .route::<Query<S>>(Sender::Service, bytes, deadline)
            .await
    }

    /// Returns the newest map, once this host may serve. Waits up to `request_deadline`.
    async fn known_map(&self) -> Result<Arc<Map>, Error> {
        let context = self.context();
        context
            .known_map(context.after(context.config.request_deadline))
            .await
    }
}

impl<S: Partition> Clone for Partitions<S> {
    fn clone(&self) -> Self {
        self.with_type()
    }
}

impl<S: Partition> fmt::Debug for Partitions<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partitions({})", self.id())
    }
}
