//! The ceiling: one server of the same crates, on one thread as a member is. It answers puts and gets at once, and keeps nothing.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_etcd::wire::{KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader};
use tokio::net::{TcpListener, TcpStream};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::client::VALUE;
use crate::outbox::Outbox;
use crate::{Failure, process};

/// As long as a member's.
const HEADER: ResponseHeader =
    ResponseHeader { cluster_id: u64::MAX, member_id: u64::MAX, revision: 100_000, raft_term: 1 };

/// Tells its port, and serves until the benchmark ends.
pub async fn serve() -> Result<(), Failure> {
    let (listener, mut orders) = (TcpListener::bind("127.0.0.1:0").await?, process::orders());
    process::answer(listener.local_addr()?.port());
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(connection(accepted?.0))),
            None = orders.recv() => return Ok(()),
        }
    }
}

async fn connection(stream: TcpStream) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    let outbox = Outbox::new(stream);
    let io = TokioIo::new(outbox.clone());
    let connection = Builder::new(TokioExecutor::new()).serve_connection(io, service_fn(answer));
    outbox.drive(pin!(connection)).await
}

async fn answer(request: hyper::Request<Incoming>) -> Result<hyper::Response<Body>, Infallible> {
    let put = |_: PutRequest| PutResponse { header: Some(HEADER), prev_kv: None };
    let get = |get: RangeRequest| {
        let pair = KeyValue { key: get.key, value: Bytes::from_static(VALUE), ..KeyValue::default() };
        RangeResponse { header: Some(HEADER), kvs: vec![pair], more: false, count: 1 }
    };
    Ok(if request.uri().path().ends_with("/Put") {
        Grpc::new(ProstCodec::default()).unary(AtOnce(put), request).await
    } else {
        Grpc::new(ProstCodec::default()).unary(AtOnce(get), request).await
    })
}

/// A method that waits for nothing.
struct AtOnce<Q, A>(fn(Q) -> A);

impl<Q, A> Service<Request<Q>> for AtOnce<Q, A> {
    type Response = Response<A>;
    type Error = Status;
    type Future = Ready<Result<Response<A>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        ready(Ok(Response::new(self.0(request.into_inner()))))
    }
}
