//! The ceiling: a no-op gRPC server that gives an upper bound for throughput. It uses the same crates as a member and, like a
//! member, a single thread.
//! It responds to puts and gets immediately and stores nothing. For each put, all its watchers get the same event, which is encoded once.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::pin;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate_etcd::wire::{
    Event, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader, WatchResponse,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::buffered_stream::BufferedStream;
use crate::client::{VALUE, WATCHERS};
use crate::majority::Majority;
use crate::{Failure, process};

/// Response header with the same encoded length as a member's.
const HEADER: ResponseHeader =
    ResponseHeader { cluster_id: u64::MAX, member_id: u64::MAX, revision: 100_000, raft_term: 1 };

/// Number of completed puts.
static PUTS: LazyLock<watch::Sender<usize>> = LazyLock::new(watch::Sender::default);

/// Returns the storage that syncs the value of each put before the response, if this server has any.
fn majority() -> MutexGuard<'static, Option<Majority>> {
    static MAJORITY: Mutex<Option<Majority>> = Mutex::new(None);
    MAJORITY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reports the listening port to the parent process, and serves until the benchmark ends.
pub async fn serve(storage: Option<Majority>) -> Result<(), Failure> {
    *majority() = storage;
    let (listener, mut commands) = (TcpListener::bind("127.0.0.1:0").await?, process::requests());
    process::respond(listener.local_addr()?.port());
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(connection(accepted?.0))),
            None = commands.recv() => return Ok(()),
        }
    }
}

async fn connection(stream: TcpStream) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    let buffered_stream = BufferedStream::new(stream);
    let io = TokioIo::new(buffered_stream.clone());
    let connection = Builder::new(TokioExecutor::new()).serve_connection(io, service_fn(handle));
    buffered_stream.drive(pin!(connection)).await
}

async fn handle(request: hyper::Request<Incoming>) -> Result<hyper::Response<Body>, Infallible> {
    if request.uri().path().ends_with("/Watch") {
        return Ok(watch(request));
    }
    let put = |put: PutRequest| {
        majority().as_mut().map_or(Ok(()), |majority| majority.store(&put.value))?;
        PUTS.send_modify(|puts| *puts += 1);
        Ok(PutResponse { header: Some(HEADER), prev_kv: None })
    };
    let get = |get: RangeRequest| {
        let pair = KeyValue { key: get.key, value: Bytes::from_static(VALUE), ..KeyValue::default() };
        Ok(RangeResponse { header: Some(HEADER), kvs: vec![pair], more: false, count: 1 })
    };
    Ok(if request.uri().path().ends_with("/Put") {
        Grpc::new(ProstCodec::default()).unary(Immediate(put), request).await
    } else {
        Grpc::new(ProstCodec::default()).unary(Immediate(get), request).await
    })
}

/// Serves a watch stream. Like a member, sends each watcher all puts since its last message in a single message.
fn watch(call: hyper::Request<Incoming>) -> hyper::Response<Body> {
    let watchers =
        call.headers().get(WATCHERS).and_then(|count| count.to_str().ok()?.parse().ok()).unwrap_or(1);
    let pair = KeyValue {
        key: "watched/1000".into(),
        value: Bytes::from_static(VALUE),
        create_revision: HEADER.revision,
        mod_revision: HEADER.revision,
        version: 1,
        lease: 0,
    };
    let events = vec![Event { kv: Some(pair), ..Event::default() }];
    let event = WatchResponse { events, ..WatchResponse::default() }.encode_to_vec();
    let header = WatchResponse { header: Some(HEADER), ..WatchResponse::default() }.encode_to_vec();
    let message = move |events: usize| {
        let bytes = (header.len() + events * event.len()) as u32;
        let mut frame = [&[0][..], &bytes.to_be_bytes(), &header].concat();
        frame.reserve(bytes as usize);
        (0..events).for_each(|_| frame.extend_from_slice(&event));
        stream::repeat(Bytes::from(frame)).take(watchers)
    };
    let created = message(0);
    let mut puts = PUTS.subscribe();
    let seen = *puts.borrow_and_update();
    let new_puts = stream::unfold((puts, seen), |(mut puts, seen)| async move {
        let now = *puts.wait_for(|now| *now > seen).await.ok()?;
        Some((now - seen, (puts, now)))
    });
    tokio::spawn(call.into_body().collect());
    let frames = created.chain(new_puts.flat_map(message)).map(|bytes| Ok::<_, Status>(Frame::data(bytes)));
    let mut response = hyper::Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// A unary gRPC method that responds without awaiting anything.
struct Immediate<Q, A>(fn(Q) -> io::Result<A>);

impl<Q, A> Service<Request<Q>> for Immediate<Q, A> {
    type Response = Response<A>;
    type Error = Status;
    type Future = Ready<Result<Response<A>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        ready(self.0(request.into_inner()).map(Response::new).map_err(Status::from))
    }
}
