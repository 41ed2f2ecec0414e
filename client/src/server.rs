//! [`ClientListener`]: accepts the requests of clients over TCP, beside a member.

#[cfg(test)]
mod tests;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Error, Membership, Queryable};
use credentials::{Reader, Writer};
use futures::FutureExt;
use node::{Node, SessionAnswer};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::accept::accept;
use crate::access::{ClientAccess, Permission};
use crate::admin::backup::send_backup;
use crate::admin::call::AdminCall;
use crate::budget::{AnswerBudget, AnswerShare, RequestBudget, RequestShare, SMALL_BYTES_MAX};
use crate::config::ClientListenerConfig;
use crate::connection::write_flushed;
use crate::endpoint::{READ_PANICKED, Reply, Request, run_query};
use crate::greeting::admit;
use crate::keepalive::enable_keepalive;
use crate::options::ClientPortOptions;
use crate::panics::log_panic;
use crate::wire::{self, Answered, Call, HEADER_BYTES, OVERHEAD_BYTES};

/// A member's client listener: accepts requests until it is dropped.
///
/// Whom it admits, and whether it encrypts, is decided by [`ClientAccess`]. Invalid bytes close their connection.
#[derive(Debug)]
pub struct ClientListener {
    address: SocketAddr,
    accepting: JoinHandle<()>,
}

/// The former name of [`ClientListener`].
#[deprecated(note = "it is called `ClientListener`")]
pub type ClientPort = ClientListener;

impl ClientListener {
    /// Opens the listener on a node. Port 0 lets the system choose one.
    ///
    /// # Errors
    /// As for [`ClientListenerConfig::open`], which has all options and their ranges.
    pub async fn open<S: Queryable, D: 'static>(
        address: impl ToSocketAddrs,
        node: Node<S, D>,
        options: ClientPortOptions,
    ) -> io::Result<Self> {
        ClientListenerConfig::from(options).open(address, node).await
    }

    pub(crate) async fn open_as<S: Queryable, D: 'static>(
        options: ClientListenerConfig,
        address: impl ToSocketAddrs,
        node: Node<S, D>,
        access: ClientAccess,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        if access.is_open_to(Permission::Write) && !address.ip().to_canonical().is_loopback() {
            tracing::warn!(
                node = node.id().0,
                "clients need neither secret nor certificate at {address}: any host that reaches it can write; set one with `ClientAccess`"
            );
        }
        let shared = Arc::new(Shared {
            requests: RequestBudget::new(options.bytes_max),
            answers: AnswerBudget::new(options.answers_bytes_max),
            frame_bytes_max: node.command_bytes_max().max(Membership::ADDRESS_BYTES_MAX) + OVERHEAD_BYTES,
            cluster: node.cluster().to_string(),
            access,
            clients: Arc::default(),
            node,
            options,
        });
        let greetings_max = shared.options.connections_max;
        let node = shared.node.clone();
        let serve = move |stream, is_admitted| serve(stream, shared.clone(), is_admitted);
        let accepting = node.supervise("its client listener", accept(listener, greetings_max, serve));
        Ok(Self { address, accepting: tokio::spawn(accepting) })
    }

    /// The address that it listens on.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for ClientListener {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

struct Shared<S: Queryable, D> {
    node: Node<S, D>,
    cluster: String,
    access: ClientAccess,
    /// How many were admitted.
    clients: Arc<AtomicUsize>,
    options: ClientListenerConfig,
    frame_bytes_max: usize,
    requests: RequestBudget,
    answers: AnswerBudget,
}

/// Counts a client as admitted, until this is dropped.
struct ClientPermit(Arc<AtomicUsize>);

