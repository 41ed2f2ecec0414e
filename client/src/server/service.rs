//! [`GroupService`]: serves the requests on the connections that a listener has admitted to a group.

#[cfg(test)]
mod tests;

use std::future::Future;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::health::Findings;
use consensus_api::{Error, GroupId, Membership, PeerConnection, Queryable, SessionOp};
use credentials::{ByteStream, Reader, Socket, Writer};
use futures::FutureExt;
use futures::future::BoxFuture;
use node::{HealthCheckGuard, Host, Node, SessionAnswer, Status};
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::panics::log_panic;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::message::{Reply, Request};
use crate::protocol::permission::Permission;
use crate::protocol::stream::write_flushed;
use crate::protocol::wire::{self, Call, CallResult, HEADER_BYTES, OVERHEAD_BYTES};
use crate::query::{READ_PANICKED, run_query};
use crate::server::access::ClientAccess;
use crate::server::admin::{execute_admin_call, send_backup};
use crate::server::budget::{
    Outgoing, RequestBudget, RequestPermit, Reservation, ResponseBudget, ResponsePermit, SMALL_BYTES_MAX,
};
use crate::server::config::ClientListenerConfig;

/// The configuration and the memory budgets of a listener, shared by its groups.
pub(crate) struct Limits {
    pub(crate) config: ClientListenerConfig,
    requests: RequestBudget,
    pub(crate) responses: ResponseBudget,
}

impl Limits {
    pub(crate) fn new(config: ClientListenerConfig) -> Self {
        let requests = RequestBudget::new(config.bytes_max);
        Self { requests, responses: ResponseBudget::new(config.answers_bytes_max), config }
    }
}

/// A type-erased [`Host`].
pub(crate) trait AnyHost: Send + Sync {
    /// Returns the groups that have a log on the host, served or not.
    fn groups(&self) -> Vec<GroupId>;

    fn connections(&self) -> Vec<PeerConnection>;
}

impl<D, E> AnyHost for Host<D, E> {
    fn groups(&self) -> Vec<GroupId> {
        Self::groups(self)
    }

    fn connections(&self) -> Vec<PeerConnection> {
        self.status().connections
    }
}

/// A type-erased [`GroupService`].
pub(crate) trait Service: Send + Sync {
    /// Serves a connection until it ends.
    fn serve(self: Arc<Self>, socket: Socket<ByteStream>, permission: Permission) -> BoxFuture<'static, ()>;

    /// Closes all connections of this service.
    fn close(&self);

    fn status(&self) -> Status;
}

/// Serves the client connections of a group from its local node.
pub(crate) struct GroupService<S: Queryable, D> {
    node: Node<S, D>,
    /// `None` if the listener was opened on a node.
    host: Option<Arc<dyn AnyHost>>,
    limits: Arc<Limits>,
    access: Arc<ClientAccess>,
    frame_bytes_max: usize,
    is_closed: watch::Sender<bool>,
    _health_check: HealthCheckGuard,
}

impl<S: Queryable, D> GroupService<S, D> {
    /// Creates the service. `report` adds the listener's address and certificates to the node's health checks.
    pub(crate) fn new(
        node: Node<S, D>,
        host: Option<Arc<dyn AnyHost>>,
        limits: Arc<Limits>,
        access: Arc<ClientAccess>,
        report: impl Fn(&mut Findings) + Send + Sync + 'static,
    ) -> Self {
        let frame_bytes_max = node.command_bytes_max().max(Membership::ADDRESS_BYTES_MAX) + OVERHEAD_BYTES;
        let is_closed = watch::Sender::new(false);
        Self {
            _health_check: node.add_health_check(report),
            node,
            host,
            limits,
            access,
            frame_bytes_max,
            is_closed,
        }
    }

    /// Returns the node's status with its peer connections. For a group the host owns the connections, and operators need them before a removal.
    fn status_with_connections(&self) -> Status {
        let mut status = self.node.status();
        if let Some(host) = self.host.as_ref().filter(|_| status.connections.is_empty()) {
            status.connections = host.connections();
            status.connections.retain(|connection| status.membership.contains(connection.peer));
        }
        status
    }
}

impl<S: Queryable, D: 'static> Service for GroupService<S, D> {
    fn serve(self: Arc<Self>, socket: Socket<ByteStream>, permission: Permission) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (reader, writer) = socket.into_split();
            let (config, mut is_closed) = (&self.limits.config, self.is_closed.subscribe());
            let (replies, queue) = mpsc::channel(config.requests_max.clamp(1, Semaphore::MAX_PERMITS));
            tokio::select! {
                () = read_requests(reader, self.clone(), permission, replies) => {}
                () = write(writer, queue, config) => {}
                _ = is_closed.wait_for(|is_closed| *is_closed) => {}
            }
        })
    }

    fn close(&self) {
        self.is_closed.send_replace(true);
    }

    fn status(&self) -> Status {
        self.node.status()
    }
}

