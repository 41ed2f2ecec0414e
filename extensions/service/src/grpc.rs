//! Connects a [server](crate::Service::server) of tonic to the credentials of the cluster's clients.
//!
//! Pass [`OwnListener::connections`](crate::OwnListener::connections) to tonic's
//! `serve_with_incoming_shutdown`, and call [`authorize`] first in each method.

use quorate::client::Permission;
use tonic::transport::server::Connected;
use tonic::{Code, Request, Status};

use crate::gateway::GatewayError;
use crate::gateway::own_listener::{Authorization, Authorizer, Connection};

/// Checks that `request` has the permission `required`, by the client's certificate or by the
/// metadata `authorization: Bearer SECRET`.
pub fn authorize<T>(request: &Request<T>, required: Permission) -> Result<Authorization, Status> {
    let Some(authorizer) = request.extensions().get::<Authorizer>() else {
        return Err(Status::internal(
            "the request does not come from an `OwnListener`; serve its `connections`",
        ));
    };
    let secret = request.metadata().get("authorization");
    let secret = secret.map(tonic::metadata::MetadataValue::as_encoded_bytes);
    authorizer.authorize(secret, required).map_err(status)
}

/// Converts the error of a node. A request that may have taken effect gets the code `UNKNOWN`,
/// which clients do not repeat by themselves. `UNAVAILABLE` means that it had no effect.
pub fn status(error: impl Into<GatewayError>) -> Status {
    let error = error.into();
    let code = match error.status.as_u16() {
        _ if error.may_have_happened => Code::Unknown,
        400 | 422 => Code::InvalidArgument,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        413 | 429 | 507 => Code::ResourceExhausted,
        503 | 504 => Code::Unavailable,
        500.. => Code::Internal,
        _ => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}

impl Connected for Connection {
    type ConnectInfo = Authorizer;

    fn connect_info(&self) -> Authorizer {
        self.authorizer()
    }
}
