//! [`WatchBody`]: the HTTP body of a watch stream, encoded in chunks as the client reads it.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::{mem, vec};

use bytes::Bytes;
use futures::StreamExt;
use hyper::body::{Body, Frame};
use quorate_coordination::Event;
use tonic::Status;

use crate::grpc::framing::{self, CHUNK_BYTES};
use crate::services::watch::batch::{ResponseBatch, encode_event};
use crate::services::watch::stream::WatchStream;

/// Maximum size of events that are encoded once and shared among several watchers.
const SHARED_BYTES_MAX: u64 = 1 << 20;
/// Size from which shared events are sent as a separate chunk, without being copied.
const UNCOPIED_BYTES_MIN: usize = 16 << 10;

/// The HTTP body of a `Watch` response.
pub(super) struct WatchBody {
    /// The source of responses. `None` once it has ended.
    stream: Option<WatchStream>,
    /// The batch that is being sent.
    batch: ResponseBatch,
    /// Number of messages of `batch` that were started.
    messages_started: usize,
    /// The encoded events of the batch, if they are encoded once for all its messages.
    shared: Bytes,
    /// The rest of the current message: either events to encode, or shared bytes.
    unsent: vec::IntoIter<Event>,
    unsent_bytes: Bytes,
    /// The final status, until it is sent as trailers.
    end: Option<Status>,
}

impl WatchBody {
    pub(super) fn new(stream: WatchStream) -> Self {
        Self {
            stream: Some(stream),
            batch: ResponseBatch::default(),
            messages_started: 0,
            shared: Bytes::new(),
            unsent: vec::IntoIter::default(),
            unsent_bytes: Bytes::new(),
            end: None,
        }
    }

    /// Encodes everything that is ready, up to the size of a chunk.
    fn next_chunk(&mut self, cx: &mut Context<'_>) -> Vec<u8> {
        let mut chunk = Vec::with_capacity(if self.unsent.len() > 0 {
            2 * CHUNK_BYTES
        } else {
            0
        });
        while chunk.len() < CHUNK_BYTES && self.unsent_bytes.len() < UNCOPIED_BYTES_MIN {
            if let Some(event) = self.unsent.next() {
                encode_event(&event, &mut chunk);
                continue;
            }
            chunk.extend_from_slice(&mem::take(&mut self.unsent_bytes));
            let begun = if let Some(&id) = self.batch.ids.get(self.messages_started) {
                self.begin_message(id, &mut chunk)
            } else {
                let Some(Poll::Ready(batch)) = self
                    .stream
                    .as_mut()
                    .map(|stream| stream.poll_next_unpin(cx))
                else {
                    break;
                };
                match batch {
                    Some(Ok(batch)) => {
                        self.begin_batch(batch);
                        Ok(())
                    }
                    Some(Err(status)) => Err(status),
                    // The stream has ended without an error.
                    None => Err(Status::ok("")),
                }
            };
            if let Err(status) = begun {
                self.stream = None;
                self.end = Some(status);
                self.batch = ResponseBatch::default();
                self.messages_started = 0;
            }
        }
        chunk
    }

    /// Makes `batch` the current batch. Encodes its events once if several watchers get them.
    fn begin_batch(&mut self, mut batch: ResponseBatch) {
        if batch.ids.len() > 1 && batch.events_bytes <= SHARED_BYTES_MAX {
            let mut shared = Vec::with_capacity(batch.events_bytes as usize);
            for event in mem::take(&mut batch.events) {
                encode_event(&event, &mut shared);
            }
            self.shared = shared.into();
        }
        self.batch = batch;
        self.messages_started = 0;
    }

    /// Appends the start of the current batch's message for the watcher `id`, and queues its
    /// events.
    fn begin_message(&mut self, id: i64, chunk: &mut Vec<u8>) -> Result<(), Status> {
        let batch = &mut self.batch;
        batch.fields.watch_id = id;
        self.messages_started += 1;
        framing::begin_message(&batch.fields, batch.events_bytes, chunk)?;
        // The last message takes the events, and earlier messages clone them.
        if self.messages_started == batch.ids.len() {
            self.unsent = mem::take(&mut batch.events).into_iter();
            self.unsent_bytes = mem::take(&mut self.shared);
        } else {
            self.unsent = batch.events.clone().into_iter();
            self.unsent_bytes = self.shared.clone();
        }
        Ok(())
    }
}

impl Body for WatchBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.unsent_bytes.len() >= UNCOPIED_BYTES_MIN {
            return Poll::Ready(Some(Ok(Frame::data(mem::take(&mut this.unsent_bytes)))));
        }
        let chunk = this.next_chunk(cx);
        match this.stream {
            _ if !chunk.is_empty() => Poll::Ready(Some(Ok(Frame::data(chunk.into())))),
            Some(_) => Poll::Pending,
            None => Poll::Ready(this.end.take().as_ref().map(framing::trailers)),
        }
    }
}
