//! Serves an admitted connection: reads its requests within the listener's limits, runs a
//! [`Handler`] for each, and writes the replies.

#[cfg(test)]
mod tests;

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_consensus_api::{Error, NodeId};
use quorate_net::internal::{
    RequestBudget, RequestPermit, ResponseBudget, ResponsePermit, SMALL_BYTES_MAX, STALL_TIMEOUT,
};
use quorate_net::{ByteStream, Reader, Socket, Writer};
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use crate::panics::log_panic;
use crate::protocol::cancellation::{self, CANCELLATION_BYTES_MAX, Cancellation};
use crate::protocol::permission::Permission;
use crate::protocol::stream::write_flushed;
use crate::protocol::wire::{self, Call, CallResult, HEADER_BYTES, OVERHEAD_BYTES};
use crate::query::READ_PANICKED;
use crate::server::budget::{Outgoing, Reservation};
use crate::server::config::ClientListenerConfig;
use crate::server::running::{CancelSignal, Running};

/// The configuration and the memory budgets of a listener, shared by its groups and extensions.
pub(crate) struct Limits {
    /// The listener's node, for log messages.
    node: NodeId,
    pub(crate) config: ClientListenerConfig,
    requests: RequestBudget,
    pub(crate) responses: ResponseBudget,
}

impl Limits {
    pub(crate) fn new(node: NodeId, config: ClientListenerConfig) -> Self {
        let requests = RequestBudget::new(config.bytes_max);
        Self {
            node,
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
            let (replies, queue) =
                mpsc::channel(limits.config.requests_max.clamp(1, Semaphore::MAX_PERMITS));
            tokio::select! {
                () = read_requests(reader, &self, &limits, permission, replies) => {}
                () = write(writer, queue, &limits.config) => {}
                () = self.closed() => {}
            }
        })
    }
}

/// Reads requests and spawns a task for each, up to `requests_max` at a time, until the connection
/// ends.
async fn read_requests(
    mut reader: Reader,
    handler: &Arc<impl Handler>,
    limits: &Arc<Limits>,
    permission: Permission,
    replies: mpsc::Sender<Outgoing>,
) {
    let mut in_flight = Running::default();
    loop {
        let Some((len, checksum)) = next_header(&mut reader, limits, &mut in_flight).await else {
            break;
        };
        if len > handler.frame_bytes_max() {
            let skipped = skip_oversized(&mut reader, len, handler.frame_bytes_max());
            let Some(reply) = with_timeout(limits.config.io_timeout, skipped).await else {
                break;
            };
            let _ = replies.send((reply, Reservation::Nothing)).await;
            continue;
        }
        let frame = read_contents(&mut reader, limits, (len, checksum), &mut in_flight).await;
        let Some((contents, permit)) = frame else {
            break;
        };
        match Cancellation::decode(&contents) {
            Some((number, Cancellation::Cancel)) => {
                in_flight.cancel(number);
                continue;
            }
            Some((number, Cancellation::Question)) => {
                drop(permit);
                let _ = replies
                    .send((cancellation::encode(number), Reservation::Nothing))
                    .await;
                continue;
            }
            None => {
                in_flight
                    .wait_for_capacity(limits.config.requests_max)
                    .await;
            }
        }
        let Ok((number, call)) = wire::decode_call(contents) else {
            break;
        };
        let cancel = if call.is_cancellable() {
            in_flight.signal_for(number)
        } else {
            CancelSignal::default()
        };
        let handler = handler.clone();
        let limits = limits.clone();
        let replies = replies.clone();
        in_flight.spawn(async move {
            let is_read_only = call.permission() == Some(Permission::Read);
            let serving = async {
                let caller = Caller {
                    number,
                    permission,
                    replies: &replies,
                    cancel,
                };
                let Handled {
                    result,
                    is_read_only,
                    reserved,
                    no_leader_reason,
                } = handler.handle(call, caller).await;
                // Released now, because a client that does not read must not delay the requests of
                // others.
                drop(permit);
                let reason = no_leader_reason.unwrap_or_default();
                outgoing(
                    number,
                    is_read_only,
                    result,
                    reserved,
                    &reason,
                    &limits.responses,
                )
            };
            // Application code runs in here, such as the query decoder.
            let reply = AssertUnwindSafe(serving)
                .catch_unwind()
                .await
                .unwrap_or_else(|panic| {
                    log_panic(
                        &format!("a client's request to node {}", limits.node),
                        &*panic,
                    );
                    after_panic(number, is_read_only)
                });
            // The client may have disconnected.
            let _ = replies.send(reply).await;
            number
        });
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

/// Encodes a reply. If the response budget is exhausted, encodes an error instead, and the client
/// retries. `reserved` is budget that the reply holds already. `reason` explains a `NoLeader`.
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
    reader: &mut Reader,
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
    reader: &mut Reader,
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
    reader: &mut Reader,
    limits: &Limits,
    (len, checksum): (usize, u32),
    in_flight: &mut Running,
) -> Option<(Bytes, RequestPermit)> {
    // A cancellation and the end of the connection are noticed even at the limit of requests.
    if len > CANCELLATION_BYTES_MAX {
        in_flight
            .wait_for_capacity(limits.config.requests_max)
            .await;
    }
    let mut contents = vec![0; len.min(SMALL_BYTES_MAX)];
    with_timeout(limits.config.io_timeout, reader.read_exact(&mut contents)).await?;
    // Reserve only after the first bytes: a client that announces a large frame and sends little
    // must not hold budget.
    let permit = limits.requests.reserve(len).await?;
    with_timeout(
        limits.config.io_timeout,
        read_rest(reader, &mut contents, len),
    )
    .await?;
    wire::check(&contents, checksum).ok()?;
    Some((contents.into(), permit))
}

/// Reads the remainder of a request until `contents` has `len` bytes. A client that stalls loses
/// its connection, which frees its budget.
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
async fn write(
    mut writer: Writer,
    mut queue: mpsc::Receiver<Outgoing>,
    config: &ClientListenerConfig,
) {
    let mut is_for_backup = false;
    while let Some((frame, reservation)) = queue.recv().await {
        // A backup may go to a slow disk or network, and holds little memory meanwhile, so it gets
        // the longer timeout.
        is_for_backup |= matches!(reservation, Reservation::Chunk(_));
        let max = if is_for_backup {
            config.idle_timeout
        } else {
            config.io_timeout
        };
        if with_timeout(max, write_flushed(&mut writer, &frame))
            .await
            .is_none()
        {
            break;
        }
    }
}

async fn with_timeout<T>(max: Duration, work: impl Future<Output = io::Result<T>>) -> Option<T> {
    timeout(max, work).await.ok()?.ok()
}
