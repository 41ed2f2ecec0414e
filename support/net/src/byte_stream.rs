//! [`ByteStream`]: a connection of any type.

use std::any::Any;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::auth::Grant;

/// A connection of any type, such as a TCP connection, a Unix socket or an upgraded HTTP
/// connection.
///
/// The stream must deliver bytes reliably and in order, and dropping it must close it. It may
/// buffer writes until it is flushed.
pub struct ByteStream {
    io: Io,
    remote_addr: Option<SocketAddr>,
    /// The grant of the TLS handshake that has run on this stream, or around it.
    pub(crate) grant: Grant,
}

enum Io {
    /// Not boxed, so that TCP needs no dynamic dispatch, splits without a lock, and keeps its
    /// socket options accessible.
    Tcp(TcpStream),
    Other {
        stream: Pin<Box<dyn ReadWrite>>,
        /// The byte that `peek` has taken from `stream`, which the next read returns.
        peeked: Option<u8>,
    },
}

trait ReadWrite: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> ReadWrite for S {}

impl ByteStream {
    /// Wraps `stream`. A [`TcpStream`] gets `TCP_NODELAY`, and a `ByteStream` is returned
    /// unchanged.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let stream = match downcast::<TcpStream, _>(stream) {
            Ok(tcp) => {
                // This fails only on a broken connection, which the first read reports.
                let _ = tcp.set_nodelay(true);
                return Self {
                    remote_addr: tcp.peer_addr().ok(),
                    io: Io::Tcp(tcp),
                    grant: Grant::default(),
                };
            }
            Err(other) => other,
        };
        match downcast::<Self, _>(stream) {
            Ok(wrapped) => wrapped,
            Err(stream) => Self {
                io: Io::Other {
                    stream: Box::pin(stream),
                    peeked: None,
                },
                remote_addr: None,
                grant: Grant::default(),
            },
        }
    }

    /// Sets the address of the other side, which appears in log lines and refusals. It has no
    /// effect on authentication.
    #[must_use]
    pub fn with_remote_addr(self, address: SocketAddr) -> Self {
        Self {
            remote_addr: Some(address),
            ..self
        }
    }

    /// Returns the address of the other side, if known.
    pub const fn remote_addr(&self) -> Option<SocketAddr> {
        self.remote_addr
    }

    /// Returns the wrapped stream if it is a [`TcpStream`].
    pub const fn as_tcp(&self) -> Option<&TcpStream> {
        match &self.io {
            Io::Tcp(stream) => Some(stream),
            Io::Other { .. } => None,
        }
    }

    /// Unwraps the stream if it is a [`TcpStream`], and returns `self` as the error otherwise.
    pub fn into_tcp(self) -> Result<TcpStream, Self> {
        match self.io {
            Io::Tcp(stream) => Ok(stream),
            Io::Other { .. } => Err(self),
        }
    }

    /// Waits for the next byte, and returns it without consuming it. Returns `None` at the end of
    /// the stream.
    pub async fn peek(&mut self) -> io::Result<Option<u8>> {
        let mut next = [0];
        match &mut self.io {
            Io::Tcp(stream) => Ok((stream.peek(&mut next).await? > 0).then_some(next[0])),
            Io::Other { stream, peeked } => {
                if peeked.is_none() && stream.read(&mut next).await? > 0 {
                    *peeked = Some(next[0]);
                }
                Ok(*peeked)
            }
        }
    }
}

/// Returns `value` as a `T` if it has that type, and as the error otherwise.
fn downcast<T: 'static, V: 'static>(value: V) -> Result<T, V> {
    let mut value = Some(value);
    let cast = (&mut value as &mut dyn Any)
        .downcast_mut::<Option<T>>()
        .and_then(Option::take);
    cast.ok_or_else(|| value.expect("only a successful cast takes the value"))
}

impl fmt::Debug for ByteStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByteStream")
            .field("remote_addr", &self.remote_addr)
            .finish_non_exhaustive()
    }
}

/// Evaluates `$call` on the stream of either `Io` variant.
macro_rules! on_either {
    ($io:expr, $stream:ident => $call:expr) => {
        match $io {
            Io::Tcp($stream) => $call,
            Io::Other {
                stream: $stream, ..
            } => $call,
        }
    };
}

impl AsyncRead for ByteStream {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Io::Other { peeked, .. } = &mut self.io
            && bytes.remaining() > 0
            && let Some(byte) = peeked.take()
        {
            bytes.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        on_either!(&mut self.io, stream => Pin::new(stream).poll_read(cx, bytes))
    }
}

impl AsyncWrite for ByteStream {
    #[inline]
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        on_either!(&mut self.io, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_either!(&mut self.io, stream => Pin::new(stream).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        on_either!(&self.io, stream => stream.is_write_vectored())
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(&mut self.io, stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(&mut self.io, stream => Pin::new(stream).poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn peek_consumes_no_byte() {
        let (mut near, far) = duplex(8);
        let mut far = ByteStream::new(far);
        near.write_all(b"ab").await.unwrap();
        drop(near);
        assert_eq!(
            [far.peek().await.unwrap(), far.peek().await.unwrap()],
            [Some(b'a'); 2]
        );
        assert_eq!(far.read(&mut []).await.unwrap(), 0);
        let mut all = Vec::new();
        far.read_to_end(&mut all).await.unwrap();
        assert_eq!((&all[..], far.peek().await.unwrap()), (&b"ab"[..], None));
    }

    #[tokio::test]
    async fn tcp_stream_wrapped_twice_stays_unboxed_with_nodelay() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = ByteStream::new(ByteStream::new(TcpStream::connect(address).await.unwrap()));
        assert_eq!(stream.remote_addr(), Some(address));
        assert!(stream.into_tcp().unwrap().nodelay().unwrap());
    }
}
