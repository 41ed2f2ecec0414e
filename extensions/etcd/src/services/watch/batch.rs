//! [`ResponseBatch`]: a watch response for several watchers, and the encoding of its events.

use std::sync::Arc;

use quorate_coordination::Event;

use crate::grpc::key_value::{KeyValueEncoder, begin_field, field_bytes};
use crate::wire::WatchResponse;

/// Field numbers of `WatchResponse.events`, `Event.kv` and `Event.prev_kv`.
const EVENTS: u32 = 11;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
/// The encoded field `Event.type` of a delete. A put omits the field.
const DELETE: &[u8] = &[1 << 3, 1];

/// The same `WatchResponse` for each watcher in `ids`. It shares its events with the store.
#[derive(Default)]
pub(super) struct ResponseBatch {
    pub(super) ids: Arc<[i64]>,
    /// All fields except `watch_id` and `events`.
    pub(super) fields: WatchResponse,
    pub(super) events: Vec<Event>,
    /// The sum of [`event_bytes`] over `events`.
    pub(super) events_bytes: u64,
}

impl From<WatchResponse> for ResponseBatch {
    fn from(fields: WatchResponse) -> Self {
        Self {
            ids: [fields.watch_id].into(),
            fields,
            ..Self::default()
        }
    }
}

fn content_bytes(event: &Event) -> usize {
    let before = event.before.as_ref().map_or(0, |before| {
        KeyValueEncoder::new(before, true).bytes(PREV_KV)
    });
    usize::from(event.is_delete) * DELETE.len()
        + KeyValueEncoder::new(&event.now, true).bytes(KV)
        + before
}

/// Returns the number of bytes that an event adds to a message.
pub(super) fn event_bytes(event: &Event) -> u64 {
    field_bytes(EVENTS, content_bytes(event)) as u64
}

/// Appends an event as the field `events` of a `WatchResponse`.
pub(super) fn encode_event(event: &Event, out: &mut Vec<u8>) {
    begin_field(EVENTS, content_bytes(event), out);
    if event.is_delete {
        out.extend_from_slice(DELETE);
    }
    KeyValueEncoder::new(&event.now, true).encode(KV, out);
    if let Some(before) = &event.before {
        KeyValueEncoder::new(before, true).encode(PREV_KV, out);
    }
}
