//! Responses: their shares of the budget for responses that clients have not read yet, and their
//! end once their secret is removed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate::machine::Index;
use quorate_net::internal::{ResponseBudget, ResponsePermit, Revocation, SMALL_BYTES_MAX};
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
    let Some(permit) = permit(bytes as usize, budget)? else {
        return Ok(response);
    };
    Ok(Intercepted::wrap(response, move |body, cx| {
        let frame = body.poll_frame(cx);
        frame.map_ok(|frame| frame.map_data(|data| Reserved::bytes(data, permit.clone())))
    }))
}

/// Makes the body of `response` fail at `revocation`, which closes its connection. This covers only
/// one response, because a proxy sends the requests of many clients on the same connection.
pub(super) fn guard_body(response: Response, mut revocation: Revocation) -> Response {
    Intercepted::wrap(response, move |body, cx| {
        revocation.check(cx).map_err(axum::Error::new)?;
        body.poll_frame(cx)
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

/// Bytes with their share of the budget.
struct Reserved {
    content: Bytes,
    _permit: Arc<ResponsePermit>,
}

impl Reserved {
    /// Returns bytes that hold `permit`. hyper drops a body before it has written the last bytes.
    fn bytes(content: Bytes, permit: Arc<ResponsePermit>) -> Bytes {
        Bytes::from_owner(Self {
            content,
            _permit: permit,
        })
    }
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

type PolledFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// A body whose frames are polled through `poll`. It keeps the length of `body`.
struct Intercepted<F> {
    body: Body,
    poll: F,
}

impl<F> Intercepted<F>
where
    F: FnMut(Pin<&mut Body>, &mut Context<'_>) -> PolledFrame + Send + Unpin + 'static,
{
    fn wrap(response: Response, poll: F) -> Response {
        response.map(|body| Body::new(Self { body, poll }))
    }
}

impl<F> HttpBody for Intercepted<F>
where
    F: FnMut(Pin<&mut Body>, &mut Context<'_>) -> PolledFrame + Unpin,
{
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let Self { body, poll } = self.get_mut();
        poll(Pin::new(body), cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
