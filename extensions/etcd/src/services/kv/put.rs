//! The method `KV.Put`. A generated method would wait for the end of the request stream, which some
//! clients send in a separate packet.

use bytes::Bytes;
use coordination::Transaction;
use futures::future::join;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;

use crate::grpc::framing;
use crate::member::MemberHandle;
use crate::services::kv::{request, response};
use crate::wire::{PutRequest, PutResponse};

/// Handles a `Put` call.
pub(crate) async fn handle(
    member: &MemberHandle,
    call: Request<Body>,
) -> Result<Response<Body>, Status> {
    let mut messages = framing::requests(call, member.config().message_bytes_max());
    let request = framing::first_message(&mut messages).await?;
    // Dropping the request stream before its end would reset the HTTP/2 stream.
    let (done, _) = join(put(member, request), messages.trailers()).await;
    let mut message = Vec::new();
    framing::begin_message(&done?, 0, &mut message)?;
    let frames = [
        Ok(Frame::data(Bytes::from(message))),
        framing::trailers(&Status::ok("")),
    ];
    Ok(framing::response(Body::new(StreamBody::new(
        futures::stream::iter(frames),
    ))))
}

async fn put(member: &MemberHandle, request: PutRequest) -> Result<PutResponse, Status> {
    member.check_size(&request).await?;
    let done = member
        .transact(Transaction::new().then(request::put(request)?))
        .await?;
    Ok(response::put(
        done.answers.into_iter().next(),
        member.header(done.revision),
    ))
}
