//! [`Remote`]: the endpoint of a member in another process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_consensus_api::{Error, GroupId, NodeId};
use quorate_lock::lock;
use quorate_net::{ByteStream, Dialer, Secret, Socket, printable};
use tokio::sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard};

use crate::client::connection::Connection;
use crate::client::credentials::ClientCredentials;
use crate::client::dial::{DialError, Target, dial};
use crate::client::endpoint::Endpoint;
use crate::client::identity::ClusterBinding;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::keepalive::disable_user_timeout;
use crate::protocol::message::{Reply, Request};
use crate::protocol::schema::ClientSchema;
use crate::protocol::wire::{Call, Destination};

/// The [`Endpoint`] of a member's client listener, over TCP or a [custom
/// dialer](ClientCredentials::dialer). Connects on the first request, and reconnects after the
/// connection has ended.
///
/// After a slow failed attempt to connect, the member counts as unresponsive. Requests then fail at
/// once, and the endpoint reconnects in the background until the member responds.
#[derive(Debug)]
pub struct Remote {
    inner: Arc<RemoteInner>,
    /// The leader that the member reported last.
    leader: Mutex<Option<NodeId>>,
    /// The member's last explanation of a missing leader.
    no_leader: Mutex<Option<String>>,
    /// Set if no member of the list has a valid address, so that requests are refused at once
    /// instead of retried.
    address_error: Option<String>,
}

/// The state shared by requests and the task that connects.
#[derive(Debug)]
struct RemoteInner {
    cluster: String,
    destination: Destination,
    address: String,
    credentials: ClientCredentials,
    connect_timeout: Duration,
    /// Locked while a task connects.
    connection: Arc<AsyncMutex<Option<Arc<Connection>>>>,
    /// The value of `connection`, for requests. Under contention, a fair lock would make each
    /// request wait for the task of the previous request.
    latest: Mutex<Weak<Connection>>,
    /// The time of the last slow failed attempt to connect. Cleared by an attempt that succeeds or
    /// fails quickly.
    unresponsive_since: Mutex<Option<Instant>>,
    /// The error of the last attempt to connect, if its handshake failed.
    handshake_failure: Mutex<Option<Error>>,
    /// Whether the last attempt to connect has failed because of the client's settings.
    is_rejected: AtomicBool,
    /// Whether any attempt to connect has succeeded. A later rejection may be part of a rotation.
    was_admitted: AtomicBool,
    tracking: Option<Arc<Tracking>>,
}

/// The state that the endpoints of a client share if the client follows the members.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) cluster: ClusterBinding,
    pub(crate) connection_ended: Arc<Notify>,
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A member is unresponsive if connecting failed after at least this duration. A member that
/// refuses at once delays no request.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(100);
/// Backoff before an unresponsive member is dialled again.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(1);

impl Remote {
    /// Creates the endpoint of the member of `cluster` whose client listener is at `address`
    /// (`host:port`).
    pub fn new(cluster: impl Into<String>, address: impl Into<String>) -> Self {
        Self::with_timeout(
            CONNECT_TIMEOUT,
            cluster.into(),
            address.into(),
            ClientCredentials::default(),
        )
    }

    /// Creates an endpoint like [`new`](Self::new), for a member that [requires a
    /// secret](crate::ClientAccess). Authentication is mutual.
    pub fn with_secret(
        cluster: impl Into<String>,
        address: impl Into<String>,
        secret: Secret,
    ) -> Self {
        Self::with_credentials(cluster, address, secret)
    }

    /// Creates an endpoint like [`new`](Self::new), with a secret, TLS or a [custom
    /// dialer](ClientCredentials::dialer).
    pub fn with_credentials(
        cluster: impl Into<String>,
        address: impl Into<String>,
        credentials: impl Into<ClientCredentials>,
    ) -> Self {
        Self::with_timeout(
            CONNECT_TIMEOUT,
            cluster.into(),
            address.into(),
            credentials.into(),
        )
    }

    pub(crate) fn with_timeout(
        connect_timeout: Duration,
        cluster: String,
        address: String,
        credentials: ClientCredentials,
    ) -> Self {
        Self::from_parts(
            cluster,
            Destination::DEFAULT,
            address,
            credentials,
            connect_timeout,
            None,
        )
    }

    /// Creates the connection state for the extension `name` of a member.
    pub(crate) fn of_extension(
        name: &str,
        cluster: String,
        address: String,
        credentials: ClientCredentials,
    ) -> Self {
        Self::from_parts(
            cluster,
            Destination::Extension(name.to_owned()),
            address,
            credentials,
            CONNECT_TIMEOUT,
            None,
        )
    }

