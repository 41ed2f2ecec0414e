//! [`Client`]: exactly-once commands and reads, with retries on any member.

mod attempts;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod credentials;
mod dial;
pub(crate) mod endpoint;
pub(crate) mod extension;
mod following;
pub(crate) mod handshake;
mod hedge;
mod identity;
mod keyed;
mod members;
pub(crate) mod remote;
mod session;
#[cfg(test)]
mod tests;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub(crate) mod tracker;

use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex as SyncMutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus_api::internal::{RESPONSE_UNAVAILABLE, RESPONSE_UNDECODABLE};
use quorate_consensus_api::{
    Error, GroupId, Index, NodeId, Payload, Queryable, SessionId, SessionOp, Time,
};
use quorate_lock::lock;
use quorate_node::{ReadLevel, SessionAnswer};
use tokio::sync::{MutexGuard, RwLock};
use tokio::time::timeout;

use crate::client::attempts::{Attempts, NO_RESPONSE, SessionFailure};
use crate::client::config::ClientConfig;
use crate::client::credentials::ClientCredentials;
use crate::client::endpoint::Endpoint;
use crate::client::following::{Following, address_error};
use crate::client::hedge::{Winner, hedged};
use crate::client::members::{MemberEndpoint, Members, keyed};
use crate::client::remote::Remote;
use crate::client::session::{COUNTED_BYTES_MAX, SequenceGuard, Session, Sessions};
use crate::protocol::message::{Reply, Request, encode};
use crate::protocol::schema::ClientSchema;
use crate::recent_size::RecentSize;

/// The error of an attempt without a reply.
const UNANSWERED: Error = Error::outcome_unknown(NO_RESPONSE);

/// A client limits its commands in flight so that they take this fraction of the attempt timeout.
const LATENCY_DIVISOR: u32 = 10;

/// A client of a cluster that replicates `S`. Cheap to clone; clones share their sessions and can
/// be used concurrently. Up to 4,096 commands are in flight, and further commands wait. The limit
/// falls to 512 if commands or responses are large, or if the members respond slowly. The client
/// opens a session for each 1,024 commands in flight.
///
/// The client gives each command a sequence number and tries the members in order, starting with
/// the last known leader. The replicas apply each sequence number once. A command that returns a
/// response was therefore applied exactly once, despite lost responses, restarts and leader
/// changes. A command that returns an error was applied at most once; see
/// [`Error::may_have_happened`]. Dropping the future abandons the command, which is then applied at
/// most once. Concurrent commands may be applied in any order, unless they [have an idempotency
/// key](Self::execute_with_key).
///
/// Reads are distributed over the members round-robin. After a member has timed out or reported
/// [`Error::Lagging`], commands and reads try the other members first, for 10 times as long as the
/// failed attempt took, and for at least 1 s.
///
/// ```no_run
/// # use quorate_consensus_api::Queryable;
/// use quorate::Client;
/// use quorate::client::ClientCredentials;
/// use quorate::config::ClientConfig;
///
/// # fn connect<S: Queryable>() -> Client<S> {
/// Client::connect("counters", ["10.0.0.1:6400"], ClientCredentials::default(), ClientConfig::default())
/// # }
/// ```
pub struct Client<S> {
    shared: Arc<Shared>,
    machine: PhantomData<fn(S)>,
}

/// State shared by the clones of a [`Client`].
struct Shared {
    members: Members,
    /// The source of `members`, unless the user maintains the list.
    following: SyncMutex<Option<Following>>,
    config: ClientConfig,
    schema: Arc<ClientSchema>,
    /// The validation error of `config` or of the addresses. Every request fails with this error.
    config_error: Option<String>,
    /// Number of reads so far, which selects the member for the next read.
    reads: AtomicUsize,
    /// The highest index at which a command of this client was applied.
    written: AtomicU64,
    /// Orders the commands. A command with an idempotency key holds this fair lock alone, and the
    /// other commands share it.
    order: RwLock<()>,
    sessions: Sessions,
    /// The size with which the next command counts against the limit of `sessions`.
    command_size: RecentSize,
    session_failure: Arc<SessionFailure>,
}

const SESSION_GONE: &str = "the session ended while the command was in flight";

