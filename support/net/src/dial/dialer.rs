//! [`Dialer`]: opens connections to addresses. [`TcpDialer`] is the default.

use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use quorate_consensus_api::{Address, TransportError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::byte_stream::ByteStream;
use crate::dial::resolver::{Resolver, SystemResolver};

/// Opens connections to members. Only the dialer interprets an address, which can be any text, such
/// as a URL or a path.
///
/// An async function from a `String` to an `io::Result` of a stream is a dialer, such as
/// `UnixStream::connect::<String>`. Implement the trait, with `#[async_trait]`, to validate
/// addresses too.
///
/// The caller adds the timeout, the retries, TLS and the handshake. It drops the future of an
/// attempt that takes too long.
#[async_trait]
pub trait Dialer: Send + Sync + 'static {
    /// Opens a connection to an address that [`resolve`](Self::resolve) has returned.
    ///
    /// # Errors
    /// The cause of the failure, which operators see. The caller retries.
    async fn dial(&self, address: &str) -> io::Result<ByteStream>;

    /// Returns the addresses to dial for a member's address, best first. The caller tries them
    /// until a handshake succeeds. Called before every attempt to connect. The default returns
    /// `address` itself.
    ///
    /// # Errors
    /// The cause of the failure, which operators see. The caller retries.
    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(vec![address.to_owned()])
    }

    /// Validates a member's address, and returns its normal form. The default accepts any text
    /// unchanged.
    ///
    /// # Errors
    /// The problem and the expected format. A membership change with this address is then refused.
    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        Ok(address.to_owned())
    }

    /// Returns the host name or IP address that the certificate at a member's address must contain,
    /// if certificates name hosts. The default returns the host of `host:port` or of a URL.
    fn server_name(&self, address: &str) -> Option<String> {
        let parsed: Address = match address.split_once("://") {
            None => address.parse().ok()?,
            Some((_, rest)) => {
                let authority = rest.split(['/', '?', '#']).next()?;
                // The port of a URL is optional.
                authority
                    .parse()
                    .or_else(|_| format!("{authority}:0").parse())
                    .ok()?
            }
        };
        Some(
            parsed
                .ip()
                .map_or_else(|| parsed.host().to_owned(), |ip| ip.to_string()),
        )
    }
}

#[async_trait]
impl<F, Dialling, S> Dialer for F
where
    F: Fn(String) -> Dialling + Send + Sync + 'static,
    Dialling: Future<Output = io::Result<S>> + Send,
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    async fn dial(&self, address: &str) -> io::Result<ByteStream> {
        self(address.to_owned()).await.map(ByteStream::new)
    }
}

/// The default [`Dialer`], which opens TCP connections to `host:port`.
#[derive(Debug, Default)]
pub struct TcpDialer {
    /// A custom resolver, whose addresses may have any syntax. `None` for the system resolver.
    resolver: Option<Box<dyn Resolver>>,
}

impl TcpDialer {
    /// Creates a dialer that resolves addresses with `resolver` instead of the system's resolver.
    pub fn with_resolver(resolver: impl Resolver) -> Self {
        Self {
            resolver: Some(Box::new(resolver)),
        }
    }
}

#[async_trait]
impl Dialer for TcpDialer {
    async fn dial(&self, address: &str) -> io::Result<ByteStream> {
        let stream = TcpStream::connect(address).await?;
        // TCP self-connect: if nothing listens on the port, the OS may pick that port as the source
        // and connect the socket to itself.
        if stream.local_addr()? == stream.peer_addr()? {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(ByteStream::new(stream))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        let resolved = self
            .resolver
            .as_deref()
            .unwrap_or(&SystemResolver)
            .resolve(address)
            .await?;
        Ok(resolved.iter().map(ToString::to_string).collect())
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        if self.resolver.is_some() {
            return Ok(address.to_owned());
        }
        let checked =
            Address::to_dial(address).map_err(|problem| TransportError(problem.to_string()))?;
        Ok(checked.to_string())
    }
}

/// A [`Dialer`] of any type that is cheap to clone. A panic while resolving or dialling fails only
/// that attempt.
#[derive(Clone)]
pub struct SharedDialer(Arc<dyn Dialer>);

impl SharedDialer {
    /// Wraps `dialer`.
    pub fn new(dialer: impl Dialer) -> Self {
        Self(Arc::new(dialer))
    }
}

// A dialer is used again after a panic in any case, so its owners need not lose these traits.
impl UnwindSafe for SharedDialer {}
impl RefUnwindSafe for SharedDialer {}

impl Default for SharedDialer {
    fn default() -> Self {
        Self::new(TcpDialer::default())
    }
}

impl fmt::Debug for SharedDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedDialer").finish_non_exhaustive()
    }
}

#[async_trait]
impl Dialer for SharedDialer {
    async fn dial(&self, address: &str) -> io::Result<ByteStream> {
        catch_panic(async { self.0.dial(address).await }).await
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        catch_panic(async { self.0.resolve(address).await }).await
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        self.0.check_address(address)
    }

    fn server_name(&self, address: &str) -> Option<String> {
        self.0.server_name(address)
    }
}

async fn catch_panic<T>(attempt: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let outcome = AssertUnwindSafe(attempt).catch_unwind().await;
    outcome.unwrap_or_else(|_| Err(io::Error::other("the dialer panicked")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_name_is_host_of_address_or_url() {
        for (address, host) in [
            ("node-1.example:7000", Some("node-1.example")),
            ("tcp://10.0.0.1:7000/", Some("10.0.0.1")),
            ("[fe80::1%2]:7000", Some("fe80::1")),
            (
                "https://node-1.example/members?via=a://b",
                Some("node-1.example"),
            ),
            ("http://[::1]/members", Some("::1")),
            ("http://[::1]:8000/members", Some("::1")),
            ("http://user:password@node-1.example", None),
            ("unix:///run/orders.sock", None),
            ("/run/orders.sock", None),
            ("orders.sock", None),
        ] {
            assert_eq!(
                TcpDialer::default().server_name(address).as_deref(),
                host,
                "{address}"
            );
        }
    }
}
