//! [`GuardedBody`]: ends a streamed response once a reload has removed the secret of its request.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use quorate_net::internal::{Grant, Revocation};

/// A body that fails once its grant is revoked, which closes its connection. The grant covers only
/// this response, because a proxy sends the requests of many clients on the same connection.
pub(super) struct GuardedBody {
    body: Body,
    revocation: Revocation,
}

impl GuardedBody {
    /// Guards the body of `response`, unless that body is complete already.
    pub(super) fn wrap(response: Response, grant: Grant) -> Response {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let revocation = Revocation::of(grant);
        response.map(|body| Body::new(Self { body, revocation }))
    }
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.revocation.check(cx).map_err(axum::Error::new)?;
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
