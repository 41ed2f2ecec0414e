//! [`AcceptPolicy`]: the server side of the TLS handshake, for every port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::byte_stream::ByteStream;
use crate::socket::Socket;

/// Maximum number of bytes drained from a client after a failed handshake.
const UNREAD_BYTES_MAX: u64 = 64 << 10;

/// The treatment of a port's clients that use no TLS, or whose handshake fails. The port's
/// `ServerConfig` has the verifier, the versions and the ALPN protocols.
#[derive(Clone, Copy, Debug)]
pub struct AcceptPolicy {
    /// Selects the connections that skip the handshake, by their first byte, or by `None` if they
    /// end without a byte. The port must then admit or refuse these connections itself.
    pub is_plaintext: Option<fn(Option<u8>) -> bool>,
    /// Whether to read the remaining input after a failed handshake. Closing with unread bytes
    /// sends a TCP reset, which may overtake the TLS alert with the reason.
    pub drains: bool,
}

/// The failure of [`AcceptPolicy::accept`].
#[derive(Debug)]
pub enum AcceptError {
    /// The first byte could not be read.
    Read(io::Error),
    /// The handshake with the client at this address has failed.
    Handshake(Option<SocketAddr>, io::Error),
}

impl AcceptPolicy {
    /// Runs the handshake, unless the connection is [plaintext](Self::is_plaintext). Calls `config`
    /// just before the handshake, so that the latest reload applies. The caller sets a timeout.
    pub async fn accept(
        self,
        mut stream: ByteStream,
        config: impl FnOnce() -> Arc<ServerConfig>,
    ) -> Result<Socket<ByteStream>, AcceptError> {
        if let Some(is_plaintext) = self.is_plaintext
            && is_plaintext(stream.peek().await.map_err(AcceptError::Read)?)
        {
            return Ok(Socket::Plain(stream));
        }
        let from = stream.remote_addr();
        match self.handshake(stream, config()).await {
            Ok(stream) => Ok(Socket::Tls(stream)),
            Err(error) => Err(AcceptError::Handshake(from, error)),
        }
    }

    /// Runs the handshake on a stream of any type, whatever its first byte is.
    pub async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        stream: S,
        config: Arc<ServerConfig>,
    ) -> io::Result<Box<TlsStream<S>>> {
        let accepting = TlsAcceptor::from(config).accept(stream).into_fallible();
        match accepting.await {
            Ok(stream) => Ok(Box::new(stream.into())),
            Err((error, mut stream)) => {
                if self.drains {
                    let _ = stream.shutdown().await;
                    let _ = copy(&mut stream.take(UNREAD_BYTES_MAX), &mut sink()).await;
                }
                Err(error)
            }
        }
    }
}
