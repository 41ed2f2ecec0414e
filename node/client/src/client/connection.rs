//! [`Connection`]: multiplexes concurrent requests over a single socket.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_consensus_api::Error;
use quorate_lock::lock;
use quorate_net::internal::Grant;
use quorate_net::{ByteStream, Reader, Socket, Writer};
use tokio::io::BufReader;
use tokio::sync::{Notify, OnceCell, mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::protocol::admin_call::AdminCall;
use crate::protocol::cancellation;
use crate::protocol::joined_frames::JoinedFrames;
use crate::protocol::message::Reply;
use crate::protocol::schema::ClientSchema;
use crate::protocol::stream::{BUFFER_BYTES, read_frame, write_flushed};
use crate::protocol::wire::{self, Call, OVERHEAD_BYTES, RESPONSE_BYTES_MAX, ReplyFrame};

/// Maximum number of requests queued for writing; further callers wait.
const QUEUE_MAX: usize = 256;

const CONNECTION_LOST: &str = "the connection to the member that was asked broke";
const TAKES_NO_KEYS: &str =
    "it runs quorate 0.1.3, whose client port takes no idempotency key; upgrade the members";

/// The requests of a connection that wait for a reply.
#[derive(Debug)]
struct InFlight {
    /// The reply channels by request number. `None` once the connection has ended.
    replies: Mutex<Option<BTreeMap<u64, oneshot::Sender<ReplyFrame>>>>,
    /// Arrival time of the last reply.
    last_reply_at: Mutex<Instant>,
    /// Number of callers, including those that have a reply and have not run since.
    callers: AtomicUsize,
    /// The queue of the writer task.
    frames: mpsc::Sender<(Bytes, ())>,
}

/// A connection counts as dead if a request is abandoned after at least this duration, and no reply
/// to any request arrived meanwhile.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to a member, with a reader task and a writer task. Replies are matched to requests
/// by request number.
#[derive(Debug)]
pub(crate) struct Connection {
    address: String,
    /// The last request number that was allocated.
    last_number: AtomicU64,
    in_flight: Arc<InFlight>,
    /// The member's response to the request for its schema.
    member_schema: OnceCell<Bytes>,
    /// The last client schema that has matched the member's schema.
    checked: Mutex<Option<Arc<ClientSchema>>>,
    tasks: [JoinHandle<()>; 2],
}

impl Connection {
    /// Creates the connection. `ended` is notified if the member closes it, or if it breaks.
    pub(crate) fn new(
        address: String,
        socket: Socket<ByteStream>,
        ended: Option<Arc<Notify>>,
    ) -> Self {
        let (reader, writer) = split(socket);
        let (frames, queue) = mpsc::channel(QUEUE_MAX);
        let replies = Mutex::new(Some(BTreeMap::new()));
        let in_flight = Arc::new(InFlight {
            replies,
            last_reply_at: Mutex::new(Instant::now()),
            callers: AtomicUsize::new(0),
            frames,
        });
        let writing = tokio::spawn(write(writer, JoinedFrames::new(queue), in_flight.clone()));
        let reading = read(reader, in_flight.clone());
        let writer_task = writing.abort_handle();
        let reading = tokio::spawn(async move {
            reading.await;
            // The socket would stay half open until the next request, which may never come.
            writer_task.abort();
            if let Some(ended) = ended {
                ended.notify_one();
            }
        });
        Self {
            address,
            last_number: AtomicU64::new(0),
            in_flight,
            member_schema: OnceCell::new(),
            checked: Mutex::new(None),
            tasks: [writing, reading],
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.in_flight.frames.is_closed() || lock(&self.in_flight.replies).is_none()
    }

    /// Checks the types of a client against those of the member. Only the first check of a
    /// connection needs a round trip.
    pub(crate) async fn check_schema(&self, schema: &Arc<ClientSchema>) -> Result<(), Error> {
        let is_same = |checked: &Arc<_>| Arc::ptr_eq(checked, schema);
        if !schema.is_known() || lock(&self.checked).as_ref().is_some_and(is_same) {
            return Ok(());
        }
        schema.check(self.member_schema().await?)?;
        *lock(&self.checked) = Some(schema.clone());
        Ok(())
    }

    /// Fails if the member runs release 0.1.3, which would close the connection at a command with
    /// an idempotency key. The client then tries another member.
    pub(crate) async fn check_takes_keys(&self) -> Result<(), Error> {
        if ClientSchema::is_schema(self.member_schema().await?) {
            return Ok(());
        }
        Err(Error::handshake_failed(&self.address, TAKES_NO_KEYS))
    }

    async fn member_schema(&self) -> Result<&Bytes, Error> {
        let request = || Box::pin(self.request_schema());
        self.member_schema.get_or_try_init(request).await
    }

    /// Returns the member's schema. No error means that a request may have been applied.
    async fn request_schema(&self) -> Result<Bytes, Error> {
        let frame = self.ask(&Call::Admin(AdminCall::Schema)).await;
        match frame.and_then(|frame| frame.result.1) {
            Ok(Reply::Query(schema)) => Ok(schema),
            Err(error) if !error.may_have_happened() => Err(error),
            _ => Err(Error::unreachable(
                &self.address,
                "it did not send its schema",
            )),
        }
    }

    /// Sends a call and waits for its reply.
    pub(crate) async fn ask(&self, call: &Call) -> Result<ReplyFrame, Error> {
        let lost = Error::outcome_unknown(CONNECTION_LOST);
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, receiver) = oneshot::channel();
        let Some(mut guard) = InFlightGuard::begin(&self.in_flight, number, sender) else {
            return Err(Error::unreachable(&self.address, "the connection broke"));
        };
        self.in_flight
            .frames
            .send((wire::encode_call(number, call), ()))
            .await
            .map_err(|_| lost.clone())?;
        guard.is_cancellable = call.is_cancellable();
        let reply = receiver.await.map_err(|_| lost);
        guard.is_registered = false;
        reply
    }
}

/// Splits a connection to a member. The halves fail once the client no longer trusts the member's
/// certificate.
pub(crate) fn split(socket: Socket<ByteStream>) -> (Reader, Writer) {
    if !socket.uses_tls() {
        return socket.into_split();
    }
    Socket::Plain(Grant::attached_to(socket.get_ref()).guard(socket)).into_split()
}

impl Drop for Connection {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// The entry of a request in [`InFlight`], removed on drop.
struct InFlightGuard<'a> {
    in_flight: &'a InFlight,
    number: u64,
    begun: Instant,
    /// Whether the request was sent, and may be a read.
    is_cancellable: bool,
    /// False once the reader has removed the entry.
    is_registered: bool,
}

impl<'a> InFlightGuard<'a> {
    /// Registers a request. Returns `None` if the connection has ended.
    fn begin(
        in_flight: &'a InFlight,
        number: u64,
        response: oneshot::Sender<ReplyFrame>,
    ) -> Option<Self> {
        lock(&in_flight.replies).as_mut()?.insert(number, response);
        in_flight.callers.fetch_add(1, Ordering::Relaxed);
        Some(Self {
            in_flight,
            number,
            begun: Instant::now(),
            is_cancellable: false,
            is_registered: true,
        })
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.in_flight.callers.fetch_sub(1, Ordering::Relaxed);
        if !self.is_registered {
            return;
        }
        let mut replies = lock(&self.in_flight.replies);
        let is_abandoned = replies
            .as_mut()
            .is_some_and(|replies| replies.remove(&self.number).is_some());
        let is_silent = *lock(&self.in_flight.last_reply_at) < self.begun
            && self.begun.elapsed() >= IDLE_TIMEOUT;
        if is_abandoned && self.is_cancellable {
            // If the queue is full, the request runs.
            let _ = self
                .in_flight
                .frames
                .try_send((cancellation::encode(self.number), ()));
        }
        if is_abandoned && is_silent {
            *replies = None;
        }
    }
}

/// Writes the queued frames until a write fails.
async fn write(mut writer: Writer, mut frames: JoinedFrames<()>, in_flight: Arc<InFlight>) {
    let has_other_callers = || in_flight.callers.load(Ordering::Relaxed) > 1;
    while let Some(bytes) = frames.next(&mut Vec::new(), has_other_callers).await {
        if write_flushed(&mut writer, &bytes).await.is_err() {
            break;
        }
    }
}

/// Dispatches replies until the connection ends, and then fails all requests in flight.
async fn read(reader: Reader, in_flight: Arc<InFlight>) {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
    while let Ok(contents) = read_frame(&mut reader, RESPONSE_BYTES_MAX + OVERHEAD_BYTES).await {
        let Ok(reply) = wire::decode_reply(contents) else {
            break;
        };
        *lock(&in_flight.last_reply_at) = Instant::now();
        let sender = lock(&in_flight.replies)
            .as_mut()
            .and_then(|replies| replies.remove(&reply.number));
        if let Some(sender) = sender {
            // The caller may have given up.
            let _ = sender.send(reply);
        }
    }
    *lock(&in_flight.replies) = None;
}
