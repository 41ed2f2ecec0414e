//! [`RequestBudget`] and [`ResponseBudget`]: memory limits shared by all connections of a client
//! listener.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::protocol::wire::OVERHEAD_BYTES;

/// Maximum size in bytes of a small request or response. A connection reads this many bytes of a
/// request before it reserves budget.
pub(crate) const SMALL_BYTES_MAX: usize = 64 << 10;

/// Memory budget for requests in flight. Half is reserved for small requests. A small request is
/// read completely before it reserves budget, so a slow sender cannot hold that half.
pub(crate) struct RequestBudget {
    half_bytes: u32,
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

/// A reservation in a [`RequestBudget`], released on drop.
pub(crate) type RequestPermit = OwnedSemaphorePermit;

impl RequestBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let half_bytes =
            u32::try_from((bytes_max / 2).clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        let half = || Arc::new(Semaphore::new(half_bytes as usize));
        Self {
            half_bytes,
            small: half(),
            large: half(),
        }
    }

    /// Reserves `bytes`, waiting for capacity. A request larger than its half of the budget
    /// reserves the whole half.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<RequestPermit> {
        let half = if bytes <= SMALL_BYTES_MAX {
            &self.small
        } else {
            &self.large
        };
        let bytes = u32::try_from(bytes + OVERHEAD_BYTES)
            .unwrap_or(u32::MAX)
            .min(self.half_bytes);
        half.clone().acquire_many_owned(bytes).await.ok()
    }
}

/// Memory budget for responses that clients have not read yet. A response is already in memory, so
/// it never waits: it gets a reservation or is dropped. Half is reserved for small responses, so
/// that large unread responses do not affect other clients.
#[derive(Clone)]
pub(crate) struct ResponseBudget {
    pub(crate) bytes_max: usize,
    small: Arc<AtomicUsize>,
    large: Arc<AtomicUsize>,
}

/// A reservation in a [`ResponseBudget`], released on drop.
pub(crate) struct ResponsePermit {
    bytes: usize,
    waiting_bytes: Arc<AtomicUsize>,
}

impl ResponseBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            small: Arc::default(),
            large: Arc::default(),
        }
    }

    /// Reserves `bytes`, unless that half of the budget is exhausted. The last reservation may
    /// exceed the limit, because a steady stream of responses would otherwise starve the largest
    /// responses.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<ResponsePermit> {
        let waiting_bytes = if bytes <= SMALL_BYTES_MAX {
            &self.small
        } else {
            &self.large
        }
        .clone();
        let add_bytes = |waiting| (waiting <= self.bytes_max / 2).then_some(waiting + bytes);
        waiting_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add_bytes)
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

/// A frame to send, and the reservation that is held until the frame is written.
pub(crate) type Outgoing = (Bytes, Reservation);

/// A reservation that an outgoing frame holds until the frame is written.
#[allow(dead_code, reason = "dropping it releases it")]
pub(crate) enum Reservation {
    Nothing,
    /// A response's share of the response budget.
    Response(ResponsePermit),
    /// A slot in the bounded queue of a backup's unsent chunks.
    Chunk(OwnedSemaphorePermit),
}
