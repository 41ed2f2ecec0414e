//! Serves axum's routes with bounded memory. `axum::serve` accepts any number of connections, and
//! each of them may hold a request forever.
//!
//! This module is for a port without the routes and the authentication of a
//! [`Gateway`](super::Gateway). Its routes may upgrade their connections.
//!
//! A connection of HTTP/1 carries one request at a time, so a limit on connections bounds the
//! memory. Limit the size of a request, and derive the number of connections from that size:
//!
//! ```no_run
//! # async fn example(routes: axum::Router) -> std::io::Result<()> {
//! use quorate_service::gateway::http_port;
//!
//! const BODY_BYTES_MAX: usize = 64 << 10;
//! let routes = routes.layer(axum::extract::DefaultBodyLimit::max(BODY_BYTES_MAX));
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8000").await?;
//! let connections_max = http_port::connections_max(BODY_BYTES_MAX);
//! http_port::serve(listener, routes, connections_max, std::future::pending()).await;
//! # Ok(()) }
//! ```
//!
//! Headers, requests and writes time out after 30 s, and a connection takes no further request
//! after 60 s. So a stalled client does not keep its slot.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, Request};
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_net::ByteStream;
use quorate_net::internal::{AcceptLoop, Admission, ConnectionLimit, MemoryShares};
use quorate_program::resources::memory_limit_bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::write_timeout::WriteTimeout;

/// Maximum size of each of the two buffers of a connection, and so of the headers of a request.
const BUFFER_BYTES_MAX: usize = 32 << 10;
/// Timeout of waiting for the headers of a request, of receiving its body and executing it, and of
/// a write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which the next response closes a connection, so that waiting clients get a turn.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);
/// The longest idle timeout. hyper panics if a deadline overflows.
const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns the number of connections that fit into a quarter of the memory limit, if a request and
/// its response take at most `request_bytes`.
pub fn connections_max(request_bytes: usize) -> usize {
    let bytes = MemoryShares::of(memory_limit_bytes()).memory_bytes / 4;
    (bytes / request_bytes.saturating_add(2 * BUFFER_BYTES_MAX)).max(1)
}

/// Serves `routes` until `stop` completes, and then finishes the requests in flight. Clients beyond
/// `connections_max` wait in the listener's backlog. Each request has a [`ConnectInfo`].
pub async fn serve(
    listener: TcpListener,
    routes: Router,
    connections_max: usize,
    stop: impl Future<Output = ()>,
) {
    let limit = ConnectionLimit::Total(connections_max);
    let port = AcceptLoop::new("the HTTP port", listener.into(), limit);
    let serve = move |stream, _, closing| serve_routes(stream, routes.clone(), closing);
    accept(port, serve, stop, 2 * REQUEST_TIMEOUT).await;
}

async fn serve_routes(stream: ByteStream, routes: Router, closing: Closing) {
    let caller = stream.remote_addr();
    let opened_at = Instant::now();
    let respond = move |mut request: Request| {
        if let Some(caller) = caller {
            request.extensions_mut().insert(ConnectInfo(caller));
        }
        let responded = timeout(REQUEST_TIMEOUT, call(routes.clone(), request));
        async move {
            // This status tells the client that the request may have been applied.
            let timed_out = |_| StatusCode::GATEWAY_TIMEOUT.into_response();
            let mut response = responded.await.unwrap_or_else(timed_out);
            if opened_at.elapsed() >= CONNECTION_LIFETIME && !is_upgrade(&response) {
                close_after(&mut response);
            }
            response
        }
    };
    let timeouts = Timeouts {
        idle: REQUEST_TIMEOUT,
        write: REQUEST_TIMEOUT,
    };
    serve_connection(stream, timeouts, closing, respond).await;
}

/// The signal that a port is closing.
#[derive(Clone, Debug)]
pub(super) struct Closing(watch::Receiver<()>);

impl Closing {
    /// Completes once the port accepts no more connections.
    pub(super) async fn wait(&mut self) {
        // Nothing is ever sent, so this call returns only when the sender is dropped.
        let _ = self.0.changed().await;
    }
}