impl<S: Queryable> Client<S> {
    /// Creates a client that finds the members from any of `addresses` (`host:port`), and follows
    /// them as they are added and replaced.
    ///
    /// The first request connects. From then on, a task checks the membership every 2 s, until the
    /// last clone is dropped. Requests go to the voters that respond at their [advertised
    /// addresses](crate::ClientListenerConfig#structfield.advertised_address) or at `addresses`,
    /// which may therefore name a load balancer.
    ///
    /// An empty `cluster` matches any cluster name. The client stays with the first cluster that it
    /// reaches, so a restored or recovered cluster needs a new client. Until a member has admitted
    /// the client, a request fails at once if all addresses reject the secret or the name.
    ///
    /// If an option is out of range, or no address is valid, every request fails with the cause.
    pub fn connect(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        credentials: impl Into<ClientCredentials>,
        config: ClientConfig,
    ) -> Self {
        Self::connect_to_group(cluster, GroupId::ZERO, addresses, credentials, config)
    }

    /// Creates a client like [`connect`](Self::connect), for a group of a host. At least one of
    /// `addresses` must serve the group.
    pub fn connect_to_group(
        cluster: impl Into<String>,
        group: impl Into<GroupId>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        credentials: impl Into<ClientCredentials>,
        config: ClientConfig,
    ) -> Self {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        let credentials = credentials.into();
        let mut shared = Shared::new(Members::new([]), config, ClientSchema::of::<S>());
        shared.config_error = shared
            .config_error
            .or_else(|| address_error(&addresses, &credentials));
        let following = Following::new(&cluster.into(), group.into(), addresses, credentials);
        shared.following = SyncMutex::new(Some(following));
        Self {
            shared: Arc::new(shared),
            machine: PhantomData,
        }
    }

    /// Creates a client for a group on a fixed list of hosts, with their addresses (`host:port`).
    /// For a secret or TLS see [`Remote::members_of_group`].
    pub fn of_group(
        cluster: impl Into<String>,
        group: impl Into<GroupId>,
        members: impl IntoIterator<Item = (impl Into<NodeId>, impl Into<String>)>,
        config: ClientConfig,
    ) -> Self {
        Self::with_config(
            Remote::members_of_group(cluster, group, members, ClientCredentials::default()),
            config,
        )
    }

    /// Creates a client with an [`Endpoint`] for each member: from [`Remote::members`] for TCP,
    /// from [`InProcess::members`](crate::InProcess::members) for nodes in this process, or your
    /// own. Connections are opened on first use.
    ///
    /// If an option is out of range, every request fails with an error that names the option.
    pub fn with_config(
        members: impl IntoIterator<Item = (NodeId, Arc<dyn Endpoint>)>,
        config: ClientConfig,
    ) -> Self {
        Self {
            shared: Arc::new(Shared::new(
                Members::new(keyed(members)),
                config,
                ClientSchema::of::<S>(),
            )),
            machine: PhantomData,
        }
    }

    /// Replaces the member list of this client and its clones.
    ///
    /// The session continues: a command in flight keeps its sequence number and is applied once,
    /// whichever member receives it next. Update the list after adding the new members and before
    /// stopping the old members. A client from [`connect`](Self::connect) needs no list, and stops
    /// following the members if it gets a list.
    ///
    /// ```no_run
    /// # use quorate_consensus_api::Queryable;
    /// # use quorate_client::{Client, Remote};
    /// # fn moved<S: Queryable>(client: Client<S>) {
    /// client.set_members(Remote::members("counters", [(4_u64, "10.0.0.4:6400"), (5, "10.0.0.5:6400")]));
    /// # }
    /// ```
    pub fn set_members(&self, members: impl IntoIterator<Item = (NodeId, Arc<dyn Endpoint>)>) {
        *lock(&self.shared.following) = None;
        self.shared.members.replace(keyed(members));
    }

    /// Applies a command exactly once.
    ///
    /// # Errors
    /// [`Error`] states whether the command may have been applied. [`Error::OutcomeUnknown`] means
    /// that no member reported the outcome within the [request
    /// timeout](ClientConfig::request_timeout). [`Error::Unreachable`] states why no member was
    /// reached. Any other timeout returns the cause that a member has reported, such as
    /// [`Error::Busy`] or [`Error::StorageFull`]. Another call is a new command, so use
    /// [`execute_with_key`](Self::execute_with_key) if you repeat calls.
    pub async fn execute(&self, command: &S::Command) -> Result<S::Response, Error> {
        let (index, response) = self.shared.execute_boxed(encode(command)?).await?;
        self.shared.written.fetch_max(index.0, Ordering::Relaxed);
        S::Response::decode(response).map_err(|error| undecodable(&error, RESPONSE_UNDECODABLE))
    }

    /// Runs a linearizable query: the result reflects all writes that were acknowledged before the
    /// call.
    ///
    /// # Errors
    /// [`Error`]; a query changes nothing, so it is safe to retry.
    pub async fn query(&self, query: &S::Query) -> Result<S::Answer, Error> {
        self.query_at(ReadLevel::Linearizable, query).await
    }

