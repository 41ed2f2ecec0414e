//! [`DurableState`]: how far the disk of a member has come.

use crate::{Generation, Index};

/// How far the disk of a member has come: first by its vote or promise, then by its log.
///
/// A message can assert a state ([`Message::asserts`](crate::Message::asserts)). A member that starts with a lower state
/// ([`Engine::recovered_state`](crate::Engine::recovered_state)) than it has asserted before runs on a disk that was rolled back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct DurableState {
    /// The term or the promised ballot.
    pub generation: Generation,
    /// An entry that the log reaches.
    pub index: Index,
}

impl DurableState {
    /// A state from its two parts.
    pub const fn new(generation: Generation, index: Index) -> Self {
        Self { generation, index }
    }
}
