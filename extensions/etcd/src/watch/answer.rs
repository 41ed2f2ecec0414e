//! [`Answers`]: the messages of a stream of watchers, encoded piece by piece as the client takes them.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::vec;

use bytes::Bytes;
use coordination::Event;
use futures::StreamExt;
use hyper::body::{Body, Frame};
use tonic::Status;

use crate::kv::shown::{Shown, begin_field, field_bytes};
use crate::pieces::{self, PIECE_BYTES};
use crate::watch::stream::WatchStream;
use crate::wire::WatchResponse;

/// The numbers of fields: `events` of an answer, `kv` and `prev_kv` of each.
const EVENTS: u32 = 11;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
/// The field `type` of a delete. A put needs none.
const DELETE: &[u8] = &[1 << 3, 1];

/// One message. It shares its events with the store.
pub(super) struct Answer {
    /// All else.
    pub(super) fields: WatchResponse,
    pub(super) events: Vec<Event>,
    /// The sum of their [`event_bytes`].
    pub(super) events_bytes: u64,
}

impl From<WatchResponse> for Answer {
    fn from(fields: WatchResponse) -> Self {
        Self { fields, events: Vec::new(), events_bytes: 0 }
    }
}

fn own_bytes(event: &Event) -> usize {
    let before = event.before.as_ref().map_or(0, |before| Shown::of(before, true).bytes(PREV_KV));
    usize::from(event.is_delete) * DELETE.len() + Shown::of(&event.now, true).bytes(KV) + before
}

/// What an event adds to a message.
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

/// The body of a response.
pub(super) struct Answers {
    /// `None` once it has ended.
    stream: Option<WatchStream>,
    /// What is left of the message that was begun.
    unsent: vec::IntoIter<Event>,
    /// Why the stream has ended, until the client is told.
    end: Option<Status>,
}

impl Answers {
    pub(super) fn of(stream: WatchStream) -> Self {
        Self { stream: Some(stream), unsent: Vec::new().into_iter(), end: None }
    }

    /// All that can be said now, up to the size of a piece.
    fn next_piece(&mut self, cx: &mut Context<'_>) -> Vec<u8> {
        let mut piece = Vec::with_capacity(if self.unsent.len() > 0 { 2 * PIECE_BYTES } else { 0 });
        while piece.len() < PIECE_BYTES {
            if let Some(event) = self.unsent.next() {
                encode(&event, &mut piece);
                continue;
            }
            let Some(Poll::Ready(answer)) = self.stream.as_mut().map(|stream| stream.poll_next_unpin(cx))
            else {
                break;
            };
            let begun = answer.unwrap_or_else(|| Err(Status::ok(""))).and_then(|answer| {
                pieces::begin(&answer.fields, answer.events_bytes, &mut piece).map(|()| answer.events)
            });
            match begun {
                Ok(events) => self.unsent = events.into_iter(),
                Err(status) => (self.stream, self.end) = (None, Some(status)),
            }
        }
        piece
    }
}

impl Body for Answers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let piece = this.next_piece(cx);
        match this.stream {
            _ if !piece.is_empty() => Poll::Ready(Some(Ok(Frame::data(piece.into())))),
            Some(_) => Poll::Pending,
            None => Poll::Ready(this.end.take().as_ref().map(pieces::end)),
        }
    }
}
