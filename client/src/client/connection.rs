//! [`Connection`]: multiplexes concurrent requests over a single socket.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus_api::Error;
use credentials::{Reader, Socket, Writer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::wire::{self, ANSWER_BYTES_MAX, Answered, Call, HEADER_BYTES, OVERHEAD_BYTES};

/// Maximum number of requests queued for writing; further callers wait.
const QUEUE_MAX: usize = 256;

const CONNECTION_LOST: &str = "the connection to the member that was asked broke";

pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic cannot leave the state half-changed, so poisoning is ignored.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A reply, and the member's explanation of a missing leader, if any.
pub(crate) type ReplyAndReason = (Answered, Option<String>);

/// The requests of a connection that wait for a reply.
#[derive(Debug)]
struct Waiting {
    /// `None` once the connection has ended.
    replies: Mutex<Option<BTreeMap<u64, oneshot::Sender<ReplyAndReason>>>>,
    /// When the last reply arrived.
    heard: Mutex<Instant>,
}

/// A connection counts as dead if a request is abandoned after at least this duration, and no reply to any request arrived meanwhile.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A connection to a member, with a reader task and a writer task. Replies are matched to requests by request number.
#[derive(Debug)]
pub(crate) struct Connection {
    address: String,
    /// The last request number that was allocated.
    newest: AtomicU64,
    frames: mpsc::Sender<Bytes>,
    waiting: Arc<Waiting>,
    tasks: [JoinHandle<()>; 2],
}

impl Connection {
    pub(crate) fn new(address: String, socket: Socket) -> Self {
        let (reader, writer) = socket.into_split();
        let (frames, queue) = mpsc::channel(QUEUE_MAX);
        let replies = Mutex::new(Some(BTreeMap::new()));
        let waiting = Arc::new(Waiting { replies, heard: Mutex::new(Instant::now()) });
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
        let Some(_waits) = Waits::begin(&self.waiting, number, answer) else {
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
struct Waits<'a> {
    waiting: &'a Waiting,
    number: u64,
    begun: Instant,
}

impl<'a> Waits<'a> {
    fn begin(waiting: &'a Waiting, number: u64, answer: oneshot::Sender<ReplyAndReason>) -> Option<Self> {
        lock(&waiting.replies).as_mut()?.insert(number, answer);
        Some(Self { waiting, number, begun: Instant::now() })
    }
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        let mut replies = lock(&self.waiting.replies);
        let in_vain = replies.as_mut().is_some_and(|replies| replies.remove(&self.number).is_some());
        let is_silent = *lock(&self.waiting.heard) < self.begun && self.begun.elapsed() >= SILENCE_MAX;
        if in_vain && is_silent {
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
async fn read(mut reader: Reader, waiting: Arc<Waiting>) {
    while let Ok(contents) = read_frame(&mut reader, ANSWER_BYTES_MAX + OVERHEAD_BYTES).await {
        let Ok((number, answered, reason)) = wire::decode_reply(contents) else { break };
        *lock(&waiting.heard) = Instant::now();
        let waits = lock(&waiting.replies).as_mut().and_then(|replies| replies.remove(&number));
        if let Some(waits) = waits {
            // The caller may have given up.
            let _ = waits.send((answered, reason));
        }
    }
    *lock(&waiting.replies) = None;
}

/// Reads a frame of at most `bytes_max` bytes and verifies its checksum. Returns the contents.
pub(crate) async fn read_frame(reader: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> Result<Bytes, ()> {
    let mut header = [0; HEADER_BYTES];
    reader.read_exact(&mut header).await.map_err(drop)?;
    let (len, checksum) = wire::header(&header).map_err(drop)?;
    if len > bytes_max {
        return Err(());
    }
    let mut contents = vec![0; len];
    reader.read_exact(&mut contents).await.map_err(drop)?;
    wire::check(&contents, checksum).map_err(drop)?;
    Ok(contents.into())
}

/// Writes all of `bytes` and flushes, because TLS would buffer them.
pub(crate) async fn write_flushed(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}
