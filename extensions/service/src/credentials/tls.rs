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
    pub fn accept(&self, _: TcpStream) -> Ready<io::Result<(TcpStream, Option<Permission>)>> {
        match *self {}
    }

    pub const fn check_health(&self, _: &mut Findings) {
        match *self {}
    }

    pub fn accept_http(self, _: TcpStream) -> Ready<io::Result<TcpStream>> {
        match self {}
    }
}
