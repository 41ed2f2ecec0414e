//! etcd's Watch service. Each stream multiplexes many watchers.

mod batch;
mod body;
mod feed;
mod stream;
mod watchers;

use hyper::{Request, Response};
use tonic::body::Body;

use crate::grpc::framing;
use crate::member::MemberHandle;
use crate::services::watch::body::WatchBody;
use crate::services::watch::stream::WatchStream;

/// Handles a `Watch` call. If `needs_leader` is true, the stream ends when the member becomes
/// leaderless.
pub(crate) fn handle(
    member: MemberHandle,
    call: Request<Body>,
    needs_leader: bool,
) -> Response<Body> {
    let requests = framing::requests(call, member.config().message_bytes_max());
    let stream = WatchStream::new(member, requests, needs_leader);
    framing::response(Body::new(WatchBody::new(stream)))
}
