//! [`RequestBudget`] and [`AnswerBudget`]: the memory that all connections of a client listener may use together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::wire::OVERHEAD_BYTES;

/// The largest size that counts as small. A connection receives this much of a request before it needs a share of the budget.
pub(crate) const SMALL_BYTES_MAX: usize = 64 << 10;

/// The budget of requests. One half is for small ones. These are received completely before they take a share, so they never hold budget
/// while a slow client is still sending.
pub(crate) struct RequestBudget {
    half_bytes: u32,
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

/// Returned to the budget when dropped.
pub(crate) type RequestShare = OwnedSemaphorePermit;

impl RequestBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let half_bytes = u32::try_from((bytes_max / 2).clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        let half = || Arc::new(Semaphore::new(half_bytes as usize));
        Self { half_bytes, small: half(), large: half() }
    }

    /// Waits until there is room for a request of this size. A request larger than its half gets the whole half.
    pub(crate) async fn share(&self, bytes: usize) -> Option<RequestShare> {
        let half = if bytes <= SMALL_BYTES_MAX { &self.small } else { &self.large };
        let bytes = u32::try_from(bytes + OVERHEAD_BYTES).unwrap_or(u32::MAX).min(self.half_bytes);
        half.clone().acquire_many_owned(bytes).await.ok()
    }
}

/// The budget of answers that clients have not read yet. They are in memory already, so none waits for room: an answer gets a share or is
/// dropped. One half is for small answers, so that clients that read theirs are not affected by large ones that stay unread.
#[derive(Clone)]
pub(crate) struct AnswerBudget {
    pub(crate) bytes_max: usize,
    small: Arc<AtomicUsize>,
    large: Arc<AtomicUsize>,
}

/// Returned to the budget when dropped.
pub(crate) struct AnswerShare {
    bytes: usize,
    waiting_bytes: Arc<AtomicUsize>,
}

impl AnswerBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, small: Arc::default(), large: Arc::default() }
    }

    /// A share for an answer of this size, unless its half is used up. The last answer may exceed the limit: otherwise the largest ones
    /// would never find room beside a stream of others.
    pub(crate) fn share(&self, bytes: usize) -> Option<AnswerShare> {
        let waiting_bytes = if bytes <= SMALL_BYTES_MAX { &self.small } else { &self.large }.clone();
        let with_it = |waiting| (waiting <= self.bytes_max / 2).then_some(waiting + bytes);
        waiting_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, with_it).ok()?;
        Some(AnswerShare { bytes, waiting_bytes })
    }
}

impl Drop for AnswerShare {
    fn drop(&mut self) {
        self.waiting_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