/// Reads requests and spawns a task for each, up to `requests_max` at a time, until the connection ends.
async fn read_requests<S: Queryable, D: 'static>(
    mut reader: Reader,
    server: Arc<GroupService<S, D>>,
    permission: Permission,
    replies: mpsc::Sender<Outgoing>,
) {
    let mut in_flight = JoinSet::new();
    loop {
        while in_flight.len() >= server.limits.config.requests_max.max(1) {
            in_flight.join_next().await;
        }
        let Some((contents, permit)) = next_frame(&mut reader, &server, &mut in_flight).await else { break };
        let Ok((number, call)) = wire::decode_call(contents) else { break };
        let (server, replies) = (server.clone(), replies.clone());
        in_flight.spawn(async move {
            let is_read_only = required_permission(&call) == Permission::Read;
            let serving = async {
                let (result, reserved) = handle_call(&server, number, call, permission, &replies).await;
                // Released now, because a client that does not read must not delay the requests of others.
                drop(permit);
                let no_leader = matches!(result.1, Err(Error::NoLeader { removed: None, .. }));
                let reason = if no_leader { server.node.status().why_no_leader() } else { None };
                outgoing(
                    number,
                    is_read_only,
                    result,
                    reserved,
                    &reason.unwrap_or_default(),
                    &server.limits.responses,
                )
            };
            // Application code runs in here, such as the query decoder.
            let reply = AssertUnwindSafe(serving).catch_unwind().await.unwrap_or_else(|panic| {
                log_panic(&format!("a client's request to node {}", server.node.id()), &*panic);
                after_panic(number, is_read_only)
            });
            // The client may have disconnected.
            let _ = replies.send(reply).await;
        });
    }
}

/// Returns the reply to a request whose handler panicked. The node may have received a write before the panic.
fn after_panic(number: u64, is_read_only: bool) -> Outgoing {
    let error = if is_read_only {
        Error::Refused { reason: READ_PANICKED.to_owned() }
    } else {
        Error::OutcomeUnknown { reason: "the request panicked" }
    };
    (wire::encode_reply(number, &(None, Err(error)), ""), Reservation::Nothing)
}

/// Returns the permission that `call` requires.
const fn required_permission(call: &Call) -> Permission {
    match call {
        Call::Request(Request::Query { .. }) => Permission::Read,
        Call::Request(Request::Session { .. }) => Permission::Write,
        Call::Admin(call) => call.permission(),
    }
}

/// Authorizes and executes a call. Returns the reply, and its share of the response budget if already reserved.
async fn handle_call<S: Queryable, D>(
    server: &GroupService<S, D>,
    number: u64,
    call: Call,
    permission: Permission,
    replies: &mpsc::Sender<Outgoing>,
) -> (CallResult, Option<ResponsePermit>) {
    let (required_permission, mut reserved) = (required_permission(&call), None);
    let reply = match call {
        _ if required_permission > permission => {
            Err(Error::Refused { reason: server.access.denial(permission, required_permission) })
        }
        Call::Request(Request::Query { level, query }) => {
            let responses = server.limits.responses.clone();
            let result =
                run_query(&server.node, level, query, move |response| reserve(response, &responses)).await;
            result.map(|(response, permit)| {
                reserved = permit;
                Reply::Query(response)
            })
        }
        Call::Request(Request::Session { op: SessionOp::Open { idle_max_ms }, .. }) => server
            .node
            .open_session(idle_max_ms)
            .await
            .map(|(index, response)| Reply::Session(index, response)),
        Call::Request(Request::Session { op, command }) => {
            let responses = server.limits.responses.clone();
            let keep = move |response| reserve_in_session(response, &responses);
            server.node.propose_in_session_with(op, command, keep).await.and_then(|(index, result)| {
                let (response, permit) = result?;
                reserved = permit;
                Ok(Reply::Session(index, response))
            })
        }
        Call::Admin(AdminCall::Backup { is_local }) => {
            send_backup(&server.node, is_local, number, replies).await.map(|()| Reply::Query(Bytes::new()))
        }
        Call::Admin(call) => execute_admin_call(call, &server.node, || server.status_with_connections())
            .await
            .map(Reply::Query),
    };
    ((server.node.known_leader(), reply), reserved)
}

/// Reserves budget for a query result, or drops the result. Must run inside the query: the node runs all waiting queries back to back, so
/// if the request tasks reserved budget, all results would be in memory before the first reservation.
fn reserve(response: Bytes, responses: &ResponseBudget) -> Result<(Bytes, Option<ResponsePermit>), Error> {
    if response.len() > wire::RESPONSE_BYTES_MAX {
        return Err(Error::TooLarge { bytes: response.len(), bytes_max: wire::RESPONSE_BYTES_MAX });
    }
    if response.len() <= UNCOUNTED_BYTES_MAX {
        return Ok((response, None));
    }
    let permit = responses.reserve(response.len()).ok_or(Error::Busy { bytes_max: responses.bytes_max })?;
    Ok((response, Some(permit)))
}

