//! Items that only quorate's own crates use. They may change in any release.

use std::task::{Context, Poll};

pub use crate::queue::{Joined, KeyFormat, LocalState, Queue, QueueKey, QueueReader, WaitOutcome};
pub use crate::watch::unread::UnreadChanges;
use crate::{Refusal, Watch};

/// Polls `watch` for the next changes without copying their events.
pub fn poll_unread(
    watch: &mut Watch,
    cx: &mut Context<'_>,
) -> Poll<Result<UnreadChanges, Refusal>> {
    watch.poll_unread(cx)
}