impl ClientPermit {
    fn take(clients: &Arc<AtomicUsize>, clients_max: usize) -> Option<Self> {
        let one_more = |clients: usize| (clients < clients_max).then_some(clients + 1);
        clients.fetch_update(Relaxed, Relaxed, one_more).ok().map(|_| Self(clients.clone()))
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

async fn serve<S: Queryable, D: 'static>(
    stream: TcpStream,
    shared: Arc<Shared<S, D>>,
    is_admitted: Arc<AtomicBool>,
) {
    let _ = stream.set_nodelay(true);
    enable_keepalive(&stream);
    let frame_max = shared.options.frame_max;
    let take_permit = || {
        let permit = ClientPermit::take(&shared.clients, shared.options.connections_max);
        is_admitted.store(permit.is_some(), Relaxed);
        permit
    };
    let greeting = async {
        let mut socket = shared.access.secure(stream).await?;
        let admitted = admit(&mut socket, &shared.cluster, &shared.access, take_permit).await?;
        io::Result::Ok(admitted.map(|admitted| (admitted, socket)))
    };
    let Ok(Ok(Some(((permission, _permit), socket)))) = timeout(frame_max, greeting).await else { return };
    let (reader, writer) = socket.into_split();
    let options = shared.options.clone();
    let (replies, queue) = mpsc::channel(shared.options.requests_max.clamp(1, Semaphore::MAX_PERMITS));
    tokio::select! {
        () = take_requests(reader, shared, permission, replies) => {}
        () = write(writer, queue, &options) => {}
    }
}

/// A frame to send, and what is held until it is sent.
pub(crate) type Outgoing = (Bytes, Held);

#[allow(dead_code, reason = "dropping it releases it")]
pub(crate) enum Held {
    Nothing,
    /// Its share of the answer budget.
    Answer(AnswerShare),
    /// Counts a piece among those of its backup that are not sent yet.
    Piece(OwnedSemaphorePermit),
}

async fn take_requests<S: Queryable, D: 'static>(
    mut reader: Reader,
    shared: Arc<Shared<S, D>>,
    permission: Permission,
    replies: mpsc::Sender<Outgoing>,
) {
    let mut under_way = JoinSet::new();
    loop {
        while under_way.len() >= shared.options.requests_max.max(1) {
            under_way.join_next().await;
        }
        let Some((contents, share)) = next_frame(&mut reader, &shared, &mut under_way).await else { break };
        let Ok((number, call)) = wire::decode_call(contents) else { break };
        let (shared, replies) = (shared.clone(), replies.clone());
        under_way.spawn(async move {
            let only_reads = needed(&call) == Permission::Read;
            let serving = async {
                let (answered, counted) = answered(&shared, (number, call), permission, &replies).await;
                // Released now, because a client that does not read must not delay the requests of others.
                drop(share);
                let unled = matches!(answered.1, Err(Error::NoLeader { removed: None, .. }));
                let reason = if unled { shared.node.status().why_no_leader() } else { None };
                outgoing(
                    number,
                    only_reads,
                    (answered, counted),
                    &reason.unwrap_or_default(),
                    &shared.answers,
                )
            };
            // The service's own code runs in here, such as the decoder of its queries.
            let reply = AssertUnwindSafe(serving).catch_unwind().await.unwrap_or_else(|panic| {
                log_panic(&format!("a client's request to node {}", shared.node.id()), &*panic);
                after_panic(number, only_reads)
            });
            // The client may have disconnected.
            let _ = replies.send(reply).await;
        });
    }
}

/// The answer to a request that has panicked. The node may have got a change before that.
fn after_panic(number: u64, only_reads: bool) -> Outgoing {
    let error = if only_reads {
        Error::Refused { reason: READ_PANICKED.to_owned() }
    } else {
        Error::OutcomeUnknown { reason: "the request panicked" }
    };
    (wire::encode_reply(number, &(None, Err(error)), ""), Held::Nothing)
}

/// What a client must be allowed to do for this call.
const fn needed(call: &Call) -> Permission {
    match call {
        Call::Request(Request::Query { .. }) => Permission::Read,
        Call::Request(Request::Session { .. }) => Permission::Write,
        Call::Admin(call) => call.permission(),
    }
}

/// The answer, and its share of the budget if it has one already.
async fn answered<S: Queryable, D>(
    shared: &Shared<S, D>,
    (number, call): (u64, Call),
    permission: Permission,
    replies: &mpsc::Sender<Outgoing>,
) -> (Answered, Option<AnswerShare>) {
    let (needed, mut counted) = (needed(&call), None);
    let reply = match call {
        _ if needed > permission => Err(Error::Refused {
            reason: format!(
                "this client may {permission}, not {needed}; the member's `ClientAccess` has to allow it that"
            ),
        }),
        Call::Request(Request::Query { level, query }) => {
            let answers = shared.answers.clone();
            let kept = run_query(&shared.node, level, query, move |answer| count(answer, &answers)).await;
            kept.map(|(answer, share)| {
                counted = share;
                Reply::Query(answer)
            })
        }
        Call::Request(Request::Session { op, command }) => {
            let answers = shared.answers.clone();
            let keep = move |answer| count_in_session(answer, &answers);
            shared.node.propose_in_session_with(op, command, keep).await.and_then(|(index, kept)| {
                let (answer, share) = kept?;
                counted = share;
                Ok(Reply::Session(index, answer))
            })
        }
        Call::Admin(AdminCall::Backup { is_local }) => {
            send_backup(&shared.node, is_local, number, replies).await.map(|()| Reply::Query(Bytes::new()))
        }
        Call::Admin(call) => call.carry_out(&shared.node).await.map(Reply::Query),
    };
    ((shared.node.known_leader(), reply), counted)
}