/// Reserves budget for a command's response as the command is applied, because the node applies all commands of an entry back to back.
/// A dropped response stays cached in the session.
fn reserve_in_session(
    response: SessionAnswer,
    responses: &ResponseBudget,
) -> Result<(SessionAnswer, Option<ResponsePermit>), Error> {
    let SessionAnswer::Answered(response) = response else { return Ok((response, None)) };
    match reserve(response, responses) {
        Ok((response, permit)) => Ok((SessionAnswer::Answered(response), permit)),
        Err(Error::TooLarge { .. }) => Ok((SessionAnswer::CarriedOut, None)),
        Err(_) => Err(Error::OutcomeUnknown { reason: NOT_READ }),
    }
}

/// Size in bytes up to which a reply needs no budget, because an error reply would be no smaller.
const UNCOUNTED_BYTES_MAX: usize = 256;
const NOT_READ: &str = "the response budget is exhausted, because clients have not read earlier responses";

/// Encodes a reply. If the response budget is exhausted, encodes an error instead, and the client retries.
pub(crate) fn outgoing(
    number: u64,
    is_read_only: bool,
    (leader, reply): CallResult,
    reserved: Option<ResponsePermit>,
    reason: &str,
    responses: &ResponseBudget,
) -> Outgoing {
    let frame = wire::encode_reply(number, &(leader, reply), reason);
    if frame.len() <= UNCOUNTED_BYTES_MAX {
        return (frame, Reservation::Nothing);
    }
    if let Some(permit) = reserved.or_else(|| responses.reserve(frame.len())) {
        return (frame, Reservation::Response(permit));
    }
    // A query changes nothing. A command was applied, and its session deduplicates the retry.
    let refusal = if is_read_only {
        Error::Busy { bytes_max: responses.bytes_max }
    } else {
        Error::OutcomeUnknown { reason: NOT_READ }
    };
    (wire::encode_reply(number, &(leader, Err(refusal)), ""), Reservation::Nothing)
}

/// Reads the next request frame. Returns `None` if the connection is closed or idle, or the frame is invalid.
async fn next_frame<S: Queryable, D>(
    reader: &mut Reader,
    server: &GroupService<S, D>,
    in_flight: &mut JoinSet<()>,
) -> Option<(Bytes, RequestPermit)> {
    let mut header = [0; HEADER_BYTES];
    let mut reading = pin!(reader.read_exact(&mut header));
    loop {
        let read = timeout(server.limits.config.idle_max, &mut reading).await;
        while in_flight.try_join_next().is_some() {}
        match read {
            Ok(read) => {
                read.ok()?;
                break;
            }
            // A client that waits for a reply is not idle.
            Err(_) if !in_flight.is_empty() => {}
            Err(_) => return None,
        }
    }
    let (len, checksum) = wire::header(&header).ok()?;
    if len > server.frame_bytes_max {
        return None;
    }
    let mut contents = vec![0; len.min(SMALL_BYTES_MAX)];
    with_timeout(server.limits.config.frame_max, reader.read_exact(&mut contents)).await?;
    // Reserve only after the first bytes: a client that announces a large frame and sends little must not hold budget.
    let permit = server.limits.requests.reserve(len).await?;
    with_timeout(server.limits.config.frame_max, read_rest(reader, &mut contents, len)).await?;
    wire::check(&contents, checksum).ok()?;
    Some((contents.into(), permit))
}

/// Timeout of each 64 KiB of a large request. A client that stalls loses its connection, which frees its budget.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads the remainder of a request until `contents` has `len` bytes.
async fn read_rest(reader: &mut Reader, contents: &mut Vec<u8>, len: usize) -> io::Result<()> {
    contents.reserve_exact(len - contents.len());
    while contents.len() < len {
        let received = contents.len();
        contents.resize(len.min(received + SMALL_BYTES_MAX), 0);
        timeout(STALL_TIMEOUT, reader.read_exact(&mut contents[received..])).await??;
    }
    Ok(())
}

/// Writes queued frames until the queue closes or a write fails or times out.
async fn write(mut writer: Writer, mut queue: mpsc::Receiver<Outgoing>, config: &ClientListenerConfig) {
    let mut is_for_backup = false;
    while let Some((frame, reservation)) = queue.recv().await {
        // A backup may go to a slow disk or network, and holds little memory meanwhile, so it gets the longer timeout.
        is_for_backup |= matches!(reservation, Reservation::Chunk(_));
        let max = if is_for_backup { config.idle_max } else { config.frame_max };
        if with_timeout(max, write_flushed(&mut writer, &frame)).await.is_none() {
            break;
        }
    }
}

async fn with_timeout<T>(max: Duration, work: impl Future<Output = io::Result<T>>) -> Option<T> {
    timeout(max, work).await.ok()?.ok()
}