    fn from_parts(
        cluster: String,
        destination: Destination,
        address: String,
        credentials: ClientCredentials,
        connect_timeout: Duration,
        tracking: Option<Arc<Tracking>>,
    ) -> Self {
        let connection = Arc::default();
        let unresponsive_since = Mutex::default();
        let inner = RemoteInner {
            cluster,
            destination,
            address,
            credentials,
            connect_timeout,
            connection,
            latest: Mutex::default(),
            unresponsive_since,
            handshake_failure: Mutex::default(),
            is_rejected: AtomicBool::new(false),
            was_admitted: AtomicBool::new(false),
            tracking,
        };
        Self {
            inner: Arc::new(inner),
            leader: Mutex::new(None),
            no_leader: Mutex::new(None),
            address_error: None,
        }
    }

    /// Returns the endpoint of another group at the same address, with its own connection. The
    /// default is group 0.
    #[must_use]
    pub fn in_group(&self, group: impl Into<GroupId>) -> Self {
        self.with_destination(Destination::Group(group.into()))
    }

    /// Returns the endpoint that lists the groups and the extensions at the same address.
    pub(crate) fn to_listener(&self) -> Self {
        self.with_destination(Destination::Listener)
    }

    /// Returns an endpoint for `destination` at the same address, with its own connection.
    fn with_destination(&self, destination: Destination) -> Self {
        let RemoteInner {
            cluster,
            address,
            credentials,
            connect_timeout,
            ..
        } = &*self.inner;
        Self::from_parts(
            cluster.clone(),
            destination,
            address.clone(),
            credentials.clone(),
            *connect_timeout,
            None,
        )
    }

    /// Returns an endpoint with the same settings at `address`, which connects only to the running
    /// members of the cluster of `tracking`.
    pub(crate) fn tracked_at(&self, address: &str, tracking: &Arc<Tracking>) -> Self {
        let inner = &self.inner;
        Self::from_parts(
            inner.cluster.clone(),
            inner.destination.clone(),
            address.to_owned(),
            inner.credentials.clone(),
            inner.connect_timeout,
            Some(tracking.clone()),
        )
    }

    /// Returns an endpoint with the same settings and its own connection, which is not tracked.
    pub(crate) fn untracked(&self) -> Self {
        self.with_destination(self.inner.destination.clone())
    }

    pub(crate) fn address(&self) -> &str {
        &self.inner.address
    }

    /// Returns whether the member has rejected the client's credentials or its cluster name, at the
    /// last attempt to connect.
    pub(crate) fn is_rejected(&self) -> bool {
        self.inner.is_rejected.load(Ordering::Relaxed)
    }

    /// Returns whether a connection is open, or is being opened.
    pub(crate) fn is_connected(&self) -> bool {
        match self.inner.connection.try_lock() {
            Ok(current) => current.as_ref().is_some_and(|open| !open.has_ended()),
            Err(_) => true,
        }
    }

    /// Closes the connection once its requests have ended. Does nothing while it is being opened.
    pub(crate) fn disconnect(&self) {
        if let Ok(mut current) = self.inner.connection.try_lock() {
            *lock(&self.inner.latest) = Weak::new();
            *current = None;
        }
    }

    /// Returns an endpoint for each pair of node ID and client address, for
    /// [`Client::with_config`](crate::Client::with_config).
    pub fn members(
        cluster: impl Into<String>,
        members: impl IntoIterator<Item = (impl Into<NodeId>, impl Into<String>)>,
    ) -> impl Iterator<Item = (NodeId, Arc<dyn Endpoint>)> {
        Self::members_with_credentials(cluster, members, ClientCredentials::default())
    }

    /// Returns endpoints like [`members`](Self::members), for members that [require a
    /// secret](crate::ClientAccess).
    pub fn members_with_secret(
        cluster: impl Into<String>,
        members: impl IntoIterator<Item = (impl Into<NodeId>, impl Into<String>)>,
        secret: Secret,
    ) -> impl Iterator<Item = (NodeId, Arc<dyn Endpoint>)> {
        Self::members_with_credentials(cluster, members, secret)
    }

