//! Connects a [server](crate::Service::server) of tonic to the credentials of the cluster's clients.
//!
//! [`serve`] checks each call, so a method needs no check of its own.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http;
use bytes::Bytes;
use futures::future::{BoxFuture, Fuse};
use futures::{FutureExt, TryStreamExt};
use hyper::body::Frame;
use quorate::client::Permission;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tonic::{Code, Request, Status};

use crate::ServiceError;
use crate::gateway::GatewayError;
use crate::gateway::own_listener::{Authorization, Authorizer, Connection, OwnListener};

/// Runs `service` on `listener` until the member stops, and then completes the calls in flight.
/// `server` has tonic's settings, such as `Server::builder()`.
///
/// Each call needs the permission to write, by the client's certificate or by the metadata
/// `authorization: Bearer SECRET`. The methods in `reading`, such as `/counter.Counter/Watch`, need
/// only the permission to read. A stream fails once a reload has removed its credential.
pub async fn serve<S>(
    server: Server,
    service: S,
    listener: OwnListener,
    reading: &'static [&'static str],
) -> Result<(), ServiceError>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Into<Box<dyn Error + Send + Sync>> + Send,
{
    let stop = listener.stopping.wait();
    let connections = listener.unchecked_connections(&["h2"]).map_ok(Accepted);
    let service = Checked { service, reading };
    let serving = server.serve_with_incoming_shutdown(service, connections, stop);
    Ok(serving.await?)
}

/// Checks that a call also has the permission `required`, for example to administer.
pub fn authorize<T>(request: &Request<T>, required: Permission) -> Result<Authorization, Status> {
    let secret = secret(request.metadata().as_ref());
    let authorizer = authorizer(request.extensions())?;
    authorizer.authorize(secret, required).map_err(status)
}

fn authorizer(extensions: &http::Extensions) -> Result<&Authorizer, Status> {
    let authorizer = extensions.get();
    authorizer.ok_or_else(|| Status::internal("the call does not come from `grpc::serve`"))
}

fn secret(headers: &http::HeaderMap) -> Option<&[u8]> {
    let secret = headers.get(http::header::AUTHORIZATION);
    secret.map(http::HeaderValue::as_bytes)
}

/// Converts the error of a node. A request that may have taken effect gets the code `UNKNOWN`,
/// which clients do not repeat by themselves. `UNAVAILABLE` means that it had no effect.
pub fn status(error: impl Into<GatewayError>) -> Status {
    let error = error.into();
    let code = match error.status.as_u16() {
        _ if error.may_have_happened => Code::Unknown,
        400 | 422 => Code::InvalidArgument,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        413 | 429 | 507 => Code::ResourceExhausted,
        503 | 504 => Code::Unavailable,
        500.. => Code::Internal,
        _ => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}

/// A service that gets only the calls with the permission for their method.
#[derive(Clone)]
struct Checked<S> {
    service: S,
    reading: &'static [&'static str],
}

impl<S> Checked<S> {
    fn check(&self, request: &http::Request<Body>) -> Result<Authorization, Status> {
        let required = if self.reading.contains(&request.uri().path()) {
            Permission::Read
        } else {
            Permission::Write
        };
        let authorizer = authorizer(request.extensions())?;
        // A client of gRPC may name any authority, so only a browser's request has its host checked.
        let may_be_browser = request.version() != http::Version::HTTP_2
            || request.headers().contains_key(http::header::ORIGIN);
        let checked = if may_be_browser {
            authorizer.authorize_http(request, required)
        } else {
            authorizer.authorize(secret(request.headers()), required)
        };
        checked.map_err(status)
    }
}

impl<S> Service<http::Request<Body>> for Checked<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let checked = self.check(&request);
        let call = checked.map(|authorization| (self.service.call(request), authorization));
        Box::pin(async move {
            let (response, authorization) = match call {
                Ok(call) => call,
                Err(refusal) => return Ok(refusal.into_http()),
            };
            let revoked = authorization.revoked().boxed().fuse();
            let response = response.await?;
            Ok(response.map(|body| Body::new(Revocable { body, revoked })))
        })
    }
}

/// The body of a response, which fails once the credential of its call is removed.
struct Revocable {
    body: Body,
    revoked: Fuse<BoxFuture<'static, ()>>,
}

impl hyper::body::Body for Revocable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.revoked.poll_unpin(cx).is_ready() {
            let error = Status::unknown("the credential of this call has been removed");
            return Poll::Ready(Some(Err(error)));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// A connection for tonic. Only this private type is [`Connected`], so that a program cannot pass
/// connections to tonic without the check of [`serve`].
struct Accepted(Connection);

impl Connected for Accepted {
    type ConnectInfo = Authorizer;

    fn connect_info(&self) -> Authorizer {
        self.0.authorizer()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, bytes)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
