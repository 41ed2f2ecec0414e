//! Decodes the requests of clients within their limits, and limits the memory of the decoded
//! requests that wait.

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{DecodeBudget, Error, Payload};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum decoded size in bytes of all waiting requests. A larger request waits alone.
const WAITING_BYTES_MAX: usize = DecodeBudget::BYTES_MIN;
/// The decoded size in bytes up to which a request needs no permit.
const UNCOUNTED_BYTES_MAX: usize = 1 << 10;

/// The remedy for a command or query that does not decode.
const OTHER_TYPES: &str =
    "check that the node's program is as new as the client's, and has the same types";

/// Decodes the command or query of a client. Returns it with its decoded size in bytes.
///
/// # Errors
/// [`Error::Refused`] if the request is malformed or exceeds a limit. The reason names `subject`.
pub fn decode_request<T: Payload>(subject: &str, bytes: Bytes) -> Result<(T, usize), Error> {
    let budget = DecodeBudget::new(bytes.len());
    let reason = match T::decode_limited(bytes, &budget) {
        Ok(request) => return Ok((request, budget.decoded_bytes())),
        Err(error) if budget.exceeded().is_some() => {
            format!("the {subject} exceeds a limit: {error}")
        }
        Err(error) => format!("the {subject} does not decode: {error}; {OTHER_TYPES}"),
    };
    Err(Error::Refused { reason })
}

/// The memory of the requests that wait in decoded form, such as queries. The budgets of the ports
/// count only the encoding, which may be a hundred times smaller.
///
/// It is apart from the node's request budget, because its holders wait for that budget.
pub(crate) struct DecodedMemory(Arc<Semaphore>);

/// The memory of a decoded request that waits. Dropping the permit releases the memory.
#[derive(Debug)]
#[must_use]
pub struct DecodedPermit {
    _permit: Option<OwnedSemaphorePermit>,
}

impl DecodedMemory {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(WAITING_BYTES_MAX)))
    }

    /// Reserves `bytes`, or fails with [`Error::Busy`]. Waiting would keep the request in memory.
    #[inline]
    pub(crate) fn reserve(&self, bytes: usize) -> Result<DecodedPermit, Error> {
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(DecodedPermit { _permit: None });
        }
        let bytes = bytes.min(WAITING_BYTES_MAX) as u32;
        match self.0.clone().try_acquire_many_owned(bytes) {
            Ok(permit) => Ok(DecodedPermit {
                _permit: Some(permit),
            }),
            Err(_) => Err(Error::Busy {
                bytes_max: WAITING_BYTES_MAX,
            }),
        }
    }
}
