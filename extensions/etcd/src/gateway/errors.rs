//! Converts gRPC errors to HTTP responses.
//!
//! etcd 3.6 renamed the fields of errors. Deployed clients read either the old or the new names, so
//! each error has both.

use hyper::header::{HeaderValue, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::gateway::json_response;

/// The status code that gRPC gateways use for a canceled call. No RFC defines it.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// Returns the response to a failed unary call.
pub(super) fn unary(status: &Status) -> Response<Body> {
    let error = json!({"code": i32::from(status.code()), "error": status.message(), "message": status.message()});
    let mut response = json_response(http_status(status.code()), Body::new(error.to_string()));
    if status.code() == Code::Unauthenticated
        && let Ok(challenge) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Returns the response to a streaming call that failed before its first message.
pub(super) fn stream(status: &Status) -> Response<Body> {
    json_response(http_status(status.code()), Body::new(last_line(status)))
}

/// Returns the line that ends a failed stream.
pub(super) fn last_line(status: &Status) -> String {
    let code = i32::from(status.code());
    let http_status = http_status(status.code());
    let error = json!({"error": {
        "code": code,
        "grpc_code": code,
        "http_code": http_status.as_u16(),
        "http_status": http_status.canonical_reason().unwrap_or_default(),
        "message": status.message(),
    }});
    format!("{error}\n")
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => {
            StatusCode::from_u16(CLIENT_CLOSED_REQUEST).unwrap_or(StatusCode::REQUEST_TIMEOUT)
        }
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}
