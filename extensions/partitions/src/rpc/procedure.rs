//! [`Procedure`]: an idempotent RPC that a module defines with its own request and response types.
//!
//! A host that does not know the procedure's id refuses the call.

use quorate_consensus_api::{NodeId, Payload, Time};

use crate::error::Error;
use crate::retry::FailedAttempt;
use crate::router::Router;
use crate::rpc::message::Kind;
use crate::shard::request::encode_with_header;

/// The request of an idempotent RPC. A host may execute a request several times, also after the
/// caller's timeout.
///
/// Register each implementation in `Server::start_procedure`.
pub(crate) trait Procedure: Payload {
    /// The id on the wire. An id is never reused, and a new encoding needs a new id.
    const ID: u16;

    /// The response. Its encoding must fit into a frame of the transport.
    type Output: Payload;

    /// Executes the request on the host of `router`.
    fn serve(self, router: &Router) -> impl Future<Output = Result<Self::Output, Error>> + Send;
}

impl Router {
    /// Executes `request` on `host`, which may be this host. Fails with [`Error::Unavailable`] if
    /// another host has not responded by `deadline`.
    pub(crate) async fn call<P: Procedure>(
        &self,
        host: NodeId,
        request: P,
        deadline: Time,
    ) -> Result<P::Output, Error> {
        Ok(self.attempt_call(host, request, deadline).await?)
    }

    /// Executes `request` like [`call`](Self::call), and also says whether `host` has responded.
    pub(crate) async fn attempt_call<P: Procedure>(
        &self,
        host: NodeId,
        request: P,
        deadline: Time,
    ) -> Result<P::Output, FailedAttempt> {
        if host == self.context.id {
            return Ok(request.serve(self).await?);
        }
        let body = encode_with_header(&[], &request).map_err(Error::unreadable)?;
        drop(request);
        let call = self
            .context
            .rpc
            .call(host, Kind::Procedure(P::ID), body, deadline);
        let response = call.await.map_err(FailedAttempt::without_response)?;
        let output = P::Output::decode(response.outcome?).map_err(|error| {
            Error::refused(format!(
                "the response of host {host} does not decode: {error}"
            ))
        });
        Ok(output?)
    }
}
