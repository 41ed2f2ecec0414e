//! Calls that require a leader, which a client requests with the metadata `hasleader: true`.
//!
//! As in etcd, a member without a leader refuses such a call, and ends such a stream once the
//! member is [`Availability::Leaderless`]. The client then tries another member. A unary call that
//! has started continues, and so does the download of a snapshot.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame};
use hyper::{Request, Response};
use tokio::sync::watch::Receiver;
use tonic::Status;
use tonic::body::Body;

use crate::grpc::framing::{PREFIX_BYTES, trailers};
use crate::grpc::methods::is_stream;
use crate::grpc::status::no_leader;
use crate::member::availability::Availability;

/// Returns true if the client of `call` requires a leader.
pub(super) fn is_required<B>(call: &Request<B>) -> bool {
    call.headers()
        .get("hasleader")
        .is_some_and(|value| value == "true")
}

/// Returns true if `call` must be refused instead of waiting for a member that starts. Leases would
/// end during that wait.
pub(super) fn cannot_wait<B>(call: &Request<B>) -> bool {
    call.uri().path() == "/etcdserverpb.Lease/LeaseKeepAlive" && is_required(call)
}

/// Returns `response`. If it is a stream, it ends with "no leader" once the member is leaderless.
pub(super) fn end_without_leader(
    response: Response<Body>,
    service: &str,
    method: &str,
    mut availability: Receiver<Availability>,
) -> Response<Body> {
    let has_ended = response.headers().contains_key(Status::GRPC_STATUS);
    if has_ended || !is_stream(service, method) || method == "Snapshot" {
        return response;
    }
    let leaderless = async move {
        let has_stopped = availability
            .wait_for(|now| *now == Availability::Leaderless)
            .await
            .is_err();
        if has_stopped {
            std::future::pending::<()>().await;
        }
    };
    response.map(|body| {
        Body::new(LeaderStream {
            body: Some(body),
            leaderless: Box::pin(leaderless),
            position: Position::default(),
        })
    })
}

/// The body of a stream that requires a leader.
struct LeaderStream {
    /// The service's body. `None` once the stream has ended.
    body: Option<Body>,
    leaderless: BoxFuture<'static, ()>,
    position: Position,
}

impl HttpBody for LeaderStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else {
            return Poll::Ready(None);
        };
        // A client would report a truncated message instead of the status, and would not retry.
        if this.position.is_between_messages() && this.leaderless.as_mut().poll(cx).is_ready() {
            this.body = None;
            return Poll::Ready(Some(trailers(&no_leader())));
        }
        let frame = ready!(Pin::new(body).poll_frame(cx));
        match frame.as_ref().and_then(|it| it.as_ref().ok()?.data_ref()) {
            Some(data) => this.position.advance(data),
            None => this.body = None,
        }
        Poll::Ready(frame)
    }
}

/// A position in a sequence of gRPC messages.
#[derive(Default)]
struct Position {
    /// Number of bytes of an incomplete prefix.
    prefix_bytes: usize,
    /// The last four bytes of prefixes. A prefix ends with the length of its message.
    length: u32,
    /// Number of bytes that the current message still has after its prefix.
    remaining_bytes: usize,
}

impl Position {
    const fn is_between_messages(&self) -> bool {
        self.prefix_bytes == 0 && self.remaining_bytes == 0
    }

    fn advance(&mut self, mut data: &[u8]) {
        while let Some((byte, rest)) = data.split_first() {
            if self.remaining_bytes > 0 {
                let skipped = self.remaining_bytes.min(data.len());
                self.remaining_bytes -= skipped;
                data = &data[skipped..];
                continue;
            }
            data = rest;
            self.length = (self.length << 8) | u32::from(*byte);
            self.prefix_bytes += 1;
            if self.prefix_bytes == PREFIX_BYTES {
                self.prefix_bytes = 0;
                self.remaining_bytes = self.length as usize;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};
    use tokio::sync::watch::channel;

    use super::*;

    #[tokio::test]
    async fn stream_that_loses_leader_within_message_completes_message() {
        let messages = [0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 7, 7, 0, 0, 0, 0, 1, 7];
        let ends = [5, 12, 18];
        for sent in 1..=messages.len() {
            let frames = messages.map(|byte| Ok::<_, Status>(Frame::data(Bytes::from(vec![byte]))));
            let body = StreamBody::new(stream::iter(frames).chain(stream::pending()));
            let (availability, receiver) = channel(Availability::Available);
            let response = Response::new(Body::new(body));
            let mut body =
                end_without_leader(response, "etcdserverpb.Watch", "Watch", receiver).into_body();
            for _ in 0..sent {
                body.frame().await.unwrap().unwrap();
            }
            availability.send_replace(Availability::Leaderless);
            let rest = body.collect().await.unwrap();
            let status = Status::from_header_map(rest.trailers().unwrap()).unwrap();
            assert_eq!(status.message(), no_leader().message());
            assert_eq!(
                Some(sent + rest.to_bytes().len()),
                ends.into_iter().find(|end| *end >= sent)
            );
        }
    }
}
