//! [`Incoming`]: a source of accepted connections.

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::time::Duration;
use std::{fmt, io};

use futures::stream::{BoxStream, Stream, StreamExt, empty, poll_fn};
use quorate_lock::ignore_poison;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};

use crate::byte_stream::ByteStream;
use crate::port::rule::is_loopback;

/// Backoff after a failed accept, for example because the process has no file descriptor left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum number of connections that wait in a channel.
const BACKLOG_MAX: usize = 128;
/// The local address of a source that is not a TCP listener.
const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A source of accepted connections, for the transport between members or for a client listener.
///
/// A bound tokio `TcpListener` or `UnixListener` converts into `Incoming`.
/// [`channel`](Self::channel) takes connections from the service's own server, and
/// [`new`](Self::new) from any stream. Their callers may be anywhere, so both need a credential
/// unless they are [`trusted`](Self::trusted).
pub struct Incoming {
    /// The mutex is never locked: it makes the owner `Sync`.
    connections: Mutex<BoxStream<'static, io::Result<ByteStream>>>,
    has_ended: bool,
    local_addr: SocketAddr,
    is_local: bool,
    /// The end of the backoff after an error.
    resume_at: Option<Instant>,
}

impl Incoming {
    /// Takes connections from a stream.
    ///
    /// An error is logged, and delays the next connection by 100 ms. So yield errors of the
    /// listener, but omit errors of a single connection, such as a failed TLS handshake. The end of
    /// the stream or a panic is logged too, and closes no connection.
    pub fn new<S: AsyncRead + AsyncWrite + Send + 'static>(
        connections: impl Stream<Item = io::Result<S>> + Send + 'static,
    ) -> Self {
        let connections = AssertUnwindSafe(connections)
            .catch_unwind()
            .map(|next| match next {
                Ok(accepted) => accepted.map(ByteStream::new),
                Err(_) => Err(io::Error::other(
                    "the stream of incoming connections panicked",
                )),
            });
        let connections = Mutex::new(connections.boxed());
        Self {
            connections,
            has_ended: false,
            local_addr: NO_ADDRESS,
            is_local: false,
            resume_at: None,
        }
    }

    /// Creates a source of the connections that are passed to the returned sender, for example by
    /// an HTTP handler.
    pub fn channel() -> (IncomingSender, Self) {
        let (sender, mut receiver) = mpsc::channel(BACKLOG_MAX);
        (
            IncomingSender(sender),
            Self::new(poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok)),
        )
    }

    /// Declares that the connections come only from this machine, or that the service has
    /// authenticated them. Like those of a loopback address, they then need no credential.
    #[must_use]
    pub const fn trusted(mut self) -> Self {
        self.is_local = true;
        self
    }

    /// Returns the address of the TCP listener, or `0.0.0.0:0` for any other source.
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns whether only this machine can connect, as with a loopback address or a Unix socket,
    /// or whether the source is [`trusted`](Self::trusted). `false` if that is unknown.
    pub const fn is_local(&self) -> bool {
        self.is_local
    }

    /// Returns whether [`accept`](Self::accept) has reported the end of the source.
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Waits for the next connection. Cancel safe.
    ///
    /// # Errors
    /// The error of the source; the next call begins with a backoff. The end of the source is
    /// reported once as an error, and later calls never return.
    pub async fn accept(&mut self) -> io::Result<ByteStream> {
        if self.has_ended {
            return pending().await;
        }
        // A stream that is always ready must not starve the other tasks.
        consume_budget().await;
        if let Some(resume_at) = self.resume_at {
            sleep_until(resume_at).await;
            self.resume_at = None;
        }
        let connections = ignore_poison(self.connections.get_mut());
        let Some(accepted) = connections.next().await else {
            // Dropping the stream releases its listener, so that callers are refused instead of
            // left waiting.
            *connections = empty().boxed();
            self.has_ended = true;
            return Err(io::Error::other(
                "the stream of incoming connections has ended; keep it open, or only existing connections are served",
            ));
        };
        if accepted.is_err() {
            self.resume_at = Some(Instant::now() + ACCEPT_BACKOFF);
        }
        accepted
    }
}

