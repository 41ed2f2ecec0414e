//! Serves axum's routes with bounded memory. `axum::serve` accepts any number of connections, and
//! each of them may hold a request forever.
//!
//! A connection of HTTP/1 carries 1 request at a time, so a limit on connections bounds the memory.
//! Limit the size of a request, and derive the number of connections from that size:
//!
//! ```no_run
//! # async fn example(routes: axum::Router) -> std::io::Result<()> {
//! const BODY_BYTES_MAX: usize = 64 << 10;
//! let routes = routes.layer(axum::extract::DefaultBodyLimit::max(BODY_BYTES_MAX));
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8000").await?;
//! let connections_max = http_port::connections_max(BODY_BYTES_MAX);
//! http_port::serve(listener, routes, connections_max, std::future::pending()).await;
//! # Ok(()) }
//! ```
//!
//! Headers and requests time out after 30 s, and a connection takes no further request after 60 s.
//! So a stalled client does not keep its slot.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::serve::Listener;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use program::resources::memory_limit_bytes;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Maximum size of each of the 2 buffers of a connection, and so of the headers of a request.
const BUFFER_BYTES_MAX: usize = 32 << 10;
/// The assumed memory if the limit is unknown.
const FALLBACK_MEMORY_BYTES: u64 = 8 << 30;
/// Timeout of waiting for the headers of a request, and of receiving its body and executing it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a connection closes, once its current request has had time to finish.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);

/// Returns the number of connections that fit into a quarter of the memory limit, if a request and
/// its response take at most `request_bytes`.
pub fn connections_max(request_bytes: usize) -> usize {
    let bytes = memory_limit_bytes().unwrap_or(FALLBACK_MEMORY_BYTES) / 4;
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    (bytes / (request_bytes + 2 * BUFFER_BYTES_MAX)).max(1)
}

/// Serves `routes` until `stop` completes, and then finishes the requests in flight. Clients beyond
/// `connections_max` wait in the listener's backlog. Each request has a [`ConnectInfo`].
pub async fn serve(
    mut listener: TcpListener,
    routes: Router,
    connections_max: usize,
    stop: impl Future<Output = ()>,
) {
    let mut stop = pin!(stop);
    let (stopping, is_stopping) = watch::channel(());
    let mut connections = JoinSet::new();
    loop {
        let has_room = connections.len() < connections_max;
        tokio::select! {
            (stream, caller) = Listener::accept(&mut listener), if has_room => {
                connections.spawn(serve_connection(stream, caller, routes.clone(), is_stopping.clone()));
            }
            Some(_) = connections.join_next() => {}
            () = &mut stop => break,
        }
    }
    drop((listener, stopping));
    while connections.join_next().await.is_some() {}
}

/// Serves a connection until it ends or is upgraded, or until the sender of `is_stopping` is
/// dropped.
async fn serve_connection(
    stream: TcpStream,
    caller: SocketAddr,
    routes: Router,
    mut is_stopping: watch::Receiver<()>,
) {
    let _ = stream.set_nodelay(true);
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(caller));
        let response = timeout(REQUEST_TIMEOUT, routes.call(request));
        // This status tells the client that the request may have been applied.
        let timed_out = |_| Ok(StatusCode::GATEWAY_TIMEOUT.into_response());
        async move { response.await.unwrap_or_else(timed_out) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection.with_upgrades());
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = is_stopping.changed() => {}
        // A client that does not read its response must not keep its slot.
        () = sleep(CONNECTION_LIFETIME) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(2 * REQUEST_TIMEOUT, connection).await;
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
}
