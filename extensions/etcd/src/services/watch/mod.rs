//! etcd's Watch service. Each stream multiplexes many watchers.

mod answer;
mod feed;
mod stream;
mod watchers;

use hyper::body::Incoming;
use hyper::{Request, Response};
use tonic::body::Body;

use crate::member::Member;
use crate::pieces;
use crate::watch::answer::Answers;
use crate::watch::stream::WatchStream;

/// Handles a `Watch` call. If `needs_leader` is true, the stream ends when the member becomes leaderless.
pub(crate) fn answer(member: Member, call: Request<Incoming>, needs_leader: bool) -> Response<Body> {
    let stream = WatchStream::new(member, pieces::requests(call), needs_leader);
    pieces::response(Body::new(Answers::of(stream)))
}
