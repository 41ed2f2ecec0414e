//! The items that only the crates of this project use. They may change in any release.

pub use crate::queue::{Joined, KeyFormat, LocalState, Queue, QueueKey, QueueReader, WaitOutcome};
