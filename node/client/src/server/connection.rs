//! Serves an admitted connection: reads its requests within the listener's limits, runs a
//! [`Handler`] for each, and writes the replies.

#[cfg(test)]
mod tests;

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_consensus_api::{Error, NodeId};
use quorate_net::internal::{
    RequestBudget, RequestPermit, ResponseBudget, ResponsePermit, SMALL_BYTES_MAX, STALL_TIMEOUT,
};
use quorate_net::{ByteStream, Reader, Socket, Writer};
use tokio::io::{AsyncReadExt, BufReader, copy, sink};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::panics::log_panic;
use crate::protocol::cancellation::{self, CANCELLATION_BYTES_MAX, Cancellation};
use crate::protocol::joined_frames::JoinedFrames;
use crate::protocol::permission::Permission;
use crate::protocol::stream::{BUFFER_BYTES, write_flushed};
use crate::protocol::wire::{self, Call, CallResult, HEADER_BYTES, OVERHEAD_BYTES};
use crate::query::READ_PANICKED;
use crate::recent_size::RecentSize;
use crate::server::budget::{Outgoing, Reservation};
use crate::server::config::ClientListenerConfig;
use crate::server::pipelining::{GUARANTEED_REQUESTS, PipelineBudget, PipelinePermit};
use crate::server::running::{CancelSignal, Running};

/// The configuration and the memory budgets of a listener, shared by its groups and extensions.
pub(crate) struct Limits {
    /// The listener's node, for log messages.
    node: NodeId,
    pub(crate) config: ClientListenerConfig,
    requests: RequestBudget,
    pipelined: PipelineBudget,
    pub(crate) responses: ResponseBudget,
}

impl Limits {
    pub(crate) fn new(node: NodeId, config: ClientListenerConfig) -> Self {
        let requests = RequestBudget::new(config.bytes_max);
        Self {
            node,
            pipelined: PipelineBudget::new(requests.clone()),
            requests,
            responses: ResponseBudget::new(config.answers_bytes_max),
            config,
        }
    }
}

/// The connection and the request that a call belongs to.
pub(crate) struct Caller<'a> {
    /// The request number, which the reply repeats.
    pub(crate) number: u64,
    /// The permission that the handshake has granted.
    pub(crate) permission: Permission,
    /// The connection's queue of outgoing frames.
    pub(crate) replies: &'a mpsc::Sender<Outgoing>,
    pub(crate) cancel: CancelSignal,
}

/// The result of a call, before it is encoded.
pub(crate) struct Handled {
    pub(crate) result: CallResult,
    /// Whether the call changes nothing, so that a client may repeat the call if the reply is
    /// dropped.
    pub(crate) is_read_only: bool,
    /// The reply's share of the response budget, if it is reserved already.
    pub(crate) reserved: Option<ResponsePermit>,
    /// The explanation of a `NoLeader` error.
    pub(crate) no_leader_reason: Option<String>,
}

/// The target of a connection: a group or an extension.
pub(crate) trait Handler: Send + Sync + 'static {
    /// Returns the size in bytes above which a frame is refused.
    fn frame_bytes_max(&self) -> usize;

    /// Authorizes and executes a call.
    fn handle(&self, call: Call, caller: Caller<'_>) -> impl Future<Output = Handled> + Send;

    /// Completes when the connections of this handler must be closed.
    fn closed(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// A type-erased [`Handler`].
pub(crate) trait Service: Send + Sync {
    /// Serves a connection until it ends.
    fn serve(
        self: Arc<Self>,
        socket: Socket<ByteStream>,
        permission: Permission,
        limits: Arc<Limits>,
    ) -> BoxFuture<'static, ()>;
}

impl<H: Handler> Service for H {
    fn serve(
        self: Arc<Self>,
        socket: Socket<ByteStream>,
        permission: Permission,
        limits: Arc<Limits>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (reader, writer) = socket.into_split();
            let reader = BufReader::with_capacity(BUFFER_BYTES, reader);
            let (replies, queue) = mpsc::channel(GUARANTEED_REQUESTS);
            let connection = Arc::new(Connection {
                handler: self,
                limits,
                permission,
                replies,
                executing: AtomicUsize::new(0),
                reply_size: RecentSize::new(SMALL_BYTES_MAX),
            });
            let config = &connection.limits.config;
            tokio::select! {
                () = connection.read_requests(reader) => {}
                () = write(writer, queue, config, &connection.executing) => {}
                () = connection.handler.closed() => {}
            }
        })
    }
}

/// The state that the requests of a connection share.
struct Connection<H> {
    handler: Arc<H>,
    limits: Arc<Limits>,
    permission: Permission,
    replies: mpsc::Sender<Outgoing>,
    /// Number of requests that have no reply yet.
    executing: AtomicUsize,
    reply_size: RecentSize,
}

/// A request that was read within the limits of its listener.
struct Admitted {
    number: u64,
    call: Call,
    cancel: CancelSignal,
    permit: RequestPermit,
    pipelined: Option<PipelinePermit>,
}

