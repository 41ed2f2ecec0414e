//! Encodes the responses that sessions remember.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use consensus_api::{ApplyContext, Payload};

thread_local! {
    /// The cause that this thread logged last. Every command of a kind may fail for the same cause.
    static LOGGED: RefCell<String> = const { RefCell::new(String::new()) };
}

/// The bytes of a response. `None` if it cannot be encoded: the client then learns that its command was applied, and the log has the cause.
pub(crate) fn encode(response: &impl Payload, at: ApplyContext) -> Option<Bytes> {
    let mut bytes = BytesMut::new();
    let Err(error) = response.encode(&mut bytes) else { return Some(bytes.freeze()) };
    if LOGGED.replace(error.0.clone()) != error.0 {
        tracing::warn!(
            "a response cannot be encoded, although its command in entry {} was applied: {error}",
            at.index
        );
    }
    None
}