/// Accepts connections until `stop` completes, and then gives them `close_timeout` to end.
pub(super) async fn accept<F: Future<Output = ()> + Send + 'static>(
    mut port: AcceptLoop<()>,
    serve: impl Fn(ByteStream, Admission, Closing) -> F,
    stop: impl Future<Output = ()>,
    close_timeout: Duration,
) {
    let (is_open, closing) = watch::channel(());
    let serve = move |stream, admission| serve(stream, admission, Closing(closing.clone()));
    tokio::select! {
        () = port.run(serve) => {}
        () = stop => {}
    }
    drop(is_open);
    let _ = timeout(close_timeout, port.drain()).await;
}

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// Timeout of waiting for the headers of a request, and of a write in a stream.
    pub(super) idle: Duration,
    /// Timeout of a write in a response with a known length.
    pub(super) write: Duration,
}

/// Serves a connection until it ends or is upgraded. Once the port is closing, the connection ends
/// after its current request.
pub(super) async fn serve_connection<F: Future<Output = Response> + Send>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    timeouts: Timeouts,
    mut closing: Closing,
    respond: impl Fn(Request) -> F,
) {
    let (write_timeout, current_timeout) = watch::channel(Some(timeouts.write));
    let service = service_fn(move |request: Request<Incoming>| {
        let responded = respond(request.map(Body::new));
        let write_timeout = write_timeout.clone();
        async move {
            let response = responded.await;
            write_timeout.send_replace(timeouts.of_writing(&response));
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(timeouts.idle.min(IDLE_TIMEOUT_MAX))
        .max_buf_size(BUFFER_BYTES_MAX)
        // Otherwise hyper may copy a response, and release its share of the budget too early.
        .writev(true)
        .serve_connection(
            TokioIo::new(WriteTimeout::new(socket, current_timeout)),
            service,
        );
    let mut connection = pin!(connection.with_upgrades());
    tokio::select! {
        _ = connection.as_mut() => return,
        () = closing.wait() => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

impl Timeouts {
    /// Returns the timeout of a write in `response`. An upgraded connection has its own timeouts.
    fn of_writing(self, response: &Response) -> Option<Duration> {
        if is_upgrade(response) {
            None
        } else if response.body().size_hint().exact().is_some() {
            Some(self.write)
        } else {
            Some(self.idle)
        }
    }
}

fn is_upgrade(response: &Response) -> bool {
    response.status() == StatusCode::SWITCHING_PROTOCOLS
}

/// Makes `response` the last response of its connection.
pub(super) fn close_after(response: &mut Response) {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
}

/// Passes a request to its route.
pub(super) async fn call(routes: Router, request: Request) -> Response {
    let Ok(response) = TowerToHyperService::new(routes).call(request).await;
    response
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn connection_beyond_limit_waits_for_free_slot() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let routes = Router::new().route("/", get(async || "served"));
        tokio::spawn(serve(listener, routes, 1, pending()));
        let idle = TcpStream::connect(address).await.unwrap();
        let mut waiting = TcpStream::connect(address).await.unwrap();
        waiting.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        let early = timeout(Duration::from_millis(200), waiting.read_u8());
        assert!(early.await.is_err());
        drop(idle);
        let mut response = String::new();
        waiting.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("served"), "{response}");
    }

    #[tokio::test]
    async fn upgraded_connection_has_address_and_frees_its_slot() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let upgrade = async |caller: ConnectInfo<std::net::SocketAddr>, request: Request| {
            tokio::spawn(async move {
                let mut upgraded = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                let text = format!("{}!", caller.0);
                upgraded.write_all(text.as_bytes()).await.unwrap();
                pending::<()>().await;
            });
            StatusCode::SWITCHING_PROTOCOLS
        };
        let routes = Router::new().route("/", get(upgrade));
        tokio::spawn(serve(listener, routes, 1, pending()));
        let mut clients = Vec::new();
        for _ in 0..2 {
            let mut client = TcpStream::connect(address).await.unwrap();
            let request = b"GET / HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: test\r\n\r\n";
            client.write_all(request).await.unwrap();
            let expected = format!("{}!", client.local_addr().unwrap());
            let mut received = Vec::new();
            while !received.ends_with(expected.as_bytes()) {
                received.push(client.read_u8().await.unwrap());
            }
            clients.push(client);
        }
    }
}
