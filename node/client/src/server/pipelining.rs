//! [`PipelineBudget`]: limits the memory of the connections that have many requests in flight.

use std::sync::Arc;

use quorate_net::internal::{RequestBudget, RequestPermit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of requests in flight that a connection may have without a [`PipelinePermit`].
pub(super) const GUARANTEED_REQUESTS: usize = 128;
/// The memory in bytes of a request's task, and of a reply that needs no budget.
pub(super) const TASK_BYTES: usize = 2 << 10;
/// A request takes at most this fraction of the budget, so that it cannot wait forever.
const SHARE_DIVISOR: usize = 16;

/// The part of a listener's request budget that the requests beyond [`GUARANTEED_REQUESTS`] may
/// take. It is half of the budget for small requests, so that a client that does not read its
/// replies cannot block other clients.
pub(super) struct PipelineBudget {
    requests: RequestBudget,
    free: Arc<Semaphore>,
    share_bytes_max: usize,
}

/// The reservation of a request in a [`PipelineBudget`], which lasts until its reply is queued.
pub(super) struct PipelinePermit {
    _share: OwnedSemaphorePermit,
    _task: RequestPermit,
}

impl PipelineBudget {
    pub(super) fn new(requests: RequestBudget) -> Self {
        let bytes = requests.half_bytes() / 2;
        Self {
            requests,
            free: Arc::new(Semaphore::new(bytes)),
            share_bytes_max: bytes / SHARE_DIVISOR,
        }
    }

    /// Waits for room for a request that takes `bytes` together with its expected reply. The reply
    /// counts so that many requests do not exhaust the response budget. Cancel safe.
    pub(super) async fn reserve(&self, bytes: usize) -> Option<PipelinePermit> {
        if self.share_bytes_max < TASK_BYTES {
            return None;
        }
        let bytes = bytes.saturating_add(TASK_BYTES).min(self.share_bytes_max);
        let share = self.free.clone().acquire_many_owned(bytes as u32);
        Some(PipelinePermit {
            _share: share.await.ok()?,
            _task: self.requests.reserve(TASK_BYTES).await?,
        })
    }
}
