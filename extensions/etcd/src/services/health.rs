//! The standard gRPC health service.

use std::pin::Pin;

use futures::{Stream, StreamExt, stream};
use tonic::{Request, Response, Status, async_trait};

use crate::member::MemberHandle;
use crate::wire::health::health_check_response::ServingStatus;
use crate::wire::health::health_server::Health;
use crate::wire::health::{HealthCheckRequest, HealthCheckResponse};

/// Returns the serving status. Only the server as a whole has a status, under the empty service
/// name.
fn serving_status(request: Request<HealthCheckRequest>) -> Result<HealthCheckResponse, Status> {
    if !request.into_inner().service.is_empty() {
        return Err(Status::not_found("unknown service"));
    }
    Ok(HealthCheckResponse {
        status: ServingStatus::Serving.into(),
    })
}

#[async_trait]
impl Health for MemberHandle {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        serving_status(request).map(Response::new)
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    /// Sends `SERVING` once. The status does not change while the stream is open.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let now = stream::iter([Ok(serving_status(request)?)]);
        Ok(Response::new(Box::pin(now.chain(stream::pending()))))
    }
}