impl<H: Handler> Connection<H> {
    /// Reads requests and spawns a task for each, up to `requests_max` at a time, until the
    /// connection ends.
    async fn read_requests(self: &Arc<Self>, mut reader: BufReader<Reader>) {
        let limits = &*self.limits;
        let frame_bytes_max = self.handler.frame_bytes_max();
        let mut in_flight = Running::default();
        while let Some((len, checksum)) = next_header(&mut reader, limits, &mut in_flight).await {
            if len > frame_bytes_max {
                let skipped = skip_oversized(&mut reader, len, frame_bytes_max);
                let Some(reply) = with_timeout(limits.config.io_timeout, skipped).await else {
                    break;
                };
                let _ = self.replies.send((reply, Reservation::Nothing)).await;
                continue;
            }
            // A cancellation and the end of the connection are noticed even at the limit of requests.
            let may_be_cancellation = len <= CANCELLATION_BYTES_MAX;
            let mut pipelined = None;
            if !may_be_cancellation {
                pipelined = self.wait_for_capacity(&mut in_flight, len).await;
            }
            let Some((contents, permit)) = read_contents(&mut reader, limits, len, checksum).await
            else {
                break;
            };
            match Cancellation::decode(&contents) {
                Some((number, Cancellation::Cancel)) => {
                    in_flight.cancel(number);
                    continue;
                }
                Some((number, Cancellation::Question)) => {
                    drop(permit);
                    let accepted = (cancellation::encode(number), Reservation::Nothing);
                    let _ = self.replies.send(accepted).await;
                    continue;
                }
                None if may_be_cancellation => {
                    pipelined = self.wait_for_capacity(&mut in_flight, len).await;
                }
                None => {}
            }
            let Ok((number, call)) = wire::decode_call(contents) else {
                break;
            };
            let cancel = if call.is_cancellable() {
                in_flight.signal_for(number)
            } else {
                CancelSignal::default()
            };
            self.executing.fetch_add(1, Relaxed);
            in_flight.spawn(self.clone().respond(Admitted {
                number,
                call,
                cancel,
                permit,
                pipelined,
            }));
        }
    }

    /// Waits until a further request of `len` bytes may run.
    async fn wait_for_capacity(
        &self,
        in_flight: &mut Running,
        len: usize,
    ) -> Option<PipelinePermit> {
        let limits = &self.limits;
        let bytes = len.saturating_add(self.reply_size.bytes());
        in_flight
            .wait_for_capacity(limits.config.requests_max, &limits.pipelined, bytes)
            .await
    }

    /// Executes a request and queues its reply. Returns the request's number.
    async fn respond(self: Arc<Self>, request: Admitted) -> u64 {
        let number = request.number;
        let is_read_only = request.call.permission() == Some(Permission::Read);
        let serving = async {
            let caller = Caller {
                number,
                permission: self.permission,
                replies: &self.replies,
                cancel: request.cancel,
            };
            let handled = self.handler.handle(request.call, caller).await;
            // Released now, because a client that does not read must not delay the requests of
            // others.
            drop(request.permit);
            self.encode(number, handled)
        };
        // Application code runs in here, such as the query decoder.
        let reply = AssertUnwindSafe(serving)
            .catch_unwind()
            .await
            .unwrap_or_else(|panic| {
                let node = self.limits.node;
                log_panic(&format!("a client's request to node {node}"), &*panic);
                after_panic(number, is_read_only)
            });
        self.executing.fetch_sub(1, Relaxed);
        // The client may have disconnected.
        let _ = self.replies.send(reply).await;
        drop(request.pipelined);
        number
    }

    /// Encodes the reply to the request `number`, and records its size.
    fn encode(&self, number: u64, handled: Handled) -> Outgoing {
        let reason = handled.no_leader_reason.unwrap_or_default();
        let frame = wire::encode_reply(number, &handled.result, &reason);
        let (leader, reply) = handled.result;
        // An error may stand for a large response that was dropped.
        if reply.is_ok() {
            self.reply_size.record(frame.len());
        }
        outgoing(
            number,
            handled.is_read_only,
            leader,
            frame,
            handled.reserved,
            &self.limits.responses,
        )
    }
}

/// Returns the reply to a request whose handler panicked. The node may have received a write before
/// the panic.
fn after_panic(number: u64, is_read_only: bool) -> Outgoing {
    let error = if is_read_only {
        Error::Refused {
            reason: READ_PANICKED.to_owned(),
        }
    } else {
        Error::outcome_unknown("the request panicked")
    };
    (
        wire::encode_reply(number, &(None, Err(error)), ""),
        Reservation::Nothing,
    )
}

/// Size in bytes up to which a reply needs no budget, because an error reply would be no smaller.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = 256;
pub(crate) const NOT_READ: &str =
    "the response budget is exhausted, because clients have not read earlier responses";

