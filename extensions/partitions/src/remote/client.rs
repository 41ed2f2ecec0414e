//! [`RemotePartitions`]: the public handle of a remote client, with its commands and queries.

use std::fmt;
use std::future::ready;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use quorate_client::{ClientCredentials, Permission};
use quorate_consensus_api::{Clock, GroupId, NodeId, Payload, Time};
use quorate_node::internal::key_hashes;
use quorate_node::{IdempotencyKey, KeyedResponse};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::error::Error;
use crate::key::KeyRange;
use crate::map::Map;
use crate::partition::Partition;
use crate::remote::config::RemoteConfig;
use crate::remote::connection::Connector;
use crate::remote::directory::Directory;
use crate::remote::dispatcher::{Dispatcher, decode};
use crate::remote::protocol::Operation;
use crate::remote::sequences::Sequences;
use crate::router::group_by_partition;
use crate::scan::{Scan, scan};
use crate::shard::keyed::{KEYED_RETRIES_TIMEOUT, KeyedOutcome};
use crate::shard::once::OnceOutcome;
use crate::shard::request::encode_with_header;
use crate::span::Span;

const RESPONSE_NOT_KEPT: &str =
    "the command was applied, but its response was too large to keep for a retry";
const TIME_REJECTED: &str = "the partition keeps no records of commands from that time";

/// A client of [`Partitions`](crate::Partitions) in another process. Cheap to clone; clones share
/// their connections.
///
/// The client sends each request to the leader of its partition, or to any other host if it cannot
/// reach the leader. It follows splits, moves, leader changes, and hosts that are added or removed.
/// The hosts must [serve](crate::Partitions::serve) clients.
///
/// The client keeps a connection to every host that it reaches, which counts towards the listener's
/// `connections_max`. Requests beyond the listener's `requests_max` wait. A command or a query has
/// at most the hosts' `command_bytes_max`. A response has at most 64 MiB, and must fit into a frame
/// of the transport if a host forwards it.
///
/// Each request carries the cluster ID, so another cluster of the same name rejects it. Create a
/// new client after a restore. After a recovery of the map, the client learns the new cluster ID
/// from any host that has run since before the recovery, and hosts that have missed the recovery
/// reject the client from then on.
pub struct RemotePartitions<S> {
    shared: Arc<Shared>,
    /// The cluster's name and the credentials for an admin client.
    pub(crate) admin: Option<Arc<(String, ClientCredentials)>>,
    machine: PhantomData<fn(S)>,
}

/// The state that the clones of a client share.
struct Shared {
    dispatcher: Arc<Dispatcher>,
    sequences: Sequences,
    /// The task that refreshes the directory. Dropping the set aborts the task.
    _tasks: JoinSet<()>,
}

impl<S: Partition> RemotePartitions<S> {
    /// Connects through `connector`. No two clients may have the same `client_id`.
    pub(crate) async fn connect(
        connector: Connector,
        seeds: &[String],
        clock: Arc<dyn Clock>,
        config: RemoteConfig,
        client_id: u128,
    ) -> Result<Self, Error> {
        config
            .check()
            .map_err(|error| Error::refused(error.to_string()))?;
        if seeds.is_empty() {
            return Err(Error::refused(
                "the client has no address; configure the client port of at least one host",
            ));
        }
        let runtime = Handle::try_current().map_err(|_| {
            Error::refused("a client needs a tokio runtime; connect from a task of that runtime")
        })?;
        let dispatcher = Arc::new(Dispatcher::new(
            Directory::new(connector, seeds),
            clock,
            config,
        ));
        dispatcher.connect().await?;
        let mut tasks = JoinSet::new();
        tasks.spawn_on(dispatcher.clone().refresh(), &runtime);
        let shared = Shared {
            dispatcher,
            sequences: Sequences::new(client_id),
            _tasks: tasks,
        };
        Ok(Self {
            shared: Arc::new(shared),
            admin: None,
            machine: PhantomData,
        })
    }

    pub(crate) fn dispatcher(&self) -> &Arc<Dispatcher> {
        &self.shared.dispatcher
    }

    /// Returns the options of this client.
    pub fn config(&self) -> &RemoteConfig {
        &self.dispatcher().config
    }

