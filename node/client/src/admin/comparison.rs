//! The admin client's side of a comparison of replicas. It writes a random marker in a no-op, and
//! each member computes its digest at that entry.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::Error;
use tokio::time::timeout;

use crate::admin::streaming::{Frame, IDLE_TIMEOUT, StreamingCall};
use crate::admin::{AdminClient, invalid};
use crate::client::remote::Remote;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::digest::ReplicaDigest;
use crate::protocol::message::Reply;
use crate::protocol::wire::{self, HEARTBEAT_INTERVAL, NONCE_BYTES};

/// Time in which a member that sends heartbeats must expect the marker. A silent member fails
/// earlier, and so is not reported as lagging.
const PREPARE_TIMEOUT: Duration = IDLE_TIMEOUT.saturating_add(HEARTBEAT_INTERVAL);

impl AdminClient {
    /// Returns the address and the digest of each member's state, in the order of the configured
    /// addresses. All digests describe the same log position, so replicas with different digests
    /// have diverged. The cluster keeps serving, and each member reads its whole state.
    ///
    /// A state in memory is described by its [`digest`](quorate_consensus_api::StateMachine::digest), or
    /// else by its [canonical snapshot](quorate_consensus_api::Snapshot::write_canonical). A state on disk
    /// is described by [`digest_view`](quorate_node::DiskStateMachine::digest_view).
    ///
    /// # Errors
    /// The errors of [`noop_write`](Self::noop_write), which marks the position.
    pub async fn digests(&self) -> Result<Vec<(&str, Result<ReplicaDigest, Error>)>, Error> {
        let marker = wire::nonce().map_err(|error| Error::Refused {
            reason: error.to_string(),
        })?;
        let calls = join_all(
            self.members
                .iter()
                .map(|(address, remote)| prepare(address, remote, marker)),
        )
        .await;
        if calls.iter().any(Result::is_ok) {
            // A repetition does no harm, because every member uses the first entry with the marker.
            let mark = || self.noop_write(Bytes::copy_from_slice(&marker));
            match mark().await {
                Err(error) if error.may_have_happened() => mark().await?,
                marked => marked?,
            }
        }
        let digests = join_all(calls.into_iter().map(async |call| receive(call?).await)).await;
        Ok(self
            .members
            .iter()
            .map(|(address, _)| address.as_str())
            .zip(digests)
            .collect())
    }

    /// Makes the cluster compare its replicas now, and act on the result. Returns once that
    /// comparison has begun.
    ///
    /// # Errors
    /// The errors of [`noop_write`](Self::noop_write).
    pub async fn begin_comparison(&self) -> Result<(), Error> {
        self.change(AdminCall::BeginComparison).await
    }

    /// Declares the state of the client's only member to be right. See
    /// [`Node::trust_state`](quorate_node::Node::trust_state).
    ///
    /// # Errors
    /// The errors of that method; [`Error::Refused`] if this client has several addresses, or may
    /// not administer.
    pub async fn trust_state(&self) -> Result<bool, Error> {
        if self.members.len() != 1 {
            let reason = "give the client only the address of the node that is right".to_owned();
            return Err(Error::Refused { reason });
        }
        Ok(self.send_call(AdminCall::TrustState).await?.first() == Some(&1))
    }
}

/// Returns once the member expects `marker`.
async fn prepare<'a>(
    address: &'a str,
    remote: &Remote,
    marker: [u8; NONCE_BYTES],
) -> Result<StreamingCall<'a>, Error> {
    let mut call = StreamingCall::begin(address, remote, AdminCall::Digest { marker }).await?;
    match timeout(PREPARE_TIMEOUT, call.next()).await {
        Ok(Ok(Frame::Chunk(_))) => Ok(call),
        Ok(Ok(Frame::Reply(Err(error)))) => Err(error),
        Ok(Ok(Frame::Reply(Ok(_)))) => Err(Error::unreachable(address, "its response is invalid")),
        Ok(Err(problem)) => Err(problem.into_error(address)),
        Err(_) => Err(Error::Lagging {
            waited: PREPARE_TIMEOUT,
        }),
    }
}

/// Waits for the digest that the member sends as the reply to `call`.
async fn receive(mut call: StreamingCall<'_>) -> Result<ReplicaDigest, Error> {
    match call.next().await {
        Ok(Frame::Reply(Ok(Reply::Query(response)))) => {
            ReplicaDigest::decode(response).map_err(invalid)
        }
        Ok(Frame::Reply(Err(error))) => Err(error),
        Ok(_) => Err(Error::unreachable(call.address, "its response is invalid")),
        Err(problem) => Err(problem.into_error(call.address)),
    }
}
