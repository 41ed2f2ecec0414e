//! [`BufferedStream`]: sends everything that a connection writes during a poll with a single system
//! call.
//!
//! The HTTP/2 library flushes after each message of 256 bytes or more, even if further messages are
//! queued. It also reads all available input before the tasks of the calls can charge that input to
//! a budget, so the stream limits the input of each poll.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use quorate_lock::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::codegen::StdError;

use crate::server::authority::AuthorityFilter;

/// Capacity of the write buffer. When it is full, the writer waits for the socket.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Size of the input after which a connection yields to the tasks of its calls.
const POLL_INPUT_BYTES_MAX: usize = 64 << 10;

/// A stream that buffers writes and ignores flushes, and reads through an [`AuthorityFilter`].
///
/// The HTTP connection owns one clone, and [`drive`](Self::drive) is called on another.
pub(crate) struct BufferedStream<I>(Arc<Mutex<Buffer<I>>>);

/// The state that the clones of a `BufferedStream` share.
struct Buffer<I> {
    stream: I,
    /// Replaces the invalid `:authority` header that some etcd clients send.
    filter: AuthorityFilter,
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` that is already written to `stream`.
    sent: usize,
    /// Number of bytes read during the current poll of the connection.
    received: usize,
}

impl<I> Clone for BufferedStream<I> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<I> BufferedStream<I> {
    pub(crate) fn new(stream: I) -> Self {
        Self(Arc::new(Mutex::new(Buffer {
            stream,
            filter: AuthorityFilter::default(),
            bytes: Vec::new(),
            sent: 0,
            received: 0,
        })))
    }

    /// Locks the buffer. Only the connection's task calls this, so the lock is uncontended.
    fn buffer(&self) -> MutexGuard<'_, Buffer<I>> {
        lock(&self.0)
    }
}

impl<I: AsyncWrite + Unpin> BufferedStream<I> {
    /// Runs the connection, and flushes the buffer after each poll if `may_send` permits that.
    pub(crate) async fn drive<C, E>(
        &self,
        mut connection: Pin<&mut C>,
        may_send: impl Fn() -> bool,
    ) -> Result<(), StdError>
    where
        C: Future<Output = Result<(), E>>,
        E: Into<StdError>,
    {
        poll_fn(|cx| {
            self.buffer().received = 0;
            let ended = connection.as_mut().poll(cx).map_err(Into::into);
            if !may_send() {
                return ended;
            }
            match self.buffer().poll_send(cx) {
                Poll::Ready(Err(error)) if ended.is_pending() => Poll::Ready(Err(error.into())),
                _ => ended,
            }
        })
        .await
    }
}

impl<I: AsyncWrite + Unpin> Buffer<I> {
    /// Writes all buffered bytes to the stream, and flushes it.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.bytes.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.bytes[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent += written,
            }
        }
        self.bytes.clear();
        self.sent = 0;
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for BufferedStream<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let buffer = &mut *self.buffer();
        if buffer.received >= POLL_INPUT_BYTES_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = into.filled().len();
        ready!(
            buffer
                .filter
                .poll_read(Pin::new(&mut buffer.stream), cx, into)
        )?;
        buffer.received += into.filled().len() - before;
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for BufferedStream<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = self.buffer();
        if buffer.bytes.len() == BUFFER_BYTES_MAX {
            ready!(buffer.poll_send(cx))?;
        }
        let taken = bytes.len().min(BUFFER_BYTES_MAX - buffer.bytes.len());
        buffer.bytes.extend_from_slice(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = self.buffer();
        ready!(buffer.poll_send(cx))?;
        Pin::new(&mut buffer.stream).poll_shutdown(cx)
    }
}