impl From<TcpListener> for Incoming {
    fn from(listener: TcpListener) -> Self {
        let local_addr = listener.local_addr().unwrap_or(NO_ADDRESS);
        let wrap = |(stream, address)| ByteStream::new(stream).with_remote_addr(address);
        let connections = poll_fn(move |cx| listener.poll_accept(cx).map_ok(wrap).map(Some));
        Self {
            local_addr,
            is_local: is_loopback(local_addr),
            ..Self::new(connections)
        }
    }
}

#[cfg(unix)]
impl From<tokio::net::UnixListener> for Incoming {
    fn from(listener: tokio::net::UnixListener) -> Self {
        let connections = poll_fn(move |cx| {
            listener
                .poll_accept(cx)
                .map_ok(|(stream, _)| stream)
                .map(Some)
        });
        Self {
            is_local: true,
            ..Self::new(connections)
        }
    }
}

/// Names the source in log lines.
impl fmt::Display for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.local_addr == NO_ADDRESS {
            f.write_str("the service's listener")
        } else {
            self.local_addr.fmt(f)
        }
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming")
            .field("local_addr", &self.local_addr)
            .finish_non_exhaustive()
    }
}

/// The sender of an [`Incoming::channel`]. The source ends when all clones are dropped.
#[derive(Clone, Debug)]
pub struct IncomingSender(mpsc::Sender<ByteStream>);

impl IncomingSender {
    /// Queues a connection without waiting. To name the caller in log lines, pass a
    /// [`ByteStream::with_remote_addr`].
    ///
    /// # Errors
    /// If 128 connections are queued already, or the [`Incoming`] was dropped. The connection is
    /// closed, and its dialer retries.
    pub fn send(&self, stream: impl AsyncRead + AsyncWrite + Send + 'static) -> io::Result<()> {
        self.0.try_send(ByteStream::new(stream)).map_err(|error| {
            let reason = match error {
                TrySendError::Full(_) => "too many connections wait to be accepted; retry later",
                TrySendError::Closed(_) => "the node or the client listener has stopped; start it",
            };
            io::Error::new(io::ErrorKind::ConnectionRefused, reason)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn error_delays_next_accept_also_if_cancelled() {
        let mut incoming = Incoming::new(stream::iter([
            Err(io::Error::other("no files")),
            Ok(duplex(1).0),
        ]));
        assert_eq!(incoming.accept().await.unwrap_err().to_string(), "no files");
        assert!(
            timeout(ACCEPT_BACKOFF * 2 / 3, incoming.accept())
                .await
                .is_err()
        );
        timeout(ACCEPT_BACKOFF * 2 / 3, incoming.accept())
            .await
            .unwrap()
            .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn panic_and_end_of_stream_are_each_reported_once() {
        let mut incoming = Incoming::new::<DuplexStream>(poll_fn(|_| panic!("a bug")));
        assert!(
            incoming
                .accept()
                .await
                .unwrap_err()
                .to_string()
                .contains("panicked")
        );
        assert!(
            incoming
                .accept()
                .await
                .unwrap_err()
                .to_string()
                .contains("has ended")
        );
        assert!(
            timeout(Duration::from_secs(3600), incoming.accept())
                .await
                .is_err()
        );
    }

    #[tokio::test]
    async fn full_or_dropped_channel_closes_connection() {
        let (sender, incoming) = Incoming::channel();
        (0..BACKLOG_MAX).for_each(|_| sender.send(duplex(1).0).unwrap());
        let (mut near, far) = duplex(1);
        assert!(
            sender
                .send(far)
                .unwrap_err()
                .to_string()
                .contains("too many connections")
        );
        assert_eq!(near.read(&mut [0]).await.unwrap(), 0);
        drop(incoming);
        assert!(
            sender
                .send(duplex(1).0)
                .unwrap_err()
                .to_string()
                .contains("has stopped")
        );
    }
}
