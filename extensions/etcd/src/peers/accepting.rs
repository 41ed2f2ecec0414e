//! [`Accepting`]: an accepted connection that runs its TLS handshake at its first use.
//!
//! So the transport's limits on the number and the duration of handshakes also cover TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use quorate::transport::ByteStream;
use quorate_etcd::PeerTls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// An accepted connection, before or after its TLS handshake.
pub(super) enum Accepting {
    Handshake(BoxFuture<'static, io::Result<ByteStream>>),
    Open(ByteStream),
    Failed,
}

impl Accepting {
    /// Wraps `stream`. With `accepts_plaintext`, a caller may omit TLS.
    pub(super) fn wrap(stream: ByteStream, tls: PeerTls, accepts_plaintext: bool) -> ByteStream {
        let from = stream.remote_addr();
        let wrapped = ByteStream::new(Self::Handshake(Box::pin(async move {
            tls.accept(stream, accepts_plaintext).await
        })));
        match from {
            Some(address) => wrapped.with_remote_addr(address),
            None => wrapped,
        }
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut ByteStream>>> {
        if let Self::Handshake(handshake) = self {
            let outcome = ready!(handshake.as_mut().poll(cx));
            // If the handshake has failed, its finished future must not be polled again.
            *self = Self::Failed;
            *self = Self::Open(outcome?);
        }
        Poll::Ready(match self {
            Self::Open(stream) => Ok(Pin::new(stream)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for Accepting {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_read(cx, into)
    }
}

impl AsyncWrite for Accepting {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_shutdown(cx)
    }
}
