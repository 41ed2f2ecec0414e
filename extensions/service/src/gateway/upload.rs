//! [`Upload`]: receives the body of a request within the limits of the gateway.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::EXPECT;
use bytes::Bytes;
use futures::StreamExt;
use quorate_net::internal::{RequestBudget, RequestPermit, SMALL_BYTES_MAX};
use tokio::time::timeout;

use super::error::GatewayError;

/// The limits of all bodies.
pub(super) struct UploadLimits {
    pub(super) body_bytes_max: usize,
    pub(super) budget: RequestBudget,
    /// Timeout of waiting for the budget.
    pub(super) budget_timeout: Duration,
    /// Timeout of receiving the first 64 KiB of a body, and of receiving the remainder.
    pub(super) io_timeout: Duration,
}

/// The body of a request, while the client sends it.
pub(super) struct Upload<'a> {
    limits: &'a UploadLimits,
    chunks: BodyDataStream,
    /// The `Content-Length`, which a chunked body lacks.
    declared_bytes: Option<usize>,
    /// False while the client waits for `100 Continue`, and once the upload has failed.
    is_sending: bool,
}

impl<'a> Upload<'a> {
    /// Takes the body out of `request`.
    pub(super) fn take(request: &mut Request, limits: &'a UploadLimits) -> Self {
        let body: Body = std::mem::take(request.body_mut());
        let declared = body.size_hint().exact();
        Self {
            limits,
            chunks: body.into_data_stream(),
            declared_bytes: declared.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)),
            is_sending: !request.headers().contains_key(EXPECT),
        }
    }

    /// Returns the whole body with its share of the budget. As on the client port, a body reserves
    /// budget only after its first 64 KiB, so that headers alone cannot exhaust the budget.
    pub(super) async fn receive(&mut self) -> Result<(Bytes, RequestPermit), GatewayError> {
        let bytes_max = self.limits.body_bytes_max;
        let too_large = || {
            let cause = format!("the body takes more than {bytes_max} bytes");
            GatewayError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", cause)
                .with_remedy("send less, or raise the members' command_bytes_max")
        };
        if self.declared_bytes > Some(bytes_max) {
            return Err(too_large());
        }
        let mut body = Vec::new();
        let is_complete = self.read(&mut body, SMALL_BYTES_MAX).await?;
        let expected_bytes = if is_complete {
            body.len()
        } else {
            self.declared_bytes.unwrap_or(bytes_max)
        };
        let reserved = self.limits.budget.reserve(expected_bytes);
        let Ok(Some(permit)) = timeout(self.limits.budget_timeout, reserved).await else {
            return Err(GatewayError::busy("too many requests are in flight"));
        };
        if !is_complete && !self.read(&mut body, bytes_max).await? {
            return Err(too_large());
        }
        Ok((body.into(), permit))
    }

    /// Reads until the body ends or exceeds `bytes_max`. Returns whether it has ended.
    async fn read(&mut self, body: &mut Vec<u8>, bytes_max: usize) -> Result<bool, GatewayError> {
        let io_timeout = self.limits.io_timeout;
        let read = async {
            while body.len() <= bytes_max {
                match self.chunks.next().await {
                    Some(Ok(chunk)) => body.extend_from_slice(&chunk),
                    Some(Err(error)) => {
                        return Err(GatewayError::invalid(format!(
                            "the body is broken: {error}"
                        )));
                    }
                    None => return Ok(true),
                }
            }
            Ok(false)
        };
        let has_ended = timeout(io_timeout, read).await.unwrap_or_else(|_| {
            let cause = format!("the body did not arrive within {io_timeout:?}");
            let error = GatewayError::new(StatusCode::REQUEST_TIMEOUT, "slow_body", cause);
            Err(error.with_remedy("try again"))
        });
        self.is_sending = matches!(has_ended, Ok(false));
        has_ended
    }

    /// Discards the remainder of a refused body. Closing a socket with unread bytes resets the
    /// connection, and the client would not see the refusal.
    pub(super) async fn discard(mut self) {
        if self.is_sending {
            let discard = async { while let Some(Ok(_)) = self.chunks.next().await {} };
            let _ = timeout(self.limits.io_timeout, discard).await;
        }
    }
}
