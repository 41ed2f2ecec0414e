//! The service Watch: streams with many watchers each.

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

/// Answers a call of Watch. If its client needs a leader, the stream ends without one.
pub(crate) fn answer(member: Member, call: Request<Incoming>, needs_leader: bool) -> Response<Body> {
    let stream = WatchStream::new(member, pieces::requests(call), needs_leader);
    pieces::response(Body::new(Answers::of(stream)))
}
