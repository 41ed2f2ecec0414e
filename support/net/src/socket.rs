//! [`Socket`]: a connection with or without encryption.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, split};
use tokio::net::TcpStream;
#[cfg(feature = "tls")]
use tokio_rustls::TlsStream;

use crate::byte_stream::ByteStream;
use crate::noise::{NoiseStream, Session};

/// A connection with or without encryption.
#[derive(Debug)]
pub enum Socket<S = TcpStream> {
    /// A plaintext connection.
    Plain(S),
    /// A TLS connection.
    #[cfg(feature = "tls")]
    Tls(Box<TlsStream<S>>),
    /// One of the other connections, encrypted with a secret.
    Noise(Box<NoiseStream<Self>>),
}

/// The read half of a [`Socket`].
pub type Reader = Box<dyn AsyncRead + Send + Unpin>;
/// The write half of a [`Socket`].
pub type Writer = Box<dyn AsyncWrite + Send + Unpin>;

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Socket<S> {
    /// Encrypts all further bytes with the keys of `session`.
    #[must_use]
    pub fn encrypted(self, session: Session) -> Self {
        Self::Noise(Box::new(NoiseStream::new(self, session)))
    }

    /// Returns whether the connection uses TLS.
    pub fn uses_tls(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            #[cfg(feature = "tls")]
            Self::Tls(_) => true,
            Self::Noise(stream) => stream.get_ref().uses_tls(),
        }
    }

    /// Returns the underlying stream.
    pub fn get_ref(&self) -> &S {
        match self {
            Self::Plain(stream) => stream,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.get_ref().0,
            Self::Noise(stream) => stream.get_ref().get_ref(),
        }
    }

    /// Splits the socket into a read half and a write half, which separate tasks can own.
    pub fn into_split(self) -> (Reader, Writer) {
        match self {
            // The halves of a TCP stream need no lock.
            Self::Plain(stream) => match ByteStream::new(stream).into_tcp() {
                Ok(stream) => boxed(stream.into_split()),
                Err(stream) => boxed(split(stream)),
            },
            #[cfg(feature = "tls")]
            Self::Tls(stream) => boxed(split(stream)),
            Self::Noise(stream) => boxed(split(stream)),
        }
    }
}

impl From<Socket<Self>> for ByteStream {
    fn from(socket: Socket<Self>) -> Self {
        match socket {
            Socket::Plain(stream) => stream,
            #[cfg(feature = "tls")]
            Socket::Tls(stream) => Self::new(*stream),
            Socket::Noise(stream) => Self::new(*stream),
        }
    }
}

fn boxed(
    (reader, writer): (
        impl AsyncRead + Send + Unpin + 'static,
        impl AsyncWrite + Send + Unpin + 'static,
    ),
) -> (Reader, Writer) {
    (Box::new(reader), Box::new(writer))
}

/// Evaluates `$call` on the stream of any `Socket` variant.
macro_rules! on_either {
    ($socket:expr, $stream:ident => $call:expr) => {
        match $socket {
            Socket::Plain($stream) => $call,
            #[cfg(feature = "tls")]
            Socket::Tls($stream) => $call,
            Socket::Noise($stream) => $call,
        }
    };
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_read(cx, bytes))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        on_either!(self, stream => stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(cx))
    }
}
