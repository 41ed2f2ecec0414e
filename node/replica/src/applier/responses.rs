//! Encodes the responses that sessions cache.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{ApplyContext, Payload};

thread_local! {
    /// The last encoding error that this thread logged. It suppresses repeats, because every
    /// command of a kind may fail alike.
    static LOGGED: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Encodes a response. On failure, logs the cause and returns `None`. The client then learns only
/// that its command was applied.
pub(crate) fn encode(response: &impl Payload, at: ApplyContext) -> Option<Bytes> {
    let mut bytes = BytesMut::new();
    let Err(error) = response.encode(&mut bytes) else {
        return Some(bytes.freeze());
    };
    if LOGGED.replace(error.0.clone()) != error.0 {
        tracing::warn!(
            "a response cannot be encoded, although its command in entry {} was applied: {error}",
            at.index
        );
    }
    None
}
