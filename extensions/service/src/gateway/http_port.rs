//! Serves axum's routes with bounded memory. `axum::serve` accepts any number of connections, and
//! each of them may hold a request forever.
//!
//! This module is for a port without the routes and the authentication of a
//! [`Gateway`](super::Gateway). Its routes may upgrade their connections. Like a gateway, the port
//! refuses the web pages of other sites.
//!
//! A connection of HTTP/1 carries one request at a time, so a limit on connections bounds the
//! memory. Limit the size of a request, and derive the number of connections from that size:
//!
//! ```no_run
//! # async fn example(routes: axum::Router) -> std::io::Result<()> {
//! use quorate_service::gateway::http_port::{self, Audience};
//!
//! const BODY_BYTES_MAX: usize = 64 << 10;
//! let routes = routes.layer(axum::extract::DefaultBodyLimit::max(BODY_BYTES_MAX));
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8000").await?;
//! let connections_max = http_port::connections_max(BODY_BYTES_MAX);
//! let hosts = vec!["orders.example.com".to_owned()];
//! let stop = std::future::pending();
//! http_port::serve(listener, routes, Audience::Loopback, hosts, connections_max, stop).await
//! # }
//! ```
//!
//! Headers, requests and writes time out after 30 s, and a connection takes no further request
//! after 60 s. So a stalled client does not keep its slot. A request that times out gets the
//! status 504, or 424 if its method may write, so that clients do not repeat it by themselves.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use quorate_net::ByteStream;
use quorate_net::http::{
    Closing, Hosts, HttpLimits, SiteRefusal, SiteRule, serve_connection, serve_port,
};
use quorate_net::internal::{AcceptLoop, ConnectionLimit, Exposure, MemoryShares, Port, PortRule};
use quorate_program::memory_limit_bytes;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};

use super::error::UNSAFE_TO_REPEAT;

/// Maximum size of each of the two buffers of a connection, and so of the headers of a request.
const BUFFER_BYTES_MAX: usize = 32 << 10;
/// Timeout of waiting for the headers of a request, of receiving its body and executing it, and of
/// a write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which the next response closes a connection, so that waiting clients get a turn.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);
/// The remedy for a request from a web page of another origin.
pub(super) const CROSS_ORIGIN_REMEDY: &str = "serve the page from the same origin and let a proxy pass `Host`, or send the request from a server";

/// The callers of a port. The port has no authentication of its own, so the program must say why
/// other machines may use it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Audience {
    /// Only this machine. The port must listen on a loopback address.
    Loopback,
    /// Any machine, because each route checks a credential itself, or has no user data.
    AuthenticatedByRoutes,
    /// Anybody who reaches the port, without a credential. The log names the port.
    Insecure,
}

/// Returns the number of connections that fit into a quarter of the memory limit, if a request and
/// its response take at most `request_bytes`.
pub fn connections_max(request_bytes: usize) -> usize {
    let bytes = MemoryShares::of(memory_limit_bytes()).memory_bytes / 4;
    (bytes / request_bytes.saturating_add(2 * BUFFER_BYTES_MAX)).max(1)
}

/// Serves `routes` until `stop` completes, and then finishes the requests in flight. Clients beyond
/// `connections_max` wait in the listener's backlog. Each request has a [`ConnectInfo`].
///
/// A request must name an IP address, `localhost` or one of `hosts`, or it gets the status 421. A
/// request from a web page of another origin gets 403.
///
/// # Errors
/// [`InvalidInput`](io::ErrorKind::InvalidInput) if other machines could reach a port for
/// [`Audience::Loopback`].
pub async fn serve(
    listener: TcpListener,
    routes: Router,
    audience: Audience,
    hosts: Vec<String>,
    connections_max: usize,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let exposure = Exposure::open_if(audience != Audience::AuthenticatedByRoutes);
    let remedy = "serve the routes on a gateway, or check a credential in them (`Audience`)";
    let port = Port::at("the HTTP port", listener.local_addr()?, exposure, remedy);
    PortRule::insecure_if(audience == Audience::Insecure).admit(&port)?;
    let limit = ConnectionLimit::Total(connections_max);
    let port = AcceptLoop::new("the HTTP port", listener.into(), limit);
    let hosts = Arc::<[String]>::from(hosts);
    let serve =
        move |stream, _, closing| serve_routes(stream, routes.clone(), hosts.clone(), closing);
    serve_port(port, serve, stop, 2 * REQUEST_TIMEOUT).await;
    Ok(())
}

async fn serve_routes(stream: ByteStream, routes: Router, hosts: Arc<[String]>, closing: Closing) {
    let caller = stream.remote_addr();
    let opened_at = Instant::now();
    let respond = move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        if let Some(caller) = caller {
            request.extensions_mut().insert(ConnectInfo(caller));
        }
        let timeout_status = if request.method().is_safe() {
            StatusCode::GATEWAY_TIMEOUT
        } else {
            UNSAFE_TO_REPEAT
        };
        let responded = timeout(
            REQUEST_TIMEOUT,
            check_and_call(routes.clone(), hosts.clone(), request),
        );
        async move {
            let timed_out = |_| timeout_status.into_response();
            let mut response = responded.await.unwrap_or_else(timed_out);
            let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            if opened_at.elapsed() >= CONNECTION_LIFETIME && !is_upgrade {
                close_after(&mut response);
            }
            response
        }
    };
    let limits = limits(REQUEST_TIMEOUT, REQUEST_TIMEOUT);
    let _ = serve_connection(stream, limits, closing, respond).await;
}