    /// Returns endpoints like [`members`](Self::members), with a secret, TLS or a [custom
    /// dialer](ClientCredentials::dialer).
    pub fn members_with_credentials(
        cluster: impl Into<String>,
        members: impl IntoIterator<Item = (impl Into<NodeId>, impl Into<String>)>,
        credentials: impl Into<ClientCredentials>,
    ) -> impl Iterator<Item = (NodeId, Arc<dyn Endpoint>)> {
        Self::members_of_group(cluster, GroupId::ZERO, members, credentials)
    }

    /// Returns endpoints like [`members_with_credentials`](Self::members_with_credentials), for
    /// `group` on these hosts.
    pub fn members_of_group(
        cluster: impl Into<String>,
        group: impl Into<GroupId>,
        members: impl IntoIterator<Item = (impl Into<NodeId>, impl Into<String>)>,
        credentials: impl Into<ClientCredentials>,
    ) -> impl Iterator<Item = (NodeId, Arc<dyn Endpoint>)> {
        let cluster = cluster.into();
        let group = group.into();
        let credentials = credentials.into();
        let members: Vec<(NodeId, String)> = members
            .into_iter()
            .map(|(member, address)| (member.into(), address.into()))
            .collect();
        let are_all_invalid = members
            .iter()
            .all(|(_, address)| credentials.dialer.check_address(address).is_err());
        members
            .into_iter()
            .map(move |(member, address)| -> (_, Arc<dyn Endpoint>) {
                let address_error = match credentials.dialer.check_address(&address) {
                    Err(error) if are_all_invalid => Some(error.0),
                    _ => None,
                };
                let remote = Self::from_parts(
                    cluster.clone(),
                    Destination::Group(group),
                    address,
                    credentials.clone(),
                    CONNECT_TIMEOUT,
                    None,
                );
                (
                    member,
                    Arc::new(Self {
                        address_error,
                        ..remote
                    }),
                )
            })
    }

    /// Returns the open connection, dialling if needed. Fails at once while the member is
    /// unresponsive.
    async fn connection(&self) -> Result<Arc<Connection>, Error> {
        let latest = lock(&self.inner.latest).upgrade();
        match latest {
            Some(connection) if !connection.has_ended() => Ok(connection),
            _ => Box::pin(self.reconnect()).await,
        }
    }

    /// Dials the member, or waits for the task that does.
    async fn reconnect(&self) -> Result<Arc<Connection>, Error> {
        let inner = &self.inner;
        let unresponsive = || {
            let handshake_failure = lock(&inner.handshake_failure).clone();
            handshake_failure.unwrap_or_else(|| {
                inner.unreachable("it did not respond to the last attempt to connect")
            })
        };
        let current = inner.connection.clone();
        let current = match inner.unresponsive_since() {
            None => current.lock_owned().await,
            Some(_) => current.try_lock_owned().map_err(|_| unresponsive())?,
        };
        if let Some(connection) = &*current
            && !connection.has_ended()
        {
            return Ok(connection.clone());
        }
        // The previous holder of the lock may have found the member unresponsive.
        let unresponsive_since = inner.unresponsive_since();
        if unresponsive_since.is_some_and(|since| since.elapsed() < UNRESPONSIVE_BACKOFF) {
            return Err(unresponsive());
        }
        // A separate task, so that its result is used even if the caller gives up.
        let connecting = tokio::spawn(inner.clone().connect(current));
        if unresponsive_since.is_some() {
            return Err(unresponsive());
        }
        // Joining fails only if the runtime shuts down or the task panics.
        connecting
            .await
            .unwrap_or_else(|_| Err(inner.unreachable("this process ends")))
    }

    /// Opens a dedicated connection for a long transfer, during which the member may stop reading.
    pub(crate) async fn dial(&self) -> Result<Socket<ByteStream>, Error> {
        let socket = self.inner.dial().await.map_err(|failed| failed.error)?;
        disable_user_timeout(socket.get_ref());
        Ok(socket)
    }

    /// Sends a request or an admin call and waits for the reply.
    pub(crate) async fn call(&self, call: &Call) -> Result<Reply, Error> {
        self.call_checked(call, None).await
    }

    /// Sends a call, unless the member's types conflict with `schema`.
    pub(crate) async fn call_checked(
        &self,
        call: &Call,
        schema: Option<&Arc<ClientSchema>>,
    ) -> Result<Reply, Error> {
        if let Some(problem) = &self.address_error {
            return Err(Error::Refused {
                reason: problem.clone(),
            });
        }
        // After a connection failure, the member's last explanation of a missing leader is out of
        // date.
        let clear_reason = |error| {
            *lock(&self.no_leader) = None;
            error
        };
        let connection = self.connection().await.map_err(clear_reason)?;
        if let Some(schema) = schema {
            connection
                .check_schema(schema)
                .await
                .map_err(clear_reason)?;
        }
        if matches!(call, Call::Request(Request::Keyed { .. })) {
            connection.check_takes_keys().await.map_err(clear_reason)?;
        }
        let frame = connection.ask(call).await.map_err(clear_reason)?;
        let (leader, reply) = frame.result;
        *lock(&self.leader) = leader;
        self.record_no_leader_reason(frame.no_leader_reason);
        reply
    }

