//! The limits of requests. Each member checks the requests of its own clients, so members may have
//! different limits.

use quorate_coordination::Transaction;
use tonic::Status;

use crate::grpc::status::{from_store_refusal, too_large};
use crate::member::{LOCAL, MemberHandle};
use crate::state::State;

/// Maximum size of a request before the version with raised limits is agreed, in bytes.
const PORTABLE_BYTES_MAX: usize = 7 << 20;

impl MemberHandle {
    /// Rejects an oversized write before it reaches the log. Returns its size in bytes.
    pub(crate) async fn check_size(&self, request: &impl prost::Message) -> Result<usize, Status> {
        self.check_bytes(request.encoded_len()).await
    }

    /// Rejects a write of `bytes` if it is oversized. Returns `bytes`.
    pub(crate) async fn check_bytes(&self, bytes: usize) -> Result<usize, Status> {
        let fits = bytes <= self.config().request_bytes_max
            && (bytes <= PORTABLE_BYTES_MAX || self.read(LOCAL, State::has_raised_limits).await?);
        if fits { Ok(bytes) } else { Err(too_large()) }
    }

    /// Rejects an invalid or overlong transaction before it reaches the log.
    pub(super) fn check_transaction(&self, transaction: &Transaction) -> Result<(), Status> {
        let checked = transaction.check_with_limit(self.config().transaction_operations_max);
        checked.map_err(|refusal| from_store_refusal(&refusal))
    }
}
