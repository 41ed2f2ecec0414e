//! [`ListenerTls`], or a placeholder for it in builds without the feature `tls`.

#[cfg(not(feature = "tls"))]
use std::{future::Ready, io};

#[cfg(feature = "tls")]
pub use quorate::client::ListenerTls;
#[cfg(not(feature = "tls"))]
use quorate::{client::Permission, health::Findings};
#[cfg(not(feature = "tls"))]
use tokio::net::TcpStream;

/// An uninhabited placeholder for `quorate::client::ListenerTls`.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub enum ListenerTls {}

#[cfg(not(feature = "tls"))]
impl ListenerTls {
    /// Accepts a client. It is never called, because this build has no TLS.
    pub fn accept(&self, _: TcpStream) -> Ready<io::Result<(TcpStream, Option<Permission>)>> {
        match *self {}
    }

    /// Reports problems of the certificates. It is never called, because this build has no TLS.
    pub const fn check_health(&self, _: &mut Findings) {
        match *self {}
    }

    /// Accepts an HTTP client. It is never called, because this build has no TLS.
    pub fn accept_http(self, _: TcpStream) -> Ready<io::Result<TcpStream>> {
        match self {}
    }
}
