//! Responses, and their shares of the budget for responses that clients have not read yet.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate::machine::Index;
use quorate_net::internal::{ResponseBudget, ResponsePermit, SMALL_BYTES_MAX};
use serde_json::json;

use super::error::{GatewayError, json_response};

/// Reserves budget for `bytes`, until the last clone of the result is dropped.
pub(super) fn reserve(bytes: Bytes, budget: &ResponseBudget) -> Result<Bytes, GatewayError> {
    Ok(match permit(bytes.len(), budget)? {
        Some(permit) => Reserved::bytes(bytes, permit),
        None => bytes,
    })
}

/// Reserves budget for the body of `response`, unless it is a stream without a known length.
pub(super) fn reserve_body(
    response: Response,
    budget: &ResponseBudget,
) -> Result<Response, GatewayError> {
    let bytes = response.body().size_hint().exact().unwrap_or(0);
    Ok(match permit(bytes as usize, budget)? {
        Some(permit) => response.map(|content| Body::new(Reserved { content, permit })),
        None => response,
    })
}

/// A small response needs no permit, because a connection has one response at a time.
fn permit(
    bytes: usize,
    budget: &ResponseBudget,
) -> Result<Option<Arc<ResponsePermit>>, GatewayError> {
    if bytes <= SMALL_BYTES_MAX {
        return Ok(None);
    }
    match budget.reserve(bytes) {
        Some(permit) => Ok(Some(Arc::new(permit))),
        None => Err(GatewayError::busy(
            "too many large responses are waiting for their clients",
        )),
    }
}

/// Returns the response to a write whose own response cannot be sent because of `error`. The status
/// stays that of the write, so that the client does not repeat a write that has succeeded.
pub(super) fn without_response(
    status: StatusCode,
    index: Option<Index>,
    error: &GatewayError,
) -> Response {
    let error = error.clone().with_remedy(
        "do not send the request again, except with its Idempotency-Key; read the state instead",
    );
    let mut body = json!({ "response_error": error.description() });
    if let Some(index) = index {
        body["index"] = index.0.into();
    }
    json_response(status, format!("{body}\n"))
}

/// Bytes or a body, with their share of the budget.
struct Reserved<T> {
    content: T,
    permit: Arc<ResponsePermit>,
}

impl Reserved<Bytes> {
    /// Returns bytes that hold `permit`. hyper drops a body before it has written the last bytes.
    fn bytes(content: Bytes, permit: Arc<ResponsePermit>) -> Bytes {
        Bytes::from_owner(Self { content, permit })
    }
}

impl AsRef<[u8]> for Reserved<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl HttpBody for Reserved<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.content).poll_frame(cx);
        frame.map_ok(|frame| frame.map_data(|data| Reserved::bytes(data, self.permit.clone())))
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
