//! Both sides of an HTTP/1.1 upgrade, which turns a request into a byte stream.

use std::io;
use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::{CONNECTION, HOST, UPGRADE};
use axum::http::{StatusCode, Uri};
use axum::routing::{MethodRouter, get};
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use quorate::transport::{ByteStream, IncomingSender};
use tokio::net::TcpStream;

const PROTOCOL: &str = "quorate";

/// Returns a route that upgrades each request, and passes the connection to `connections`.
pub(crate) fn route<S: Clone + Send + Sync + 'static>(
    connections: IncomingSender,
) -> MethodRouter<S> {
    get(
        async move |ConnectInfo(caller): ConnectInfo<SocketAddr>, request: Request| {
            let headers = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];
            if request
                .headers()
                .get(UPGRADE)
                .is_none_or(|protocol| protocol != PROTOCOL)
            {
                return (StatusCode::UPGRADE_REQUIRED, headers);
            }
            // The upgrade completes after the response is sent.
            tokio::spawn(async move {
                let Ok(upgraded) = hyper::upgrade::on(request).await else {
                    return;
                };
                let stream = ByteStream::new(TokioIo::new(upgraded)).with_remote_addr(caller);
                if let Err(error) = connections.send(stream) {
                    tracing::debug!(%caller, %error, "closed an upgraded connection");
                }
            });
            (StatusCode::SWITCHING_PROTOCOLS, headers)
        },
    )
}

/// Connects to the [`route`] at `url`.
pub(crate) async fn dial(url: String) -> io::Result<TokioIo<Upgraded>> {
    let url: Uri = url.parse().map_err(io::Error::other)?;
    let (Some("http"), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Err(io::Error::other(format!(
            "invalid URL {url}: write http://HOST:PORT"
        )));
    };
    let stream = TcpStream::connect(format!(
        "{}:{}",
        authority.host(),
        url.port_u16().unwrap_or(80)
    ))
    .await?;
    stream.set_nodelay(true)?;
    let request = Request::get(url.path())
        .header(HOST, authority.as_str())
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, PROTOCOL)
        .body(Body::empty())
        .map_err(io::Error::other)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    let upgrade = async move {
        let response = sender
            .send_request(request)
            .await
            .map_err(io::Error::other)?;
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => {
                hyper::upgrade::on(response).await.map_err(io::Error::other)
            }
            status => Err(io::Error::other(format!(
                "{url} responds with {status}; check the URL"
            ))),
        }
    };
    // The connection is polled here and not in a task, so that a cancelled attempt closes its
    // socket.
    let connection = async { connection.with_upgrades().await.map_err(io::Error::other) };
    let (upgraded, ()) = tokio::try_join!(upgrade, connection)?;
    Ok(TokioIo::new(upgraded))
}