    /// Sends a call that no user has made, so it keeps the explanation of a missing leader.
    pub(crate) async fn probe(&self, call: AdminCall) -> Result<Bytes, Error> {
        let frame = self.connection().await?.ask(&Call::Admin(call)).await?;
        match frame.result.1? {
            Reply::Query(response) => Ok(response),
            Reply::Session(..) | Reply::Keyed(..) => {
                Err(self.inner.unreachable("its response is invalid"))
            }
        }
    }

    /// Records the member's explanation of a missing leader. Logs a reason once, however many
    /// requests fail with that reason.
    fn record_no_leader_reason(&self, reason: Option<String>) {
        let mut known = lock(&self.no_leader);
        if *known != reason {
            if let Some(reason) = &reason {
                tracing::warn!(
                    "{} has no leader: {}",
                    printable(&self.inner.address),
                    printable(reason)
                );
            }
            *known = reason;
        }
    }
}

impl RemoteInner {
    fn unresponsive_since(&self) -> Option<Instant> {
        *lock(&self.unresponsive_since)
    }

    fn unreachable(&self, problem: &str) -> Error {
        Error::unreachable(&self.address, problem)
    }

    async fn dial(&self) -> Result<Socket<ByteStream>, DialError> {
        let target = Target {
            address: &self.address,
            cluster: &self.cluster,
            destination: &self.destination,
            credentials: &self.credentials,
            binding: self.tracking.as_ref().map(|tracking| &tracking.cluster),
        };
        dial(target, self.connect_timeout).await
    }

    /// Dials the member, stores the connection in `current`, and records whether the member is
    /// unresponsive.
    async fn connect(
        self: Arc<Self>,
        mut current: OwnedMutexGuard<Option<Arc<Connection>>>,
    ) -> Result<Arc<Connection>, Error> {
        let begun = Instant::now();
        let connected = self.dial().await;
        let is_rejected = connected.as_ref().is_err_and(|failed| failed.is_rejection);
        self.is_rejected.store(is_rejected, Ordering::Relaxed);
        let connected = connected.map_err(|failed| failed.error);
        let is_unresponsive = connected.is_err() && begun.elapsed() >= UNRESPONSIVE_AFTER;
        *lock(&self.unresponsive_since) = is_unresponsive.then(Instant::now);
        *lock(&self.handshake_failure) = match &connected {
            Err(error) if error.is_handshake_failure() => Some(error.clone()),
            _ => None,
        };
        let stream = connected?;
        self.was_admitted.store(true, Ordering::Relaxed);
        let tracking = self.tracking.as_ref();
        let ended = tracking.map(|tracking| tracking.connection_ended.clone());
        let connection = Arc::new(Connection::new(self.address.clone(), stream, ended));
        *lock(&self.latest) = Arc::downgrade(&connection);
        Ok(current.insert(connection).clone())
    }
}

