//! The method `KV.Put`. A generated method would wait for the end of the request stream, which some clients send in a separate packet.

use bytes::Bytes;
use coordination::Transaction;
use futures::future::join;
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;

use crate::kv::{answer, question};
use crate::member::Member;
use crate::pieces;
use crate::status::check_size;
use crate::wire::{PutRequest, PutResponse};

/// Handles a `Put` call.
pub(crate) async fn answer(member: &Member, call: Request<Incoming>) -> Result<Response<Body>, Status> {
    let mut messages = pieces::requests(call);
    let request = pieces::first(&mut messages).await?;
    // Dropping the request stream before its end would reset the HTTP/2 stream.
    let (done, _) = join(put(member, request), messages.trailers()).await;
    let mut message = Vec::new();
    pieces::begin(&done?, 0, &mut message)?;
    let frames = [Ok(Frame::data(Bytes::from(message))), pieces::end(&Status::ok(""))];
    Ok(pieces::response(Body::new(StreamBody::new(futures::stream::iter(frames)))))
}

async fn put(member: &Member, request: PutRequest) -> Result<PutResponse, Status> {
    check_size(&request)?;
    let done = member.change(Transaction::new().then(question::put(request)?)).await?;
    Ok(answer::put(done.answers.into_iter().next(), member.header(done.revision)))
}