    /// Runs a query at the given read level.
    ///
    /// # Errors
    /// The errors of [`query`](Self::query).
    pub async fn query_at(&self, level: ReadLevel, query: &S::Query) -> Result<S::Answer, Error> {
        let response = self.shared.query_boxed(level, encode(query)?).await?;
        let reason = "its response does not decode; client and members differ in their types";
        S::Answer::decode(response)
            .map_err(|error| undecodable(&error, Error::outcome_unknown(reason)))
    }

    /// Returns the read level for read-your-writes: a query at this level sees all writes of this
    /// client, on any member.
    pub fn own_writes(&self) -> ReadLevel {
        ReadLevel::AtLeast(Index(self.shared.written.load(Ordering::Relaxed)))
    }

    /// Returns why the cluster has no leader, and the remedy, as last reported by a member.
    /// Complements [`Error::NoLeader`], which has no field for the reason.
    pub fn why_no_leader(&self) -> Option<String> {
        self.shared.members.why_no_leader()
    }

    /// Closes the open sessions. The replicas then drop their cached responses at once instead of
    /// after the session timeout. No command may be in flight.
    ///
    /// # Errors
    /// [`Error`] when no member accepted the request; the session then expires.
    pub async fn close(&self) -> Result<(), Error> {
        self.shared.close_boxed().await
    }
}

/// The entry points of [`Client`]. An `async fn` is compiled in the crate that awaits it, so these
/// functions box their futures, which compiles them here.
impl Shared {
    fn execute_boxed(&self, command: Bytes) -> BoxFuture<'_, Result<(Index, Bytes), Error>> {
        Box::pin(self.execute(command))
    }

    fn query_boxed(&self, level: ReadLevel, query: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(self.query(level, query))
    }

    fn close_boxed(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async {
            let mut attempts = self.attempts();
            for session in self.sessions.all() {
                let changing = lock_session(session, &attempts).await?;
                let Some(id) = session.id() else {
                    continue;
                };
                session.discard(id);
                drop(changing);
                let op = SessionOp::Close { session: id };
                self.session_request(op, &mut attempts).await?;
            }
            Ok(())
        })
    }
}

impl Shared {
    fn new(members: Members, config: ClientConfig, schema: ClientSchema) -> Self {
        Self {
            schema: Arc::new(schema),
            members,
            following: SyncMutex::new(None),
            config_error: config.check().err().map(|error| error.to_string()),
            config,
            reads: AtomicUsize::new(0),
            written: AtomicU64::new(0),
            order: RwLock::new(()),
            sessions: Sessions::new(),
            command_size: RecentSize::new(COUNTED_BYTES_MAX),
            session_failure: Arc::default(),
        }
    }

    /// Starts a request in the session.
    fn attempts(&self) -> Attempts {
        self.attempts_from(self.members.preferred())
            .in_session(self.session_failure.clone())
    }

    /// Starts a request like [`attempts`](Self::attempts), which ends after at most `limit`.
    fn attempts_within(&self, limit: Duration) -> Attempts {
        let mut config = self.config.clone();
        config.request_timeout = config.request_timeout.min(limit);
        let first = self.members.preferred();
        self.update_members();
        Attempts::new(&config, first, self.members.count()).in_session(self.session_failure.clone())
    }

    /// Starts a request at the position `first` of the current member list.
    fn attempts_from(&self, first: usize) -> Attempts {
        self.update_members();
        Attempts::new(&self.config, first, self.members.count())
    }

    fn update_members(&self) {
        if let Some(following) = &mut *lock(&self.following) {
            following.update(&self.members);
        }
    }

    /// Records a failed attempt, and updates the member list after any backoff. Fails unless a
    /// retry may help.
    async fn prepare_retry(&self, error: Error, attempts: &mut Attempts) -> Result<(), Error> {
        let is_rejected = match &*lock(&self.following) {
            Some(Following { tracker, .. }) => {
                tracker.record_failure();
                tracker.is_rejected()
            }
            None => self.members.reject_new_client(),
        };
        if is_rejected {
            attempts.record_rejection();
        }
        attempts.record_failure(error).await?;
        self.update_members();
        Ok(())
    }

