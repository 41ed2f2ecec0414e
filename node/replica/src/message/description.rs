//! [`describe`]: a frame between nodes as readable text.

use std::ops::RangeInclusive;

use consensus_api::{Frame, Index, Message};

use crate::message::peer_message::PeerMessage;

/// What a frame between nodes says, and which entries go with it, if any do. `M` are the messages of the engine.
///
/// For recordings of a simulated run. The words may change with any release.
pub fn describe<M: Message>(frame: Frame) -> (String, Option<RangeInclusive<Index>>) {
    let (message, attachment) = match PeerMessage::<M>::open(frame) {
        Ok((_, message, attachment)) => (message, attachment),
        Err(error) => return (format!("no message: {}", error.0), None),
    };
    match message {
        PeerMessage::Engine(message) => {
            let mut entries = Vec::new();
            let whole = attachment.entries(&mut entries).is_ok();
            let ends = entries.first().zip(entries.last()).filter(|_| whole);
            (format!("{message:?}"), ends.map(|(first, last)| first.index..=last.index))
        }
        other => (format!("{other:?}"), None),
    }
}