#[async_trait]
impl Endpoint for Remote {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        self.call(&request.into()).await
    }

    async fn ask_checked(
        &self,
        request: Request,
        schema: &Arc<ClientSchema>,
    ) -> Result<Reply, Error> {
        self.call_checked(&request.into(), Some(schema)).await
    }

    fn leader(&self) -> Option<NodeId> {
        *lock(&self.leader)
    }

    fn why_no_leader(&self) -> Option<String> {
        lock(&self.no_leader).clone()
    }

    fn rejects_new_client(&self) -> bool {
        self.is_rejected() && !self.inner.was_admitted.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use quorate_node::ReadLevel;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::join;
    use tokio::net::TcpListener;
    use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::protocol::stream::read_frame;
    use crate::protocol::wire::{self, MAGIC, WELCOME};

    /// The request is refused only if all addresses are invalid: otherwise another member may
    /// respond.
    #[tokio::test]
    async fn invalid_address_fails_at_once() {
        let ask = async |members: &[(u64, &str)]| {
            let (_, first) = Remote::members("counters", members.iter().copied())
                .next()
                .unwrap();
            let request = Request::Query {
                level: ReadLevel::Linearizable,
                query: Bytes::new(),
            };
            first.ask(request).await.unwrap_err()
        };
        let refused = ask(&[(1, "127.0.0.1"), (2, "http://a:1")]).await;
        assert!(matches!(refused, Error::Refused { .. }), "{refused:?}");
        assert!(
            refused.to_string().contains("write 127.0.0.1:PORT"),
            "{refused}"
        );
        let skipped = ask(&[(1, "127.0.0.1"), (2, "127.0.0.1:1")]).await;
        assert!(skipped.is_unreachable(), "{skipped:?}");
        assert!(
            skipped.to_string().contains("write 127.0.0.1:PORT"),
            "{skipped}"
        );
    }

    #[tokio::test]
    async fn unresponsive_member_delays_only_first_request() {
        // The OS accepts connections, but nothing completes the handshake.
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = member.local_addr().unwrap().to_string();
        let connect_timeout = Duration::from_secs(1);
        let remote = Remote::with_timeout(
            connect_timeout,
            "counters".to_owned(),
            address,
            ClientCredentials::default(),
        );
        assert!(remote.connection().await.is_err());
        let begun = Instant::now();
        while begun.elapsed() < UNRESPONSIVE_BACKOFF + Duration::from_millis(200) {
            let asked = Instant::now();
            assert!(remote.connection().await.is_err());
            assert!(
                asked.elapsed() < connect_timeout,
                "the request waited {:?}",
                asked.elapsed()
            );
            sleep(Duration::from_millis(10)).await;
        }
        let handshake = tokio::spawn(async move {
            let mut open_streams = Vec::new();
            loop {
                let (mut stream, _) = member.accept().await.unwrap();
                // Connections of callers that gave up may be closed.
                let _ = stream.write_u8(WELCOME).await;
                open_streams.push(stream);
            }
        });
        let reconnects = async {
            while remote.connection().await.is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(20), reconnects)
            .await
            .expect("the endpoint reconnects to the recovered member");
        handshake.abort();
    }

    const NO_LEADER_REASON: &str = "node 3 has not answered; start it";

    /// Accepts a client, and replies to its first request with `NoLeader` and a reason.
    async fn reply_no_leader(member: &TcpListener) -> (OwnedReadHalf, OwnedWriteHalf) {
        let (mut reader, mut writer) = member.accept().await.unwrap().0.into_split();
        writer.write_u8(WELCOME).await.unwrap();
        let mut hello = [0; MAGIC.len() + 1 + "counters".len()];
        reader.read_exact(&mut hello).await.unwrap();
        let (number, _) = wire::decode_call(read_frame(&mut reader, 1024).await.unwrap()).unwrap();
        let no_leader = Err(Error::NoLeader {
            waited: Duration::ZERO,
            removed: None,
        });
        writer
            .write_all(&wire::encode_reply(
                number,
                &(None, no_leader),
                NO_LEADER_REASON,
            ))
            .await
            .unwrap();
        (reader, writer)
    }

    #[tokio::test]
    async fn no_leader_reason_is_cleared_on_disconnect() {
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let remote = Remote::new("counters", member.local_addr().unwrap().to_string());
        let ask = || {
            remote.ask(Request::Query {
                level: ReadLevel::Linearizable,
                query: Bytes::new(),
            })
        };
        let (_, (mut reader, writer)) = join!(ask(), reply_no_leader(&member));
        assert_eq!(remote.why_no_leader().as_deref(), Some(NO_LEADER_REASON));
        // The member closes the connection instead of replying.
        let end = async {
            read_frame(&mut reader, 1024).await.unwrap();
            drop((reader, writer));
        };
        assert!(join!(ask(), end).0.unwrap_err().may_have_happened());
        assert_eq!(remote.why_no_leader(), None);
        // The member closes the connection, and closes the next connection before the handshake.
        let (_, stream) = join!(ask(), reply_no_leader(&member));
        assert_eq!(remote.why_no_leader().as_deref(), Some(NO_LEADER_REASON));
        drop(stream);
        while !remote
            .inner
            .connection
            .lock()
            .await
            .as_ref()
            .unwrap()
            .has_ended()
        {
            sleep(Duration::from_millis(1)).await;
        }
        let end = async { drop(member.accept().await.unwrap()) };
        assert!(join!(ask(), end).0.unwrap_err().is_unreachable());
        assert_eq!(remote.why_no_leader(), None);
    }
}
