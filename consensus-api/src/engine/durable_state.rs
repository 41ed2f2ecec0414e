//! [`DurableState`]: a lower bound on what a member has persisted, used to detect a rolled-back
//! disk.

use crate::{Generation, Index};

/// The progress of a member's persistent state, ordered by generation and then by log index.
///
/// A message can assert such a state ([`Message::asserts`](crate::Message::asserts)). If a member
/// starts with a lower state ([`Engine::recovered_state`](crate::Engine::recovered_state)) than it
/// has asserted before, its disk was rolled back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct DurableState {
    /// The term or the promised ballot.
    pub generation: Generation,
    /// An index that the log has reached.
    pub index: Index,
}

impl DurableState {
    /// Creates a state from a generation and an index.
    pub const fn new(generation: Generation, index: Index) -> Self {
        Self { generation, index }
    }
}
