//! [`Connection`]: multiplexes concurrent requests over a single socket.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus_api::Error;
use credentials::{Reader, Socket, Writer};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::lock::lock;
use crate::protocol::stream::{read_frame, write_flushed};
use crate::protocol::wire::{self, ANSWER_BYTES_MAX, Answered, Call, OVERHEAD_BYTES};

/// Maximum number of requests queued for writing; further callers wait.
const QUEUE_MAX: usize = 256;

const CONNECTION_LOST: &str = "the connection to the member that was asked broke";

/// A reply, and the member's explanation of a missing leader, if any.
pub(crate) type ReplyAndReason = (Answered, Option<String>);

/// The requests of a connection that wait for a reply.
#[derive(Debug)]
struct InFlight {
    /// `None` once the connection has ended.
    replies: Mutex<Option<BTreeMap<u64, oneshot::Sender<ReplyAndReason>>>>,
    /// When the last reply arrived.
    last_reply_at: Mutex<Instant>,
}

/// A connection counts as dead if a request is abandoned after at least this duration, and no reply to any request arrived meanwhile.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to a member, with a reader task and a writer task. Replies are matched to requests by request number.
#[derive(Debug)]
pub(crate) struct Connection {
    address: String,
    /// The last request number that was allocated.
    newest: AtomicU64,
    frames: mpsc::Sender<Bytes>,
    waiting: Arc<InFlight>,
    tasks: [JoinHandle<()>; 2],
}

impl Connection {
    pub(crate) fn new(address: String, socket: Socket) -> Self {
        let (reader, writer) = socket.into_split();
        let (frames, queue) = mpsc::channel(QUEUE_MAX);
        let replies = Mutex::new(Some(BTreeMap::new()));
        let waiting = Arc::new(InFlight { replies, last_reply_at: Mutex::new(Instant::now()) });
        let writing = tokio::spawn(write(writer, queue));
        let reading = tokio::spawn(read(reader, waiting.clone()));
        Self { address, newest: AtomicU64::new(0), frames, waiting, tasks: [writing, reading] }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.frames.is_closed() || lock(&self.waiting.replies).is_none()
    }

    /// Sends a call and waits for its reply.
    pub(crate) async fn ask(&self, call: &Call) -> Result<ReplyAndReason, Error> {
        let lost = Error::OutcomeUnknown { reason: CONNECTION_LOST };
        let number = self.newest.fetch_add(1, Ordering::Relaxed) + 1;
        let (answer, answered) = oneshot::channel();
        let Some(_waits) = InFlightGuard::begin(&self.waiting, number, answer) else {
            return Err(Error::unreachable(&self.address, "the connection broke"));
        };
        self.frames.send(wire::encode_call(number, call)).await.map_err(|_| lost.clone())?;
        answered.await.map_err(|_| lost)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The entry of a request in [`InFlight`], removed on drop.
struct InFlightGuard<'a> {
    waiting: &'a InFlight,
    number: u64,
    begun: Instant,
}

impl<'a> InFlightGuard<'a> {
    fn begin(waiting: &'a InFlight, number: u64, answer: oneshot::Sender<ReplyAndReason>) -> Option<Self> {
        lock(&waiting.replies).as_mut()?.insert(number, answer);
        Some(Self { waiting, number, begun: Instant::now() })
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        let mut replies = lock(&self.waiting.replies);
        let is_abandoned = replies.as_mut().is_some_and(|replies| replies.remove(&self.number).is_some());
        let is_silent =
            *lock(&self.waiting.last_reply_at) < self.begun && self.begun.elapsed() >= IDLE_TIMEOUT;
        if is_abandoned && is_silent {
            *replies = None;
        }
    }
}

async fn write(mut writer: Writer, mut queue: mpsc::Receiver<Bytes>) {
    while let Some(frame) = queue.recv().await {
        if write_flushed(&mut writer, &frame).await.is_err() {
            break;
        }
    }
}

/// Dispatches replies until the connection ends, and then fails all requests in flight.
async fn read(mut reader: Reader, waiting: Arc<InFlight>) {
    while let Ok(contents) = read_frame(&mut reader, ANSWER_BYTES_MAX + OVERHEAD_BYTES).await {
        let Ok((number, answered, reason)) = wire::decode_reply(contents) else { break };
        *lock(&waiting.last_reply_at) = Instant::now();
        let waits = lock(&waiting.replies).as_mut().and_then(|replies| replies.remove(&number));
        if let Some(waits) = waits {
            // The caller may have given up.
            let _ = waits.send((answered, reason));
        }
    }
    *lock(&waiting.replies) = None;
}
