//! [`describe`]: a frame between nodes as readable text.

use std::ops::RangeInclusive;

use quorate_consensus_api::{Frame, Index, Message};

use crate::message::peer_message::PeerMessage;

/// Returns a description of a peer frame, and the index range of its entries, if any. `M` is the
/// engine's message type.
///
/// The simulator uses it for recordings. The wording may change in any release.
pub fn describe<M: Message>(frame: Frame) -> (String, Option<RangeInclusive<Index>>) {
    let (message, attachment) = match PeerMessage::<M>::from_frame(frame) {
        Ok((_, message, attachment)) => (message, attachment),
        Err(error) => return (format!("no message: {}", error.0), None),
    };
    match message {
        PeerMessage::Engine(message) => {
            let mut entries = Vec::new();
            let is_complete = attachment.entries(&mut entries).is_ok();
            let range = if is_complete
                && let Some(first) = entries.first()
                && let Some(last) = entries.last()
            {
                Some(first.index..=last.index)
            } else {
                None
            };
            (format!("{message:?}"), range)
        }
        other => (format!("{other:?}"), None),
    }
}
