//! [`Budgets`]: the memory that the clients of a member may use.

use std::sync::Arc;

use quorate_net::internal::{MemoryShares, RequestBudget, ResponseBudget};
use quorate_program::memory_limit_bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::config::ServerConfig;
use crate::grpc::status::too_many_requests;

/// The flow control window of an HTTP/2 stream: the bytes that a client can send to a call that
/// does not read.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Estimated memory of a call without its headers and messages: its task, its HTTP/2 stream, and
/// the initial buffers of its codec.
pub(crate) const CALL_BYTES: usize = 12 << 10;

/// The memory budgets that all ports of a member share. They are separate, so that a flood of one
/// kind of call does not stop the other kinds.
pub(crate) struct Budgets {
    /// The budget for requests that are being received or executed.
    pub(super) requests: RequestBudget,
    /// The budget for encoded responses that clients have not read yet.
    pub(super) responses: ResponseBudget,
    /// The budget for watch streams and their watchers.
    pub(crate) watchers: LastingBudget,
    /// The budget for all other calls that may take long, such as locks and renewals of leases.
    pub(super) lasting_calls: LastingBudget,
    /// Maximum number of connections of a port.
    pub(crate) connections_max: usize,
    /// Maximum number of HTTP/2 streams of a connection. It exceeds the calls that the budgets
    /// admit, and so limits only the responses that a client does not read.
    pub(crate) streams_max: u32,
}

impl Budgets {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let limit = MemoryShares::of(config.memory_bytes.or_else(memory_limit_bytes));
        let quota_bytes = config
            .quota_bytes
            .unwrap_or_else(ServerConfig::default_quota_bytes);
        let client_bytes = client_bytes(limit.memory_bytes as u64, quota_bytes);
        // Responses, idle connections, and lasting calls each get two sixteenths, watchers three,
        // and requests seven.
        let shares = MemoryShares::of(Some(client_bytes));
        let sixteenth = shares.memory_bytes / 16;
        // The half for large requests must fit the largest message, which has twice the size as
        // JSON.
        let request_bytes = (7 * sixteenth).max(6 * config.message_bytes_max());
        Self {
            requests: RequestBudget::new(request_bytes),
            responses: ResponseBudget::new(shares.response_bytes),
            watchers: LastingBudget::new(3 * sixteenth),
            lasting_calls: LastingBudget::new(2 * sixteenth),
            connections_max: shares.connections.min(config.connections_max),
            streams_max: u32::try_from(shares.memory_bytes / CALL_BYTES).unwrap_or(u32::MAX),
        }
    }
}

/// Returns the memory for all budgets together: the limit `memory_bytes`, without the quota, and
/// without an eighth for the program and the cache of the log. A quota above half of the limit is
/// unsafe anyway, and counts as half.
fn client_bytes(memory_bytes: u64, quota_bytes: u64) -> u64 {
    memory_bytes - memory_bytes / 8 - quota_bytes.min(memory_bytes / 2)
}

/// A budget for memory that a client may hold indefinitely, with a permit for each byte.
#[derive(Clone)]
pub(crate) struct LastingBudget(Arc<Semaphore>);

impl LastingBudget {
    fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS))))
    }

    /// Reserves `bytes`, or fails with "too many requests".
    pub(crate) fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
        let bytes = u32::try_from(bytes).map_err(|_| too_many_requests())?;
        let permit = self.0.clone().try_acquire_many_owned(bytes);
        permit.map_err(|_| too_many_requests())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::quota::quota_within;

    /// The buffers of an idle connection.
    const CONNECTION_BYTES: usize = 32 << 10;

    #[test]
    fn all_budgets_and_default_quota_fit_memory_limit() {
        for memory_bytes in [64_u64 << 20, 256 << 20, 1 << 30, 16 << 30] {
            let quota_bytes = quota_within(memory_bytes);
            let budgets = Budgets::new(&ServerConfig {
                memory_bytes: Some(memory_bytes),
                quota_bytes: Some(quota_bytes),
                ..ServerConfig::default()
            });
            let sum = 2 * budgets.requests.half_bytes()
                + budgets.responses.bytes_max
                + budgets.watchers.0.available_permits()
                + budgets.lasting_calls.0.available_permits()
                + budgets.connections_max * CONNECTION_BYTES;
            let rest_bytes = memory_bytes / 8;
            assert!(
                sum as u64 + quota_bytes + rest_bytes <= memory_bytes,
                "{memory_bytes}: {sum}"
            );
        }
    }
}
