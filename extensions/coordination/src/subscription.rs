//! [`Subscription`]: a watch on a running node.

use std::future::poll_fn;

use tokio::select;

use crate::watch::{Changes, Watch};
use crate::{Coordination, Error, Revision};

/// A watch on a key range, active until it is dropped. See [`Coordination::watch`].
///
/// Delivers every change exactly once and in order, with all changes of a revision together. A slow
/// subscription delays neither writes nor other subscriptions. The changes come from the local
/// member's applied state, which may lag.
#[derive(Debug)]
pub struct Subscription {
    coordination: Coordination,
    watch: Watch,
}

impl Subscription {
    pub(crate) const fn new(coordination: Coordination, watch: Watch) -> Self {
        Self {
            coordination,
            watch,
        }
    }

    /// Waits for the next changes. Cancel safe.
    ///
    /// # Errors
    /// * [`Refusal::Compacted`](crate::Refusal::Compacted) if undelivered changes were compacted.
    ///   Read the keys again, and watch from the revision after that read.
    /// * [`Error::Node`] if the node has stopped. Watch on another member, from the revision after
    ///   the last delivered revision.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        select! {
            biased;
            changes = poll_fn(|cx| self.watch.poll_next(cx)) => Ok(changes?),
            error = self.coordination.stopped() => Err(error),
        }
    }

    /// Returns the revision up to which all changes were delivered, or `None` while changes are
    /// pending.
    pub fn progress(&self) -> Option<Revision> {
        self.watch.progress()
    }
}
