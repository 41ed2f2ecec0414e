//! The HTTP port. [`serve_port`] accepts connections until the port stops, and
//! [`serve_connection`] serves HTTP/1 on a connection, within [`HttpLimits`]. Each port checks its
//! requests with a [`SiteRule`].

mod site_rule;
mod write_timeout;

use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::byte_stream::ByteStream;
use crate::port::{AcceptLoop, Admission};
pub use site_rule::{Hosts, SiteRefusal, SiteRule, lists_origin};
use write_timeout::WriteTimeout;

/// The longest idle timeout. hyper panics if a deadline overflows.
const IDLE_TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);

/// The limits of an HTTP/1 connection.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// Maximum size of each of the two buffers, and so of the headers of a request. At least 8 KiB.
    pub buffer_bytes_max: usize,
    /// Whether the connection may carry more than one request.
    pub keeps_alive: bool,
    /// Timeout of waiting for the headers of a request, and of a write in a stream.
    pub idle_timeout: Option<Duration>,
    /// Timeout of a write in a response with a known length.
    pub write_timeout: Option<Duration>,
}

impl HttpLimits {
    /// Returns the timeout of a write in `response`. An upgraded connection has its own timeouts.
    fn timeout_of_writing(self, response: &Response<impl Body>) -> Option<Duration> {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            None
        } else if response.body().size_hint().exact().is_some() {
            self.write_timeout
        } else {
            self.idle_timeout
        }
    }
}

/// The signal that a port is closing.
#[derive(Clone, Debug)]
pub struct Closing(watch::Receiver<()>);

impl Closing {
    /// Completes once the port accepts no more connections.
    pub async fn wait(&mut self) {
        // Nothing is ever sent, so this call returns only when the sender is dropped.
        let _ = self.0.changed().await;
    }
}

/// Runs `serve` for each connection until `stop` completes, and then gives the connections
/// `close_timeout` to end. Dropping the future closes all connections.
pub async fn serve_port<F: Future<Output = ()> + Send + 'static>(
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

/// Serves a connection until it ends or is upgraded. Once the port is closing, the connection ends
/// after its current request. During a request, only a failed write shows that the client has left.
///
/// # Errors
/// If the connection breaks, or the client sends invalid HTTP or exceeds a limit.
pub async fn serve_connection<F, B>(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    limits: HttpLimits,
    mut closing: Closing,
    respond: impl Fn(Request<Incoming>) -> F,
) -> hyper::Result<()>
where
    F: Future<Output = Response<B>> + Send,
    B: Body<Error: Error + Send + Sync> + 'static,
{
    let (write_timeout, current_timeout) = watch::channel(limits.write_timeout);
    let service = service_fn(move |request| {
        let responded = respond(request);
        let write_timeout = write_timeout.clone();
        async move {
            let response = responded.await;
            write_timeout.send_replace(limits.timeout_of_writing(&response));
            Ok::<_, Infallible>(response)
        }
    });
    let socket = TokioIo::new(WriteTimeout::new(socket, current_timeout));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .keep_alive(limits.keeps_alive)
        // A client may close its sending side, and still wait for the response.
        .half_close(true)
        .header_read_timeout(limits.idle_timeout.map(|idle| idle.min(IDLE_TIMEOUT_MAX)))
        .max_buf_size(limits.buffer_bytes_max)
        // Otherwise hyper may copy a response, and release its share of the budget too early.
        .writev(true)
        .serve_connection(socket, service);
    let mut connection = pin!(connection.with_upgrades());
    tokio::select! {
        ended = connection.as_mut() => return ended,
        () = closing.wait() => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}
