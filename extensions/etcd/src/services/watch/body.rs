//! [`WatchBody`]: the HTTP body of a watch stream, encoded in chunks as the client reads it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{mem, vec};

use bytes::Bytes;
use coordination::Event;
use futures::StreamExt;
use hyper::body::{Body, Frame};
use tonic::Status;

use crate::kv::shown::{Shown, begin_field, field_bytes};
use crate::pieces::{self, PIECE_BYTES};
use crate::watch::stream::WatchStream;
use crate::wire::WatchResponse;

/// Field numbers of `WatchResponse.events`, `Event.kv` and `Event.prev_kv`.
const EVENTS: u32 = 11;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
/// The encoded field `Event.type` of a delete. A put omits the field.
const DELETE: &[u8] = &[1 << 3, 1];

/// Maximum size of events that are encoded once and shared among several watchers.
const SHARED_BYTES_MAX: u64 = 1 << 20;
/// Size from which shared events are sent as a separate chunk, without being copied.
const UNCOPIED_BYTES_MIN: usize = 16 << 10;

/// The same `WatchResponse` for each watcher in `ids`. It shares its events with the store.
#[derive(Default)]
pub(super) struct Answer {
    pub(super) ids: Arc<[i64]>,
    /// All fields except `watch_id` and `events`.
    pub(super) fields: WatchResponse,
    pub(super) events: Vec<Event>,
    /// The sum of [`event_bytes`] over `events`.
    pub(super) events_bytes: u64,
}

impl From<WatchResponse> for Answer {
    fn from(fields: WatchResponse) -> Self {
        Self { ids: [fields.watch_id].into(), fields, ..Self::default() }
    }
}

fn own_bytes(event: &Event) -> usize {
    let before = event.before.as_ref().map_or(0, |before| Shown::of(before, true).bytes(PREV_KV));
    usize::from(event.is_delete) * DELETE.len() + Shown::of(&event.now, true).bytes(KV) + before
}

/// Returns the number of bytes that an event adds to a message.
pub(super) fn event_bytes(event: &Event) -> u64 {
    field_bytes(EVENTS, own_bytes(event)) as u64
}

fn encode(event: &Event, out: &mut Vec<u8>) {
    begin_field(EVENTS, own_bytes(event), out);
    if event.is_delete {
        out.extend_from_slice(DELETE);
    }
    Shown::of(&event.now, true).encode(KV, out);
    if let Some(before) = &event.before {
        Shown::of(before, true).encode(PREV_KV, out);
    }
}

/// The HTTP body of a `Watch` response.
pub(super) struct Answers {
    /// The source of responses. `None` once it has ended.
    stream: Option<WatchStream>,
    /// The batch that is being sent, and the number of its messages that were started.
    answer: (Answer, usize),
    /// The encoded events of the batch, if they are encoded once for all its messages.
    shared: Bytes,
    /// The rest of the current message: either events to encode, or shared bytes.
    unsent: vec::IntoIter<Event>,
    unsent_bytes: Bytes,
    /// The final status, until it is sent as trailers.
    end: Option<Status>,
}

impl Answers {
    pub(super) fn of(stream: WatchStream) -> Self {
        let (shared, unsent, unsent_bytes) = Default::default();
        Self { stream: Some(stream), answer: Default::default(), shared, unsent, unsent_bytes, end: None }
    }

    /// Encodes everything that is ready, up to the size of a chunk.
    fn next_piece(&mut self, cx: &mut Context<'_>) -> Vec<u8> {
        let mut piece = Vec::with_capacity(if self.unsent.len() > 0 { 2 * PIECE_BYTES } else { 0 });
        while piece.len() < PIECE_BYTES && self.unsent_bytes.len() < UNCOPIED_BYTES_MIN {
            if let Some(event) = self.unsent.next() {
                encode(&event, &mut piece);
                continue;
            }
            piece.extend_from_slice(&mem::take(&mut self.unsent_bytes));
            let begun = if let Some(&id) = self.answer.0.ids.get(self.answer.1) {
                self.begin_message(id, &mut piece)
            } else {
                let Some(Poll::Ready(answer)) = self.stream.as_mut().map(|stream| stream.poll_next_unpin(cx))
                else {
                    break;
                };
                answer.unwrap_or_else(|| Err(Status::ok(""))).map(|answer| self.begin_answer(answer))
            };
            if let Err(status) = begun {
                (self.stream, self.answer, self.end) = (None, Default::default(), Some(status));
            }
        }
        piece
    }

    fn begin_answer(&mut self, mut answer: Answer) {
        if answer.ids.len() > 1 && answer.events_bytes <= SHARED_BYTES_MAX {
            let mut shared = Vec::with_capacity(answer.events_bytes as usize);
            mem::take(&mut answer.events).iter().for_each(|event| encode(event, &mut shared));
            self.shared = shared.into();
        }
        self.answer = (answer, 0);
    }

    fn begin_message(&mut self, id: i64, piece: &mut Vec<u8>) -> Result<(), Status> {
        let (answer, begun) = &mut self.answer;
        (answer.fields.watch_id, *begun) = (id, *begun + 1);
        pieces::begin(&answer.fields, answer.events_bytes, piece)?;
        (self.unsent, self.unsent_bytes) = if *begun == answer.ids.len() {
            (mem::take(&mut answer.events).into_iter(), mem::take(&mut self.shared))
        } else {
            (answer.events.clone().into_iter(), self.shared.clone())
        };
        Ok(())
    }
}

impl Body for Answers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.unsent_bytes.len() >= UNCOPIED_BYTES_MIN {
            return Poll::Ready(Some(Ok(Frame::data(mem::take(&mut this.unsent_bytes)))));
        }
        let piece = this.next_piece(cx);
        match this.stream {
            _ if !piece.is_empty() => Poll::Ready(Some(Ok(Frame::data(piece.into())))),
            Some(_) => Poll::Pending,
            None => Poll::Ready(this.end.take().as_ref().map(pieces::end)),
        }
    }
}