    async fn execute(&self, command: Bytes) -> Result<(Index, Bytes), Error> {
        let mut attempts = self.attempts();
        let _turn = attempts.wait_for_turn(self.order.read()).await?;
        let bytes = command.len().max(self.command_size.bytes());
        let number = timeout(attempts.time_left(), self.sessions.next_sequence(bytes))
            .await
            .map_err(|_| attempts.timeout_error())?;
        let session = number.session();
        let waited = attempts.elapsed();
        loop {
            let id = match session.id() {
                Some(id) => id,
                None => Box::pin(self.open(session, &mut attempts)).await?,
            };
            match self
                .send_command(id, &number, &command, &mut attempts)
                .await
            {
                Err(Error::SessionExpired { .. }) => {
                    session.discard(id);
                    // Only a command that was not applied can be sent in a new session.
                    if attempts.may_have_happened() {
                        return Err(Error::outcome_unknown(SESSION_GONE));
                    }
                }
                Ok((index, SessionAnswer::Answered(response))) => {
                    let latency = attempts.elapsed().saturating_sub(waited);
                    let target = self.config.attempt_timeout / LATENCY_DIVISOR;
                    let bytes = command.len() + response.len();
                    self.command_size
                        .record(bytes.max(number.bytes_for_latency(latency, target)));
                    return Ok((index, response));
                }
                Ok(_) => {
                    return Err(RESPONSE_UNAVAILABLE);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Retries a command under the same sequence number until a member replies or the request
    /// fails.
    async fn send_command(
        &self,
        session: SessionId,
        number: &SequenceGuard<'_>,
        command: &Bytes,
        attempts: &mut Attempts,
    ) -> Result<(Index, SessionAnswer), Error> {
        loop {
            let op = SessionOp::Command {
                session,
                sequence: number.sequence,
                acknowledged: number.acknowledged(),
            };
            let request = Request::Session {
                op,
                command: command.clone(),
            };
            match self.attempt(request, attempts).await {
                Ok(Reply::Session(index, response)) => return Ok((index, response)),
                Ok(Reply::Query(_) | Reply::Keyed(..)) => {
                    self.prepare_retry(UNANSWERED, attempts).await?;
                }
                Err(error) => self.prepare_retry(error, attempts).await?,
            }
        }
    }

    /// Opens `session`, unless another command does so first.
    async fn open(&self, session: &Session, attempts: &mut Attempts) -> Result<SessionId, Error> {
        let _changing = lock_session(session, attempts).await?;
        if let Some(id) = session.id() {
            return Ok(id);
        }
        // A session may expire before its first command arrives. Each new session must outlast all
        // earlier attempts, or that could repeat forever.
        let idle_max = self.config.session_timeout.max(attempts.elapsed());
        let idle_max_ms = u64::try_from(idle_max.as_millis()).unwrap_or(u64::MAX);
        let id = loop {
            // Retrying is harmless, because an unused session expires.
            if let (_, SessionAnswer::Opened(id)) = self
                .session_request(SessionOp::Open { idle_max_ms }, attempts)
                .await?
            {
                break id;
            }
        };
        session.set_id(id);
        Ok(id)
    }

    /// Opens or closes a session. Both are safe to retry, so their outcome is never uncertain.
    async fn session_request(
        &self,
        op: SessionOp,
        attempts: &mut Attempts,
    ) -> Result<(Index, SessionAnswer), Error> {
        loop {
            let result = self
                .attempt(
                    Request::Session {
                        op,
                        command: Bytes::new(),
                    },
                    attempts,
                )
                .await;
            match result {
                Ok(Reply::Session(index, response)) => return Ok((index, response)),
                Ok(Reply::Query(_) | Reply::Keyed(..)) | Err(Error::OutcomeUnknown { .. }) => {
                    self.prepare_retry(attempts.silence_error(), attempts)
                        .await?;
                }
                Err(error) => self.prepare_retry(error, attempts).await?,
            }
        }
    }

    async fn query(&self, level: ReadLevel, query: Bytes) -> Result<Bytes, Error> {
        let first = self.reads.fetch_add(1, Ordering::Relaxed);
        let mut attempts = self.attempts_from(first);
        // Such a deadline may pass while a healthy member still waits for the read's index.
        let has_short_deadline = attempts.time_left() < self.config.attempt_timeout;
        loop {
            let result = self
                .attempt(
                    Request::Query {
                        level,
                        query: query.clone(),
                    },
                    &mut attempts,
                )
                .await;
            match result {
                Ok(Reply::Query(response)) => return Ok(response),
                Ok(Reply::Session(..) | Reply::Keyed(..)) | Err(Error::OutcomeUnknown { .. }) => {
                    let mut error = attempts.silence_error();
                    if has_short_deadline && attempts.time_left().is_zero() {
                        error = name_index(level, error);
                    }
                    self.prepare_retry(error, &mut attempts).await?;
                }
                Err(error) => self.prepare_retry(error, &mut attempts).await?,
            }
        }
    }

    /// Sends `request` to the current member of `attempts`. After half of the attempt's timeout
    /// without a reply, also sends a small command to the next member.
    async fn attempt(&self, request: Request, attempts: &mut Attempts) -> Result<Reply, Error> {
        if let Some(reason) = self.config_error.clone() {
            return Err(Error::Refused { reason });
        }
        let left = attempts.time_left();
        if left.is_zero() {
            return Err(attempts.timeout_error());
        }
        let position = attempts.position(|position| self.members.is_avoided_at(position));
        let Some(member) = self.members.at(position) else {
            return Err(Error::Refused {
                reason: "the client knows no member; configure at least one address".to_owned(),
            });
        };
        let limit = left.min(self.config.attempt_timeout);
        let delay = self.config.attempt_timeout / 2;
        let began = self.members.now();
        let mut asked = member.1.ask_checked(request.clone(), &self.schema);
        if limit <= delay || !hedge::is_allowed(&request) {
            return self.wait_for(asked, &member, &request, began, limit).await;
        }
        if let Ok(reply) = timeout(delay, &mut asked).await {
            return self.record_reply(reply, &member, &request, began);
        }
        let limit = limit.saturating_sub(self.members.now().since(began));
        Box::pin(self.hedge(asked, &member, position, &request, began, limit)).await
    }

    /// Continues the slow attempt `asked` at `member` for at most `limit`, and also sends `request`
    /// to the member after `position`.
    async fn hedge(
        &self,
        asked: BoxFuture<'_, Result<Reply, Error>>,
        member: &MemberEndpoint,
        position: usize,
        request: &Request,
        began: Time,
        limit: Duration,
    ) -> Result<Reply, Error> {
        let first = pin!(self.wait_for(asked, member, request, began, limit));
        let Some(next) = self.members.alternative_to(position) else {
            return first.await;
        };
        let second = async {
            let asked = next.1.ask_checked(request.clone(), &self.schema);
            self.wait_for(asked, &next, request, self.members.now(), limit)
                .await
        };
        match hedged(first, second).await? {
            Winner::First(reply) => Ok(reply),
            Winner::Second(reply) => {
                self.members
                    .record_attempt(member.0, began, Some(&UNANSWERED));
                // `next` may have named the slow member as the leader.
                self.members.record_accepted(&next);
                Ok(reply)
            }
        }
    }

    /// Waits for at most `limit` for `asked`, which is the reply of `member` to `request`.
    async fn wait_for(
        &self,
        asked: BoxFuture<'_, Result<Reply, Error>>,
        member: &MemberEndpoint,
        request: &Request,
        began: Time,
        limit: Duration,
    ) -> Result<Reply, Error> {
        let reply = timeout(limit, asked).await.unwrap_or(Err(UNANSWERED));
        self.record_reply(reply, member, request, began)
    }

    /// Records the end of an attempt, which affects the choice of members. Returns `reply`.
    fn record_reply(
        &self,
        reply: Result<Reply, Error>,
        member: &MemberEndpoint,
        request: &Request,
        began: Time,
    ) -> Result<Reply, Error> {
        self.members
            .record_attempt(member.0, began, reply.as_ref().err());
        if reply.is_ok() && !matches!(request, Request::Query { .. }) {
            self.members.record_accepted(member);
        }
        reply
    }
}

/// Locks `session` to open or close it. Another command may hold the lock until its own deadline.
async fn lock_session<'a>(
    session: &'a Session,
    attempts: &Attempts,
) -> Result<MutexGuard<'a, ()>, Error> {
    timeout(attempts.time_left(), session.changing.lock())
        .await
        .map_err(|_| attempts.timeout_error())
}

/// Corrects the error of a read that was still waiting for an index at the client's deadline. Such a
/// read needs no leader.
fn name_index(level: ReadLevel, error: Error) -> Error {
    match (level, error) {
        (
            ReadLevel::AtLeast(index),
            Error::NoLeader {
                waited,
                removed: None,
            },
        ) if index > Index::ZERO => Error::IndexNotReached { index, waited },
        (_, error) => error,
    }
}

/// Logs a response that does not decode, and returns the error for the caller.
fn undecodable(error: &quorate_consensus_api::PayloadError, lost: Error) -> Error {
    tracing::warn!(
        "a response does not decode, so client and members differ in their types: {error}"
    );
    lost
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            machine: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("members", &self.shared.members.ids())
            .finish_non_exhaustive()
    }
}
