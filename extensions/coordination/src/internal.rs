//! Items that only quorate's own crates use. They may change in any release.

pub use crate::queue::{Joined, KeyFormat, LocalState, Queue, QueueKey, QueueReader, WaitOutcome};
pub use crate::watch::unread::UnreadChanges;
