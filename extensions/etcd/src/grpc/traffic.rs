//! [`CountedStream`]: counts the bytes of the clients' gRPC connections.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The start of HTTP/2's connection preface.
const PREFACE: &[u8] = b"PRI ";

/// The bytes of all gRPC connections, including the framing of HTTP/2.
#[derive(Default)]
pub(super) struct Traffic {
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
}

/// A connection whose bytes are counted if the client speaks HTTP/2. Probes and scrapes thus do not
/// count.
pub(crate) struct CountedStream<I> {
    stream: I,
    traffic: Arc<Traffic>,
    /// `None` until the first bytes have arrived.
    is_http2: Option<bool>,
}

impl<I> CountedStream<I> {
    pub(super) const fn new(stream: I, traffic: Arc<Traffic>) -> Self {
        Self {
            stream,
            traffic,
            is_http2: None,
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for CountedStream<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let bytes = &buffer.filled()[before..];
        if *self
            .is_http2
            .get_or_insert_with(|| bytes.starts_with(PREFACE))
        {
            self.traffic
                .received
                .fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for CountedStream<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        if self.is_http2 == Some(true) {
            self.traffic
                .sent
                .fetch_add(written as u64, Ordering::Relaxed);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