/// Passes a request to its route, unless it may come from a web page of another site.
async fn check_and_call(routes: Router, hosts: Arc<[String]>, request: Request) -> Response {
    let rule = SiteRule {
        hosts: Hosts::Listed(&hosts),
        origins: &[],
        has_tls: false,
    };
    let Err(refusal) = rule.check(&request) else {
        return call(routes, request).await;
    };
    let remedy = match refusal {
        SiteRefusal::UnknownHost { .. } => {
            "use an IP address or localhost, or add the name to the hosts of this port"
        }
        SiteRefusal::CrossOrigin { .. } => CROSS_ORIGIN_REMEDY,
    };
    (refusal.status(), format!("{refusal}; {remedy}\n")).into_response()
}

/// Returns the limits of a connection with these timeouts.
pub(super) const fn limits(idle_timeout: Duration, write_timeout: Duration) -> HttpLimits {
    HttpLimits {
        buffer_bytes_max: BUFFER_BYTES_MAX,
        keeps_alive: true,
        idle_timeout: Some(idle_timeout),
        write_timeout: Some(write_timeout),
    }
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
    use std::net::SocketAddr;

    use axum::routing::get;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    /// Serves `routes` to one connection at a time, also under the name `own.test`.
    async fn start(routes: Router) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let hosts = vec!["own.test".to_owned()];
        tokio::spawn(serve(
            listener,
            routes,
            Audience::Loopback,
            hosts,
            1,
            pending(),
        ));
        address
    }

    async fn send(address: SocketAddr, request: &str) -> TcpStream {
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        client
    }

    async fn response_on(mut client: TcpStream) -> String {
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn port_for_other_machines_needs_wider_audience() {
        for (audience, is_served) in [
            (Audience::Loopback, false),
            (Audience::AuthenticatedByRoutes, true),
            (Audience::Insecure, true),
        ] {
            let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
            let served = serve(listener, Router::new(), audience, Vec::new(), 1, async {});
            assert_eq!(served.await.is_ok(), is_served, "{audience:?}");
        }
    }

    #[tokio::test]
    async fn connection_beyond_limit_waits_for_free_slot() {
        let routes = Router::new().route("/", get(async || "served"));
        let address = start(routes).await;
        let idle = TcpStream::connect(address).await.unwrap();
        let mut waiting = send(address, "GET / HTTP/1.0\r\n\r\n").await;
        let early = timeout(Duration::from_millis(200), waiting.read_u8());
        assert!(early.await.is_err());
        drop(idle);
        let response = response_on(waiting).await;
        assert!(response.ends_with("served"), "{response}");
    }

    #[tokio::test]
    async fn web_page_of_other_origin_or_host_reaches_no_route() {
        let routes = Router::new().route("/", get(async || "served"));
        let address = start(routes).await;
        for (headers, status) in [
            ("Host: own.test\r\nOrigin: http://own.test", 200),
            ("Host: own.test\r\nOrigin: http://other.test", 403),
            ("Host: other.test", 421),
        ] {
            let request = format!("GET / HTTP/1.1\r\nConnection: close\r\n{headers}\r\n\r\n");
            let response = response_on(send(address, &request).await).await;
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")),
                "{response}"
            );
            assert_eq!(response.ends_with("served"), status == 200, "{response}");
        }
    }

    #[tokio::test]
    async fn write_that_times_out_gets_status_that_is_not_retried() {
        let hang = async || {
            tokio::time::pause();
            tokio::time::advance(2 * REQUEST_TIMEOUT).await;
            pending::<()>().await;
        };
        let routes = Router::new().route("/", axum::routing::any(hang));
        let address = start(routes).await;
        for (method, status) in [("GET", " 504 "), ("POST", " 424 ")] {
            let request = format!("{method} / HTTP/1.0\r\n\r\n");
            let response = response_on(send(address, &request).await).await;
            assert!(response.contains(status), "{response}");
            tokio::time::resume();
        }
    }

    #[tokio::test]
    async fn upgraded_connection_has_address_and_frees_its_slot() {
        let upgrade = async |caller: ConnectInfo<SocketAddr>, request: Request| {
            tokio::spawn(async move {
                let mut upgraded = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                let text = format!("{}!", caller.0);
                upgraded.write_all(text.as_bytes()).await.unwrap();
                pending::<()>().await;
            });
            StatusCode::SWITCHING_PROTOCOLS
        };
        let routes = Router::new().route("/", get(upgrade));
        let address = start(routes).await;
        let mut clients = Vec::new();
        for _ in 0..2 {
            let request =
                "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: test\r\n\r\n";
            let mut client = send(address, request).await;
            let expected = format!("{}!", client.local_addr().unwrap());
            let mut received = Vec::new();
            while !received.ends_with(expected.as_bytes()) {
                received.push(client.read_u8().await.unwrap());
            }
            clients.push(client);
        }
    }
}