/// Reserves budget for the reply `frame`, which names `leader`. If the response budget is exhausted,
/// returns an error instead, and the client retries. `reserved` is budget that the reply holds
/// already.
pub(crate) fn outgoing(
    number: u64,
    is_read_only: bool,
    leader: Option<NodeId>,
    frame: Bytes,
    reserved: Option<ResponsePermit>,
    responses: &ResponseBudget,
) -> Outgoing {
    if frame.len() <= UNCOUNTED_BYTES_MAX {
        return (frame, Reservation::Nothing);
    }
    if let Some(permit) = reserved.or_else(|| responses.reserve(frame.len())) {
        return (frame, Reservation::Response(permit));
    }
    // A query changes nothing. A command was applied, and its session deduplicates the retry.
    let refusal = if is_read_only {
        Error::Busy {
            bytes_max: responses.bytes_max,
        }
    } else {
        Error::outcome_unknown(NOT_READ)
    };
    (
        wire::encode_reply(number, &(leader, Err(refusal)), ""),
        Reservation::Nothing,
    )
}

/// Reads the length and the checksum of the next request. Returns `None` if the connection is closed
/// or idle.
async fn next_header(
    reader: &mut BufReader<Reader>,
    limits: &Limits,
    in_flight: &mut Running,
) -> Option<(usize, u32)> {
    let mut header = [0; HEADER_BYTES];
    let mut reading = pin!(reader.read_exact(&mut header));
    loop {
        let read = timeout(limits.config.idle_timeout, &mut reading).await;
        in_flight.remove_ended();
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
    wire::header(&header).ok()
}

/// Discards a request of `len` bytes, and returns its refusal. If the connection were closed
/// instead, the client could not tell that the request had no effect.
async fn skip_oversized(
    reader: &mut BufReader<Reader>,
    len: usize,
    frame_bytes_max: usize,
) -> io::Result<Bytes> {
    let mut contents = reader.take(len as u64);
    let number = contents.read_u64_le().await?;
    copy(&mut contents, &mut sink()).await?;
    if contents.limit() > 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let refusal = Error::TooLarge {
        bytes: len.saturating_sub(OVERHEAD_BYTES),
        bytes_max: frame_bytes_max.saturating_sub(OVERHEAD_BYTES),
    };
    Ok(wire::encode_reply(number, &(None, Err(refusal)), ""))
}

/// Reads the contents of a request. Returns `None` if the connection is closed, or the frame is
/// invalid.
async fn read_contents(
    reader: &mut BufReader<Reader>,
    limits: &Limits,
    len: usize,
    checksum: u32,
) -> Option<(Bytes, RequestPermit)> {
    let mut contents = vec![0; len.min(SMALL_BYTES_MAX)];
    with_timeout(limits.config.io_timeout, reader.read_exact(&mut contents)).await?;
    // Reserve only after the first bytes: a client that announces a large frame and sends little
    // must not hold budget.
    let permit = limits.requests.reserve(len).await?;
    if contents.len() < len {
        let rest = read_rest(reader, &mut contents, len);
        with_timeout(limits.config.io_timeout, rest).await?;
    }
    wire::check(&contents, checksum).ok()?;
    Some((contents.into(), permit))
}

/// Reads the remainder of a request until `contents` has `len` bytes. A client that stalls loses
/// its connection, which frees its budget.
async fn read_rest(
    reader: &mut BufReader<Reader>,
    contents: &mut Vec<u8>,
    len: usize,
) -> io::Result<()> {
    contents.reserve_exact(len - contents.len());
    while contents.len() < len {
        let received = contents.len();
        contents.resize(len.min(received + SMALL_BYTES_MAX), 0);
        timeout(STALL_TIMEOUT, reader.read_exact(&mut contents[received..])).await??;
    }
    Ok(())
}

/// Writes queued frames until the queue closes or a write fails or times out. `executing` is the
/// number of requests that have no reply yet.
async fn write(
    mut writer: Writer,
    queue: mpsc::Receiver<Outgoing>,
    config: &ClientListenerConfig,
    executing: &AtomicUsize,
) {
    let mut frames = JoinedFrames::new(queue);
    let mut reservations = Vec::new();
    let may_follow = || executing.load(Relaxed) > 0;
    let mut is_for_backup = false;
    while let Some(bytes) = frames.next(&mut reservations, may_follow).await {
        // A backup may go to a slow disk or network, and holds little memory meanwhile, so it gets
        // the longer timeout.
        is_for_backup |= reservations
            .iter()
            .any(|it| matches!(it, Reservation::Chunk(_)));
        let max = if is_for_backup {
            config.idle_timeout
        } else {
            config.io_timeout
        };
        if with_timeout(max, write_flushed(&mut writer, &bytes))
            .await
            .is_none()
        {
            break;
        }
        reservations.clear();
    }
}

async fn with_timeout<T>(max: Duration, work: impl Future<Output = io::Result<T>>) -> Option<T> {
    timeout(max, work).await.ok()?.ok()
}
