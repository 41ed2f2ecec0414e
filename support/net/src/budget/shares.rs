//! [`MemoryShares`]: the limits of a port that follow from the memory limit of its process.

/// The assumed memory if the limit is unknown.
const FALLBACK_MEMORY_BYTES: u64 = 8 << 30;
/// The part of the memory limit that each connection needs. The buffers of an idle connection take
/// an eighth of that part, and the buffers of a busy connection half.
const MEMORY_BYTES_PER_CONNECTION: usize = 256 << 10;

/// The shares of a memory limit that the clients of a port may use.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MemoryShares {
    /// The memory limit itself, in bytes.
    pub memory_bytes: usize,
    /// The size of the [`RequestBudget`](super::RequestBudget).
    pub request_bytes: usize,
    /// The size of the budget for unread responses.
    pub response_bytes: usize,
    /// The maximum number of connections.
    pub connections: usize,
}

impl MemoryShares {
    /// Returns the shares of `memory_bytes`, which is `None` if the limit is unknown.
    pub fn of(memory_bytes: Option<u64>) -> Self {
        let memory_bytes = memory_bytes.unwrap_or(FALLBACK_MEMORY_BYTES);
        let memory_bytes = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        Self {
            memory_bytes,
            request_bytes: memory_bytes / 3,
            response_bytes: memory_bytes / 8,
            connections: (memory_bytes / MEMORY_BYTES_PER_CONNECTION).max(1),
        }
    }
}