    /// Returns the newest map that this client has seen. It may be stale.
    pub fn map(&self) -> Arc<Map> {
        self.dispatcher().directory().map.clone()
    }

    /// Returns the hosts that this client currently reaches directly, sorted by ID. Requests for
    /// other hosts take an additional hop.
    pub fn reachable_hosts(&self) -> Vec<NodeId> {
        self.dispatcher().directory().reachable_hosts()
    }

    /// Returns the permission that a host has granted to this client most recently.
    pub fn permission(&self) -> Permission {
        self.dispatcher().directory().permission
    }

    /// Returns the [settings](crate::ClientPolicy::settings) that a host has sent most recently.
    /// Empty if the host has no policy.
    pub fn settings(&self) -> Bytes {
        self.dispatcher().directory().settings.clone()
    }

    /// Returns a clock whose wall-clock time is the median of the hosts' clocks, whatever the
    /// client's own wall clock shows. A local clock with a [bound](Clock::wall_bound) is used
    /// unchanged.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.dispatcher().clock.clone()
    }

    /// Executes a command exactly once in the partition of its keys, despite lost responses, failed
    /// hosts, splits and moves. Concurrent commands take effect in any order. If the future is
    /// dropped, the command is applied at most once.
    ///
    /// The partition keeps the response for up to 5 minutes, and for a shorter time if its
    /// responses exceed 4 MiB. A response that is lost and no longer kept results in
    /// [`Error::OutcomeUnknown`].
    ///
    /// # Errors
    /// After [`Error::OutcomeUnknown`] the command is applied at most once. After any other
    /// [`Error`] it is never applied.
    pub async fn propose(&self, command: S::Command) -> Result<S::Response, Error> {
        let group = self.group_of(S::keys(&command));
        let bytes = encode(&command)?;
        drop(command);
        let dispatcher = self.dispatcher();
        let clock = &dispatcher.clock;
        let mut in_flight = self.shared.sequences.begin(clock.wall());
        let operation_with = |id| Operation::CommandOnce {
            id,
            command: bytes.clone(),
        };
        let mut operation = operation_with(in_flight.id);
        let mut attempts = dispatcher.attempts(&operation, Time::MAX);
        loop {
            let result = dispatcher.send(group, operation, &mut attempts).await?;
            let now_ms = match decode(result, true)? {
                OnceOutcome::Applied(response) => return Ok(response),
                OnceOutcome::Forgotten => return Err(Error::unknown(RESPONSE_NOT_KEPT)),
                OnceOutcome::TimeRejected { now_ms } => now_ms,
            };
            // With a new time, the partition could apply a command that it has already forgotten.
            let retry = &attempts.retry;
            if retry.failures.may_have_happened() || clock.now() >= retry.deadline() {
                return Err(retry
                    .failures
                    .final_error(Error::unavailable(TIME_REJECTED)));
            }
            in_flight.reissue(now_ms, clock.wall());
            operation = operation_with(in_flight.id);
        }
    }

    /// Executes a command at most once for `key`, like
    /// [`Partitions::propose_with_key`](crate::Partitions::propose_with_key). Unlike with
    /// [`propose`](Self::propose), another client or a restarted process can repeat the command.
    ///
    /// # Errors
    /// As for [`Partitions::propose_with_key`](crate::Partitions::propose_with_key).
    pub async fn propose_with_key(
        &self,
        key: &IdempotencyKey,
        command: S::Command,
    ) -> Result<KeyedResponse<S::Response>, Error> {
        let group = self.group_of(S::keys(&command));
        let bytes = encode(&command)?;
        drop(command);
        let operation = Operation::CommandWithKey {
            key: key_hashes(key, &bytes),
            command: bytes,
        };
        let dispatcher = self.dispatcher();
        let deadline = dispatcher.clock.now() + KEYED_RETRIES_TIMEOUT;
        let mut attempts = dispatcher.attempts(&operation, deadline);
        let result = dispatcher.send(group, operation, &mut attempts).await?;
        decode::<KeyedOutcome>(result, true)?.decode_response()
    }

    /// Executes a command at most once, like [`Partitions::propose`](crate::Partitions::propose).
    /// The partition keeps no record of the command, so the client cannot retry after a lost
    /// response. Use it for commands that detect their own duplicates.
    ///
    /// # Errors
    /// An [`Error`]; [`Error::may_have_happened`] tells whether the command may have taken effect.
    pub async fn propose_at_most_once(&self, command: S::Command) -> Result<S::Response, Error> {
        self.send_command(command, Time::MAX).await
    }

    pub(crate) async fn send_command(
        &self,
        command: S::Command,
        deadline: Time,
    ) -> Result<S::Response, Error> {
        let group = self.group_of(S::keys(&command));
        let bytes = encode(&command)?;
        drop(command);
        let operation = Operation::Command(bytes);
        let mut attempts = self.dispatcher().attempts(&operation, deadline);
        decode(
            self.dispatcher()
                .send(group, operation, &mut attempts)
                .await?,
            true,
        )
    }

    /// Runs a linearizable query in the partition of its keys. The result includes every write to
    /// them that was acknowledged before this call.
    ///
    /// # Errors
    /// An [`Error`]. A query can always be retried.
    pub async fn query(&self, query: S::Query) -> Result<S::Answer, Error> {
        self.send_query(query, None, false, Time::MAX).await
    }

    /// Runs a query on any replica. Needs no leader. The result may be arbitrarily stale, and older
    /// than an earlier result.
    ///
    /// # Errors
    /// As for [`query`](Self::query).
    pub async fn query_stale(&self, query: S::Query) -> Result<S::Answer, Error> {
        self.send_query(query, None, true, Time::MAX).await
    }

    /// Runs a linearizable query in the partition that contains all of `span`. The query needs no
    /// keys.
    ///
    /// # Errors
    /// As for [`query`](Self::query); [`Error::Apart`] if the span has been split.
    pub async fn query_in(&self, span: &Span, query: S::Query) -> Result<S::Answer, Error> {
        self.send_query(query, Some(span.clone()), false, Time::MAX)
            .await
    }

    /// Returns a stream with the result of each partition that overlaps `range`, like
    /// [`Partitions::scan`](crate::Partitions::scan).
    pub fn scan(
        &self,
        range: KeyRange,
        mut query: impl FnMut(&Span) -> S::Query,
    ) -> Scan<impl Stream<Item = Result<S::Answer, Error>>> {
        let query_in = move |span| {
            let query = query(&span);
            async move { self.query_in(&span, query).await }
        };
        scan(range, move || ready(Ok(self.map())), query_in)
    }

    /// Groups items by the partitions of their keys, like
    /// [`Partitions::group_by_partition`](crate::Partitions::group_by_partition).
    pub fn group_by_partition<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> &[u8],
    ) -> Vec<Vec<T>> {
        group_by_partition(&self.map(), items, key)
    }

    pub(crate) async fn send_query(
        &self,
        query: S::Query,
        span: Option<Span>,
        is_stale: bool,
        deadline: Time,
    ) -> Result<S::Answer, Error> {
        let group = match &span {
            Some(span) => self
                .map()
                .partition_at(span)
                .map(|partition| partition.group),
            None => self.group_of(S::query_keys(&query)),
        };
        let bytes = encode(&query)?;
        drop(query);
        let operation = Operation::Query {
            is_stale,
            span,
            query: bytes,
        };
        let mut attempts = self.dispatcher().attempts(&operation, deadline);
        decode(
            self.dispatcher()
                .send(group, operation, &mut attempts)
                .await?,
            false,
        )
    }

    /// Returns the group of the first key.
    pub(super) fn group_of(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Option<GroupId> {
        self.map().group_of(keys.into_iter().next()?.as_ref())
    }
}

fn encode(payload: &impl Payload) -> Result<Bytes, Error> {
    encode_with_header(&[], payload).map_err(Error::unreadable)
}

impl<S> Clone for RemotePartitions<S> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            admin: self.admin.clone(),
            machine: PhantomData,
        }
    }
}

impl<S> fmt::Debug for RemotePartitions<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reachable = self.shared.dispatcher.directory().reachable_hosts();
        f.debug_struct("RemotePartitions")
            .field("reachable_hosts", &reachable)
            .finish_non_exhaustive()
    }
}
