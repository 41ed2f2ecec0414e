//! [`ChargedBody`]: the body of a request, and the charge for the memory into which it is read.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use quorate_net::internal::{RequestCharge, STALL_TIMEOUT};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::grpc::status::{stream_overloaded, too_many_requests};
use crate::intake::budgets::Budgets;

/// Size up to which a buffer needs no charge, because the estimate of a call includes it.
pub(super) const UNCHARGED_BYTES: usize = 1 << 10;

/// The body of a request, with its share of the budget for requests. A method fails with "too many
/// requests" if the budget has no room, or if the client [stalls](RequestCharge::stalled).
pub(crate) struct ChargedBody {
    body: Body,
    charge: RequestCharge,
    /// The part of `charge` that is for the caller's buffer.
    buffer_bytes: usize,
    /// Returns the status of a refusal.
    refusal: fn() -> Status,
}

impl ChargedBody {
    pub(crate) fn new(body: Body, budgets: &Budgets) -> Self {
        Self {
            body,
            charge: RequestCharge::new(budgets.requests.clone()),
            buffer_bytes: 0,
            refusal: too_many_requests,
        }
    }

    /// Makes refusals end a stream of requests in a way that lets the client reopen the stream.
    pub(crate) fn for_stream(mut self) -> Self {
        self.refusal = stream_overloaded;
        self
    }

    /// Returns the number of bytes that the client has announced and not sent yet.
    pub(crate) fn announced_bytes(&self) -> usize {
        usize::try_from(self.body.size_hint().lower()).unwrap_or(usize::MAX)
    }

    pub(super) fn charged_bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Returns the next chunk, or `None` at the end. Cancel safe.
    pub(crate) async fn next_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        let frame = tokio::select! {
            biased;
            frame = self.body.frame() => frame.transpose()?,
            () = self.charge.stalled() => return Err((self.refusal)()),
        };
        // Any other frame has the trailers, which end the body.
        let chunk = frame.and_then(|frame| frame.into_data().ok());
        self.charge
            .record_progress(chunk.as_ref().map_or(0, Bytes::len));
        Ok(chunk)
    }

    /// Completes when the client must give up the charge.
    pub(super) fn stalled(&self) -> impl Future<Output = ()> + use<> {
        self.charge.stalled()
    }

    /// Waits for the end of the body, and drops the body even if it has further data.
    pub(super) async fn end(&mut self) {
        while !self.body.is_end_stream()
            && matches!(self.next_chunk().await, Ok(Some(chunk)) if chunk.is_empty())
        {}
        self.body = Body::empty();
    }

    /// Releases the charge, and reads the rest of the body without storing it. A client of HTTP/1
    /// would lose the response if the connection closed while it sends.
    pub(crate) async fn discard(mut self) {
        self.release();
        let discard = async { while let Ok(Some(_)) = self.next_chunk().await {} };
        let _ = timeout(STALL_TIMEOUT, discard).await;
    }

    /// Adds `bytes` to the charge.
    pub(crate) fn charge_more(&mut self, bytes: usize) -> Result<(), Status> {
        let has_room = self.charge.try_resize(self.charge.bytes() + bytes);
        has_room.then_some(()).ok_or_else(self.refusal)
    }

    /// Raises the charge for the caller's buffer to `bytes`.
    pub(crate) fn charge_buffer(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes > self.buffer_bytes.max(UNCHARGED_BYTES) {
            self.charge_more(bytes - self.buffer_bytes)?;
            self.buffer_bytes = bytes;
        }
        Ok(())
    }

    /// Charges and allocates a capacity of `bytes` for `buffer`, unless it has that capacity.
    pub(crate) fn reserve(&mut self, buffer: &mut BytesMut, bytes: usize) -> Result<(), Status> {
        if bytes > buffer.capacity() {
            self.charge_buffer(bytes)?;
            // `BytesMut::reserve` may allocate more than is charged.
            let mut larger = BytesMut::with_capacity(bytes);
            larger.extend_from_slice(buffer);
            *buffer = larger;
        }
        Ok(())
    }

    /// Appends `chunk` to `buffer`, and doubles the capacity of a full buffer.
    pub(crate) fn append(&mut self, buffer: &mut BytesMut, chunk: &[u8]) -> Result<(), Status> {
        let bytes = buffer.len() + chunk.len();
        if bytes > buffer.capacity() {
            self.reserve(buffer, bytes.max(2 * buffer.len()))?;
        }
        buffer.extend_from_slice(chunk);
        Ok(())
    }

    /// Releases the whole charge.
    pub(crate) fn release(&mut self) {
        self.charge.try_resize(0);
        self.buffer_bytes = 0;
    }
}
