//! etcd's JSON gateway: the gRPC API as `POST /v3/...` with JSON bodies.
//!
//! The gateway translates each request into a gRPC call, and passes the call to the services in
//! this process. Both interfaces therefore have the same authentication, limits, errors and
//! metrics. The translation is driven by the descriptors of the files in `proto`.
//!
//! ```text
//! HTTP request ─► access ─► requests (from_json) ─► gRPC services ─► responses (to_json) ─► HTTP response
//! ```

mod access;
mod errors;
mod from_json;
mod requests;
mod responses;
mod schema;
#[cfg(test)]
mod tests;
mod to_json;

use std::time::Duration;

use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, UPGRADE};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Version};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

pub(crate) use crate::gateway::access::{Client, site_refusal};
use crate::gateway::responses::before;
use crate::intake::ChargedBody;
use crate::member::MemberHandle;

/// The path prefixes of the gateway. Clients of etcd 3.3 use `/v3beta/`.
const PREFIXES: [&str; 2] = ["/v3/", "/v3beta/"];
/// The prefix of the HTTP headers that carry gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// The header with the timeout of a call.
const TIMEOUT: &str = "grpc-timeout";

/// Returns true if the gateway is enabled and `path` belongs to it.
pub(crate) fn serves(member: &MemberHandle, path: &str) -> bool {
    member.config().grpc_gateway && without_prefix(path).is_some()
}

fn without_prefix(path: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))
}

/// Handles a request for a path that the gateway [`serves`], and that has no [`site_refusal`].
/// `services` executes a gRPC call.
pub(crate) async fn handle<F: Future<Output = Response<Body>>>(
    member: &MemberHandle,
    client: Client,
    request: Request<Body>,
    services: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    if let Some(refusal) = access::refusal(member, client) {
        return refusal;
    }
    let cors = access::cors_headers(member.config(), request.headers());
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::empty())
    } else {
        call(member, request, services)
            .await
            .unwrap_or_else(|status| errors::unary(&status))
    };
    response.headers_mut().extend(cors);
    response
}

/// Translates the request, executes it, and translates the response.
async fn call<F: Future<Output = Response<Body>>>(
    member: &MemberHandle,
    request: Request<Body>,
    services: impl FnOnce(Request<Body>) -> F,
) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let method = schema::method(without_prefix(head.uri.path()).unwrap_or_default())?;
    let upgrade = head.headers.get(UPGRADE);
    if upgrade.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket")) {
        return Err(Status::unimplemented(
            "WebSocket is not supported; send a POST to this path and read the response line by line, or use gRPC",
        ));
    }
    if head.method != Method::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }
    let deadline = deadline(&head.headers)?;
    // Base64 adds a third to the size of a message, and field names add some more.
    let json_bytes_max = 2 * member.config().message_bytes_max();
    let mut body = ChargedBody::new(body, member.budgets());
    let messages = if method.is_client_streaming() {
        requests::stream(body, method.input(), json_bytes_max)
    } else {
        let read = requests::unary(&mut body, method.input(), json_bytes_max);
        let message = before(deadline, read).await?;
        if message.is_err() && head.version < Version::HTTP_2 {
            body.discard().await;
        } else {
            // The gRPC call has its own charge.
            drop(body);
        }
        message?
    };
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut call = Request::post(path)
        .body(messages)
        .map_err(|error| Status::internal(error.to_string()))?;
    *call.headers_mut() = metadata(&head.headers);
    let response = async {
        let response = before(deadline, services(call)).await?;
        responses::translate(response, &method, deadline).await
    };
    match response.await {
        Err(status) if method.is_server_streaming() => Ok(errors::stream(&status)),
        response => response,
    }
}

/// Returns the headers of the gRPC call.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let key = name
            .as_str()
            .strip_prefix(METADATA_PREFIX)
            .filter(|key| !key.starts_with("grpc-"));
        if let Some(Ok(key)) = key.map(str::parse::<HeaderName>) {
            metadata.insert(key, value.clone());
        }
    }
    if let Some(token) = headers.get(AUTHORIZATION) {
        metadata.insert(AUTHORIZATION, token.clone());
    }
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata
}

/// Returns the deadline that the header `Grpc-Timeout` sets. A timeout of 0 means no deadline.
fn deadline(headers: &HeaderMap) -> Result<Option<Instant>, Status> {
    let Some(value) = headers.get(TIMEOUT) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    let timeout = parse_timeout(&text);
    let timeout =
        timeout.ok_or_else(|| Status::invalid_argument(format!("invalid grpc-timeout: {text}")))?;
    if timeout.is_zero() {
        return Ok(None);
    }
    Ok(Instant::now().checked_add(timeout))
}

/// Parses a timeout in gRPC's format, such as `500m` for 500 ms.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (amount, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(amount.parse().ok()?)
}

/// Returns a response with this status, content type and body.
fn response(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns a response with a JSON body.
fn json_response(status: StatusCode, body: Body) -> Response<Body> {
    response(status, "application/json", body)
}
