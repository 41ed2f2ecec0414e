//! [`Server`]: the steps that every connection and every request of the gateway passes through.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::{Extensions, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use quorate::client::{Permission, enable_keepalive};
use quorate::config::ClientListenerConfig;
use quorate::internal::caught;
use quorate_net::ByteStream;
use quorate_net::http::{Closing, HttpLimits, serve_connection, serve_port};
use quorate_net::internal::{
    AcceptLoop, Admission, ConnectionLimit, RequestBudget, RequestPermit, Revocation,
    SMALL_BYTES_MAX,
};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;
use tracing::Instrument;

use super::PORT;
use super::access::{Access, Caller};
use super::error::GatewayError;
use super::http_port;
use super::idempotency::idempotency_key;
use super::response::guard_body;
use super::routes::{COMMANDS, Routes, required_permission};
use super::upload::{Upload, UploadLimits};

/// Lower bound of the limit on connections without an authorized request.
pub(super) const PENDING_CONNECTIONS_MIN: usize = 64;

/// The state that all connections of a gateway share.
pub(super) struct Server {
    routes: Routes,
    access: Access,
    uploads: UploadLimits,
    limits: HttpLimits,
    /// The request timeout of the node.
    request_timeout: Duration,
    connections_max: usize,
    /// Has a permit for each connection with an authorized request.
    slots: Arc<Semaphore>,
}

/// The state that all requests of a connection share.
struct Connection {
    server: Arc<Server>,
    caller: Caller,
    admission: Admission,
    /// Set by the first authorized request.
    slot: OnceLock<OwnedSemaphorePermit>,
    closing: Closing,
}

/// A request that is authorized, and whose body has arrived.
struct Prepared {
    body: Bytes,
    permission: Permission,
    /// The removal of the request's secret.
    revocation: Revocation,
    _reserved: RequestPermit,
}

impl Server {
    pub(super) fn new(
        routes: Routes,
        access: Access,
        limits: &ClientListenerConfig,
        command_bytes_max: usize,
        request_timeout: Duration,
    ) -> Self {
        let connections_max = limits.connections_max.min(Semaphore::MAX_PERMITS);
        Self {
            routes,
            access,
            uploads: UploadLimits {
                body_bytes_max: command_bytes_max.max(SMALL_BYTES_MAX),
                budget: RequestBudget::new(limits.bytes_max),
                budget_timeout: request_timeout,
                io_timeout: limits.io_timeout,
            },
            limits: http_port::limits(limits.idle_timeout, limits.io_timeout),
            request_timeout,
            connections_max,
            slots: Arc::new(Semaphore::new(connections_max)),
        }
    }

    /// Serves the connections of `listener` until the sender of `stop` is dropped. Clients that are
    /// not authorized are evicted, so they cannot lock out the others.
    pub(super) fn run(
        self,
        listener: TcpListener,
        stop: oneshot::Receiver<()>,
    ) -> BoxFuture<'static, ()> {
        let limit = ConnectionLimit::Pending(self.connections_max.max(PENDING_CONNECTIONS_MIN));
        let port = AcceptLoop::new(PORT, listener.into(), limit);
        let close_timeout = 2 * self.request_timeout;
        let server = Arc::new(self);
        let serve =
            move |stream, admission, closing| server.clone().serve(stream, admission, closing);
        serve_port(port, serve, stop.map(drop), close_timeout).boxed()
    }

    async fn serve(
        self: Arc<Self>,
        stream: ByteStream,
        admission: Admission,
        mut closing: Closing,
    ) {
        if let Some(stream) = stream.as_tcp() {
            enable_keepalive(stream);
        }
        let secured = tokio::select! {
            secured = timeout(self.uploads.io_timeout, self.access.secure(stream)) => secured,
            () = closing.wait() => return,
        };
        let Ok(Ok((socket, caller, grant))) = secured else {
            return;
        };
        let limits = self.limits;
        let connection = Arc::new(Connection {
            server: self,
            caller,
            admission,
            slot: OnceLock::new(),
            closing: closing.clone(),
        });
        let respond = move |request: Request<Incoming>| {
            let request = request.map(Body::new);
            let span = tracing::info_span!(
                "request",
                method = %request.method(),
                path = ?request.uri().path(),
                client = caller.address.map(tracing::field::display),
            );
            connection.clone().respond(request).instrument(span)
        };
        let _ = grant
            .run(serve_connection(socket, limits, closing, respond))
            .await;
    }
}

