//! [`RequestBudget`] and [`ResponseBudget`]: memory limits shared by all connections of a port.

mod charge;
mod load_shedder;
mod shares;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::charge::RequestCharge;
pub use self::load_shedder::LoadShedder;
pub use self::shares::MemoryShares;

/// Maximum size in bytes of a small request or response.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// Time within which a client that holds budget must send the next 64 KiB of its request.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes that [`RequestBudget::reserve`] adds to each request, so that empty requests count too.
const OVERHEAD_BYTES: usize = 64;

/// Memory budget for requests in flight. Half is reserved for small requests, so that large
/// requests do not affect other clients. Clones share the budget.
#[derive(Clone, Debug)]
pub struct RequestBudget {
    half_bytes: u32,
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

/// A reservation in a [`RequestBudget`], released on drop.
pub type RequestPermit = OwnedSemaphorePermit;

impl RequestBudget {
    /// Creates a budget of `bytes_max` for both halves together.
    pub fn new(bytes_max: usize) -> Self {
        let half_bytes =
            u32::try_from((bytes_max / 2).clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        let half = || Arc::new(Semaphore::new(half_bytes as usize));
        Self {
            half_bytes,
            small: half(),
            large: half(),
        }
    }

    /// Returns the size of each half, in bytes.
    pub const fn half_bytes(&self) -> usize {
        self.half_bytes as usize
    }

    /// Reserves `bytes`, waiting for capacity. A request larger than its half of the budget
    /// reserves the whole half.
    pub async fn reserve(&self, bytes: usize) -> Option<RequestPermit> {
        let half = self.half_for(bytes);
        let bytes = u32::try_from(bytes + OVERHEAD_BYTES)
            .unwrap_or(u32::MAX)
            .min(self.half_bytes);
        half.clone().acquire_many_owned(bytes).await.ok()
    }

    const fn half_for(&self, bytes: usize) -> &Arc<Semaphore> {
        if bytes <= SMALL_BYTES_MAX {
            &self.small
        } else {
            &self.large
        }
    }
}

/// Memory budget for responses that clients have not read yet. A response is already in memory, so
/// it never waits: it gets a reservation or is dropped. Half is reserved for small responses, so
/// that large unread responses do not affect other clients.
#[derive(Clone, Debug)]
pub struct ResponseBudget {
    /// The size of both halves together, in bytes.
    pub bytes_max: usize,
    small: Arc<AtomicUsize>,
    large: Arc<AtomicUsize>,
}

/// A reservation in a [`ResponseBudget`], released on drop.
#[derive(Debug)]
pub struct ResponsePermit {
    bytes: usize,
    waiting_bytes: Arc<AtomicUsize>,
}

impl ResponseBudget {
    /// Creates a budget of `bytes_max` for both halves together.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            small: Arc::default(),
            large: Arc::default(),
        }
    }

    /// Returns whether a response of any size would get a reservation.
    pub fn has_room(&self) -> bool {
        [&self.small, &self.large]
            .iter()
            .all(|waiting| waiting.load(Ordering::Relaxed) <= self.bytes_max / 2)
    }

    /// Reserves `bytes`, unless that half of the budget is exhausted. The last reservation may
    /// exceed the limit, because a steady stream of responses would otherwise starve the largest
    /// responses.
    pub fn reserve(&self, bytes: usize) -> Option<ResponsePermit> {
        let waiting_bytes = if bytes <= SMALL_BYTES_MAX {
            &self.small
        } else {
            &self.large
        }
        .clone();
        let add_bytes = |waiting| (waiting <= self.bytes_max / 2).then_some(waiting + bytes);
        waiting_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add_bytes)
            .ok()?;
        Some(ResponsePermit {
            bytes,
            waiting_bytes,
        })
    }
}

impl Drop for ResponsePermit {
    fn drop(&mut self) {
        self.waiting_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
