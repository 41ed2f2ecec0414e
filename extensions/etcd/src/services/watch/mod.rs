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

/// Handles a `Watch` call.
pub(crate) fn handle(member: MemberHandle, call: Request<Body>) -> Response<Body> {
    let requests = framing::requests(call, member.config().message_bytes_max());
    let stream = WatchStream::new(member, requests);
    framing::response(Body::new(WatchBody::new(stream)))
}