/// Gives the answer to a query its share, or drops it. The node answers all queries that wait in a row: if their tasks counted them, all
/// answers would be in memory before the first is counted.
fn count(answer: Bytes, answers: &AnswerBudget) -> Result<(Bytes, Option<AnswerShare>), Error> {
    if answer.len() > wire::ANSWER_BYTES_MAX {
        return Err(Error::TooLarge { bytes: answer.len(), bytes_max: wire::ANSWER_BYTES_MAX });
    }
    if answer.len() <= UNCOUNTED_BYTES_MAX {
        return Ok((answer, None));
    }
    let share = answers.share(answer.len()).ok_or(Error::Busy { bytes_max: answers.bytes_max })?;
    Ok((answer, Some(share)))
}

/// The same for a command: the node applies all commands of an entry in a row. The session remembers an answer that is dropped.
fn count_in_session(
    answer: SessionAnswer,
    answers: &AnswerBudget,
) -> Result<(SessionAnswer, Option<AnswerShare>), Error> {
    let SessionAnswer::Answered(answer) = answer else { return Ok((answer, None)) };
    match count(answer, answers) {
        Ok((answer, share)) => Ok((SessionAnswer::Answered(answer), share)),
        Err(Error::TooLarge { .. }) => Ok((SessionAnswer::CarriedOut, None)),
        Err(_) => Err(Error::OutcomeUnknown { reason: NOT_READ }),
    }
}

/// Replies up to this size are not counted, because a refusal would be no smaller.
const UNCOUNTED_BYTES_MAX: usize = 256;
const NOT_READ: &str = "there was no room for its answer, because clients have not read earlier ones";

/// The answer as a frame, if there is room for it. Otherwise it is dropped, and the client gets an error and retries.
fn outgoing(
    number: u64,
    only_reads: bool,
    ((leader, reply), counted): (Answered, Option<AnswerShare>),
    reason: &str,
    answers: &AnswerBudget,
) -> Outgoing {
    let frame = wire::encode_reply(number, &(leader, reply), reason);
    if frame.len() <= UNCOUNTED_BYTES_MAX {
        return (frame, Held::Nothing);
    }
    if let Some(share) = counted.or_else(|| answers.share(frame.len())) {
        return (frame, Held::Answer(share));
    }
    // A query changes nothing. A command was applied, and its session remembers that.
    let refusal = if only_reads {
        Error::Busy { bytes_max: answers.bytes_max }
    } else {
        Error::OutcomeUnknown { reason: NOT_READ }
    };
    (wire::encode_reply(number, &(leader, Err(refusal)), ""), Held::Nothing)
}

/// The next request's frame. `None` at the end of the connection: closed, idle, or invalid.
async fn next_frame<S: Queryable, D>(
    reader: &mut Reader,
    shared: &Shared<S, D>,
    under_way: &mut JoinSet<()>,
) -> Option<(Bytes, RequestShare)> {
    let mut header = [0; HEADER_BYTES];
    let mut reading = pin!(reader.read_exact(&mut header));
    loop {
        let read = timeout(shared.options.idle_max, &mut reading).await;
        while under_way.try_join_next().is_some() {}
        match read {
            Ok(read) => {
                read.ok()?;
                break;
            }
            // A client that waits for an answer is not idle.
            Err(_) if !under_way.is_empty() => {}
            Err(_) => return None,
        }
    }
    let (len, checksum) = wire::header(&header).ok()?;
    if len > shared.frame_bytes_max {
        return None;
    }
    let mut contents = vec![0; len.min(SMALL_BYTES_MAX)];
    within(shared.options.frame_max, reader.read_exact(&mut contents)).await?;
    // Only now: a client that announces much and sends little must not take the budget from others.
    let share = shared.requests.share(len).await?;
    within(shared.options.frame_max, read_rest(reader, &mut contents, len)).await?;
    wire::check(&contents, checksum).ok()?;
    Some((contents.into(), share))
}

/// A client that pauses this long within a large request loses its connection, which frees its share.
const STALL_MAX: Duration = Duration::from_secs(2);

async fn read_rest(reader: &mut Reader, contents: &mut Vec<u8>, len: usize) -> io::Result<()> {
    contents.reserve_exact(len - contents.len());
    while contents.len() < len {
        let there = contents.len();
        contents.resize(len.min(there + SMALL_BYTES_MAX), 0);
        timeout(STALL_MAX, reader.read_exact(&mut contents[there..])).await??;
    }
    Ok(())
}

async fn write(mut writer: Writer, mut queue: mpsc::Receiver<Outgoing>, options: &ClientListenerConfig) {
    let mut is_for_backup = false;
    while let Some((frame, held)) = queue.recv().await {
        // A backup goes to a disk or a network that may be slow, and its client takes little memory meanwhile.
        is_for_backup |= matches!(held, Held::Piece(_));
        let max = if is_for_backup { options.idle_max } else { options.frame_max };
        if within(max, write_flushed(&mut writer, &frame)).await.is_none() {
            break;
        }
    }
}

async fn within<T>(max: Duration, work: impl Future<Output = io::Result<T>>) -> Option<T> {
    timeout(max, work).await.ok()?.ok()
}