impl Connection {
    /// Passes a request to its route, and converts a timeout, a panic or the removal of the
    /// request's secret to an error.
    async fn route(&self, request: Request, prepared: Prepared, may_write: bool) -> Response {
        let Prepared {
            body,
            permission,
            mut revocation,
            _reserved,
        } = prepared;
        let (head, _) = request.into_parts();
        // A command may wait for the node's budget, for a version and for its commit. The node's
        // own error is more exact, so it must come first.
        let route_timeout = 3 * self.server.request_timeout;
        // A route of the service may ignore the key.
        let has_key = head.uri.path() == COMMANDS
            && idempotency_key(&head.headers).is_ok_and(|key| key.is_some());
        let extend = |extensions: &mut Extensions| self.extend(extensions, permission);
        let mut routed = pin!(self.server.routes.call(head, body, extend));
        let mut is_revoked = false;
        let routed = poll_fn(|cx| {
            is_revoked = revocation.check(cx).is_err();
            if is_revoked {
                let cause = "the secret of the request was removed while the request ran";
                let error = GatewayError::new(StatusCode::UNAUTHORIZED, "wrong_secret", cause);
                return Poll::Ready(Err(error.with_remedy("use the current secret")));
            }
            let polled = caught(|| routed.as_mut().poll(cx))
                .map_err(|message| GatewayError::panicked("the handler of a request", &message))?;
            polled.map(Ok)
        });
        let error = match timeout(route_timeout, routed).await {
            Ok(Ok(response)) => return guard_body(response, revocation),
            Ok(Err(error)) => error,
            Err(_) => {
                let cause = format!("the request did not end within {route_timeout:?}");
                GatewayError::new(StatusCode::GATEWAY_TIMEOUT, "timeout", cause)
            }
        };
        let mut response = if has_key {
            error.with_possible_keyed_effect().into_response()
        } else if may_write {
            error.with_possible_effect().into_response()
        } else {
            error.into_response()
        };
        if is_revoked {
            http_port::close_after(&mut response);
        }
        response
    }

    async fn respond(self: Arc<Self>, mut request: Request) -> Response {
        let server = &self.server;
        let required = required_permission(&request);
        let mut upload = Upload::take(&mut request, &server.uploads);
        let response = match self.prepare(&mut request, &mut upload, required).await {
            Ok(prepared) => {
                self.route(request, prepared, required > Permission::Read)
                    .await
            }
            Err(refusal) => {
                upload.discard().await;
                let mut response = refusal.into_response();
                http_port::close_after(&mut response);
                response
            }
        };
        tracing::debug!(status = response.status().as_u16(), "responded");
        response
    }

    /// Authorizes a request, and receives its body. The request is not `Sync`, so this function
    /// borrows it mutably.
    async fn prepare(
        &self,
        request: &mut Request,
        upload: &mut Upload<'_>,
        required: Permission,
    ) -> Result<Prepared, GatewayError> {
        let access = &self.server.access;
        let (mut permission, grant) = access.authorize(self.caller, request, required)?;
        self.admit()?;
        let (body, reserved) = upload.receive().await?;
        let mut revocation = Revocation::of(grant);
        // A reload may have removed the secret during the upload, or changed its permission.
        if poll_fn(|cx| Poll::Ready(revocation.check(cx).is_err())).await {
            let (current, grant) = access.authorize(self.caller, request, required)?;
            permission = current;
            revocation = Revocation::of(grant);
        }
        Ok(Prepared {
            body,
            permission,
            revocation,
            _reserved: reserved,
        })
    }

    /// Sets the extensions of a request with `permission`.
    fn extend(&self, extensions: &mut Extensions, permission: Permission) {
        // An upgraded connection would no longer count against any limit.
        extensions.remove::<OnUpgrade>();
        extensions.insert(permission);
        extensions.insert(self.closing.clone());
        if let Some(address) = self.caller.address {
            extensions.insert(ConnectInfo(address));
        }
    }

    /// Counts the connection against `connections_max`, and exempts it from eviction.
    fn admit(&self) -> Result<(), GatewayError> {
        if self.slot.get().is_none() {
            let Ok(slot) = self.server.slots.clone().try_acquire_owned() else {
                let connections_max = self.server.connections_max;
                let cause = format!("the gateway has its maximum of {connections_max} connections");
                return Err(GatewayError::busy(cause));
            };
            self.slot.get_or_init(|| slot);
            self.admission.admit();
        }
        Ok(())
    }
}
