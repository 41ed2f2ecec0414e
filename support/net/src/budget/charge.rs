//! [`RequestCharge`]: a reservation that grows and shrinks with the input of a client.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate_mutation::mutated;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::{RequestBudget, RequestPermit, SMALL_BYTES_MAX, STALL_TIMEOUT};

/// Interval at which the budget is checked once a client has exceeded [`STALL_TIMEOUT`].
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A resizable reservation in a [`RequestBudget`], released on drop. A charge that has exceeded
/// [`SMALL_BYTES_MAX`] stays in the half for large requests until it is empty.
#[derive(Debug)]
pub struct RequestCharge {
    budget: RequestBudget,
    /// `None` while the charge is empty.
    permit: Option<RequestPermit>,
    /// The start of the current [`STALL_TIMEOUT`].
    started_at: Instant,
    /// Number of bytes that the client has transferred since `started_at`.
    progress_bytes: usize,
}

impl RequestCharge {
    /// Creates an empty charge.
    pub fn new(budget: RequestBudget) -> Self {
        Self {
            budget,
            permit: None,
            started_at: Instant::now(),
            progress_bytes: 0,
        }
    }

    /// Returns the number of reserved bytes.
    pub fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, RequestPermit::num_permits)
    }

    /// Changes the charge to `bytes`. Returns false, and changes nothing, if the budget has no
    /// room.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes() {
            self.shrink(bytes);
            return true;
        }
        let (half, missing) = self.missing(bytes);
        let acquired = half.try_acquire_many_owned(missing);
        let mut has_room = acquired.map(|permit| self.add(permit)).is_ok();
        has_room |= mutated("port/request-beyond-budget");
        has_room
    }

    /// Changes the charge to `bytes`, and waits for room in FIFO order. Cancel safe.
    pub async fn resize(&mut self, bytes: usize) {
        if self.try_resize(bytes) {
            return;
        }
        let (half, missing) = self.missing(bytes);
        // The semaphores are never closed.
        if let Ok(permit) = half.acquire_many_owned(missing).await {
            self.add(permit);
            self.restart_timeout();
        }
    }

    /// Records that the client has transferred `bytes`.
    pub fn record_progress(&mut self, bytes: usize) {
        self.progress_bytes = self.progress_bytes.saturating_add(bytes);
        if self.progress_bytes >= SMALL_BYTES_MAX {
            self.restart_timeout();
        }
    }

    /// Gives the client another [`STALL_TIMEOUT`].
    pub fn restart_timeout(&mut self) {
        self.started_at = Instant::now();
        self.progress_bytes = 0;
    }

    /// Completes when the client must give up the charge: it has not transferred 64 KiB within
    /// [`STALL_TIMEOUT`], and more than 50% of its half of the budget is in use. So stalled clients
    /// cannot exhaust the budget, and slow clients are served while there is room.
    pub fn stalled(&self) -> impl Future<Output = ()> + use<> {
        let half = self.permit.as_ref().map(|held| held.semaphore().clone());
        let deadline = self.started_at + STALL_TIMEOUT;
        let free_bytes_min = self.budget.half_bytes() / 2;
        async move {
            let Some(half) = half else {
                return pending().await;
            };
            sleep_until(deadline).await;
            while half.available_permits() >= free_bytes_min {
                sleep(RECHECK_INTERVAL).await;
            }
        }
    }

    fn shrink(&mut self, bytes: usize) {
        match &mut self.permit {
            Some(held) if bytes > 0 => drop(held.split(held.num_permits() - bytes)),
            _ => self.permit = None,
        }
    }

    /// Returns the half of the budget for a charge of `bytes`, and the bytes to acquire from it.
    fn missing(&self, bytes: usize) -> (Arc<Semaphore>, u32) {
        let holds = |half| {
            self.permit
                .as_ref()
                .is_some_and(|held| Arc::ptr_eq(held.semaphore(), half))
        };
        let half = if holds(&self.budget.large) {
            &self.budget.large
        } else {
            self.budget.half_for(bytes)
        };
        let missing = if holds(half) {
            bytes - self.bytes()
        } else {
            bytes
        };
        (half.clone(), u32::try_from(missing).unwrap_or(u32::MAX))
    }

    fn add(&mut self, permit: RequestPermit) {
        match &mut self.permit {
            Some(held) if Arc::ptr_eq(held.semaphore(), permit.semaphore()) => held.merge(permit),
            _ => {
                self.permit = Some(permit);
                self.restart_timeout();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const HALF_BYTES: usize = 1 << 20;

    fn charges<const N: usize>() -> [RequestCharge; N] {
        let budget = RequestBudget::new(2 * HALF_BYTES);
        [(); N].map(|()| RequestCharge::new(budget.clone()))
    }

    async fn is_stalled(charge: &RequestCharge, within: Duration) -> bool {
        timeout(within, charge.stalled()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn charge_beyond_large_half_waits_and_small_charge_succeeds() {
        let [mut first, mut second] = charges();
        assert!(first.try_resize(1) && first.try_resize(HALF_BYTES));
        assert!(second.try_resize(SMALL_BYTES_MAX));
        assert!(!second.try_resize(SMALL_BYTES_MAX + 1));
        let waiting = timeout(STALL_TIMEOUT, second.resize(HALF_BYTES - 1));
        assert!(waiting.await.is_err());
        assert_eq!(second.bytes(), SMALL_BYTES_MAX);
        assert!(first.try_resize(1));
        second.resize(HALF_BYTES - 1).await;
        assert_eq!((first.bytes(), second.bytes()), (1, HALF_BYTES - 1));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_client_stalls_only_while_budget_is_scarce() {
        let [mut slow, mut other] = charges();
        assert!(slow.try_resize(HALF_BYTES / 2));
        assert!(!is_stalled(&slow, 100 * STALL_TIMEOUT).await);
        assert!(other.try_resize(HALF_BYTES / 2));
        slow.record_progress(SMALL_BYTES_MAX - 1);
        assert!(is_stalled(&slow, STALL_TIMEOUT / 2).await);
        slow.record_progress(1);
        assert!(!is_stalled(&slow, STALL_TIMEOUT / 2).await);
    }
}
