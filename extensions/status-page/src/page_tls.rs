//! [`PageTls`]: TLS for a status page.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use quorate_net::{ByteStream, RefusalLog};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A function that performs the TLS handshake for a status page, so that the page can reuse the
/// service's certificate. With the feature `tls` of `quorate`:
///
/// ```ignore
/// let tls = ListenerTls::from_files("node-1.pem", "node-1-key.pem")?;
/// let config = StatusPageConfig::default().tls(Some(PageTls::new(move |stream| tls.clone().accept_http(stream))));
/// ```
#[derive(Clone)]
pub struct PageTls(Arc<Accept>);

/// A function that starts the TLS handshake on a connection.
type Accept = dyn Fn(TcpStream) -> Accepting + Send + Sync;
/// A TLS handshake in progress.
type Accepting = Pin<Box<dyn Future<Output = io::Result<ByteStream>> + Send>>;

impl PageTls {
    /// Wraps `accept`, which performs the TLS handshake on a new connection, and fails if the
    /// client does not use TLS. Failures are logged, with a rate limit.
    pub fn new<T, F>(accept: impl Fn(TcpStream) -> F + Send + Sync + 'static) -> Self
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let refusals = Arc::new(RefusalLog::new("the status page"));
        Self(Arc::new(move |stream| {
            let from = stream.peer_addr().ok();
            let refusals = Arc::clone(&refusals);
            let accepting = accept(stream);
            Box::pin(async move {
                let accepted = accepting
                    .await
                    .inspect_err(|error| refusals.record_tls(from, error));
                accepted.map(ByteStream::new)
            })
        }))
    }

    pub(crate) async fn accept(&self, stream: ByteStream) -> io::Result<ByteStream> {
        // The page listens only on TCP, and the function needs the socket itself.
        let stream = stream.into_tcp().map_err(|_| io::ErrorKind::Unsupported)?;
        (self.0)(stream).await
    }
}

impl fmt::Debug for PageTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PageTls")
    }
}
