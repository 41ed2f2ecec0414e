//! The method `KV.Put`. A generated method would allocate large buffers for each call.

use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{Request, Response};
use quorate_coordination::Transaction;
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
    let request = framing::request(call, member.config().message_bytes_max()).await?;
    let done = put(member, request).await?;
    let mut message = Vec::new();
    framing::begin_message(&done, 0, &mut message)?;
    let frames = [
        Ok::<_, Status>(Frame::data(Bytes::from(message))),
        Ok(framing::ok_trailers()),
    ];
    Ok(framing::response(Body::new(StreamBody::new(
        futures::stream::iter(frames),
    ))))
}

async fn put(member: &MemberHandle, request: PutRequest) -> Result<PutResponse, Status> {
    let bytes = member.check_size(&request).await?;
    let done = member
        .transact_unless_busy(bytes, Transaction::new().then(request::put(request)?))
        .await?;
    Ok(response::put(
        done.answers.into_iter().next(),
        member.header(done.revision),
    ))
}
