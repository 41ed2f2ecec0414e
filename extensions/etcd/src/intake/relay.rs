//! [`Relay`]: reads a stream of requests independently of its service, which does not read while
//! the client is behind with the responses.

use bytes::{Buf, Bytes, BytesMut};
use futures::stream::poll_fn;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tonic::Status;
use tonic::body::Body;

use crate::grpc::framing::message_bytes;
use crate::grpc::status::stream_overloaded;
use crate::intake::budgets::{LastingBudget, STREAM_WINDOW_BYTES};
use crate::intake::charged_body::{ChargedBody, UNCHARGED_BYTES};
use crate::intake::compression::{Compressed, Encoding};

/// Size of the waiting messages from which the relay stops reading, and charges the stream's flow
/// control window instead.
const BACKLOG_BYTES_MAX: usize = 64 << 10;
/// Number of copies that a service may hold of the largest batch: one in the channel, and two in
/// the buffer of its decoder, which doubles and never shrinks.
const BATCH_COPIES: usize = 3;

/// Complete messages for a service.
struct Batch {
    messages: Bytes,
    /// The additional reservation of a batch that is larger than all earlier batches.
    permit: Option<OwnedSemaphorePermit>,
}

/// Spawns a task that reads `body`, and returns the body for the service. The task ends when that
/// body is dropped.
pub(super) fn spawn(
    body: ChargedBody,
    budget: LastingBudget,
    encoding: Encoding,
    message_bytes_max: usize,
) -> Body {
    let (sender, mut batches) = mpsc::channel(1);
    let relay = Relay {
        body: body.for_stream(),
        budget,
        encoding,
        message_bytes_max,
        buffer: BytesMut::new(),
        batch_bytes_max: UNCHARGED_BYTES,
        is_window_charged: false,
    };
    tokio::spawn(async move {
        if let Err(status) = relay.run(&sender).await {
            let _ = sender.send(Err(status)).await;
        }
    });
    let mut held: Option<OwnedSemaphorePermit> = None;
    let mut to_frame = move |batch: Batch| {
        match (&mut held, batch.permit) {
            (Some(held), Some(permit)) => held.merge(permit),
            (None, permit) => held = permit,
            (Some(_), None) => {}
        }
        Frame::data(batch.messages)
    };
    Body::new(StreamBody::new(poll_fn(move |cx| {
        batches.poll_recv(cx).map_ok(&mut to_frame)
    })))
}

/// The state of the task that reads a stream of requests.
struct Relay {
    body: ChargedBody,
    /// The budget that the call holds.
    budget: LastingBudget,
    encoding: Encoding,
    message_bytes_max: usize,
    /// The input that the service has not taken yet.
    buffer: BytesMut,
    /// Size of the largest batch that `budget` is charged for.
    batch_bytes_max: usize,
    is_window_charged: bool,
}

impl Relay {
    /// Passes messages to `service` until either side ends.
    async fn run(mut self, service: &mpsc::Sender<Result<Batch, Status>>) -> Result<(), Status> {
        let mut has_ended = false;
        while !has_ended || !self.buffer.is_empty() {
            let batch_bytes = match self.batch_bytes()? {
                // The service reports the incomplete message.
                0 if has_ended => self.buffer.len(),
                bytes => bytes,
            };
            let is_full = batch_bytes > 0 && self.buffer.len() >= BACKLOG_BYTES_MAX;
            if is_full && !self.is_window_charged {
                self.body.charge_more(STREAM_WINDOW_BYTES as usize)?;
                self.is_window_charged = true;
            }
            let stalled = self.body.stalled();
            tokio::select! {
                biased;
                slot = service.reserve(), if batch_bytes > 0 => match slot {
                    Ok(slot) => slot.send(Ok(self.take_batch(batch_bytes)?)),
                    Err(_) => break,
                },
                chunk = self.body.next_chunk(), if !is_full && !has_ended => match chunk? {
                    Some(chunk) => self.append(&chunk)?,
                    None => has_ended = true,
                },
                () = service.closed() => break,
                () = stalled => return Err(stream_overloaded()),
            }
        }
        Ok(())
    }

    /// Returns the size of the next batch: the first message, and further messages up to
    /// [`UNCHARGED_BYTES`]. Returns 0 if the first message is incomplete. Messages that may be
    /// compressed are passed singly, because each may expand to the limit.
    fn batch_bytes(&self) -> Result<usize, Status> {
        let further_max = match self.encoding {
            Encoding::Identity => UNCHARGED_BYTES,
            Encoding::Gzip => 0,
        };
        let mut end = 0;
        loop {
            match message_bytes(&self.buffer[end..], self.message_bytes_max) {
                Ok(Some(bytes)) if end + bytes > self.buffer.len() => return Ok(end),
                Ok(Some(bytes)) if end == 0 || end + bytes <= further_max => end += bytes,
                Err(status) if end == 0 => return Err(status),
                _ => return Ok(end),
            }
        }
    }

    /// Appends `chunk` to the buffer, after charging the whole of the first message.
    fn append(&mut self, chunk: &[u8]) -> Result<(), Status> {
        let arrived = Buf::chain(&self.buffer[..], chunk);
        if let Some(bytes) = message_bytes(arrived, self.message_bytes_max)? {
            self.body.reserve(&mut self.buffer, bytes)?;
        }
        self.body.append(&mut self.buffer, chunk)
    }

    fn take_batch(&mut self, received_bytes: usize) -> Result<Batch, Status> {
        let received = &self.buffer[..received_bytes];
        let compressed = self.encoding.compressed(received, self.message_bytes_max)?;
        let bytes = compressed
            .as_ref()
            .map_or(received_bytes, Compressed::decompressed_bytes);
        let mut permit = None;
        if bytes > self.batch_bytes_max {
            let growth = bytes - self.batch_bytes_max;
            let reserved = self.budget.reserve(BATCH_COPIES * growth);
            permit = Some(reserved.map_err(|_| stream_overloaded())?);
            self.batch_bytes_max = bytes;
        }
        let messages = match compressed {
            Some(compressed) => compressed.decompress()?,
            // A slice would keep the whole buffer in memory.
            None => Bytes::copy_from_slice(received),
        };
        self.buffer.advance(received_bytes);
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.body.release();
            self.is_window_charged = false;
        }
        Ok(Batch { messages, permit })
    }
}
