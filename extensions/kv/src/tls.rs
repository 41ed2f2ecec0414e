//! The TLS configuration of `kv client` and `kv admin`.

#[cfg(not(feature = "tls"))]
use std::future::Ready;
use std::path::Path;

#[cfg(feature = "tls")]
pub(crate) use quorate::client::ClientTls;
#[cfg(not(feature = "tls"))]
use quorate::transport::Address;
#[cfg(not(feature = "tls"))]
use tokio::net::TcpStream;

/// An uninhabited placeholder for `quorate::client::ClientTls`, in builds without the feature
/// `tls`.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub(crate) enum ClientTls {}

#[cfg(not(feature = "tls"))]
impl ClientTls {
    pub(crate) fn connect(&self, _: TcpStream, _: &Address) -> Ready<Result<TcpStream, String>> {
        match *self {}
    }
}

/// Returns a client's TLS configuration that trusts the CA certificate in the file `authority`.
/// Fails if the file is invalid, or if this build has no TLS.
pub(crate) fn client_tls_from(authority: &Path) -> Result<ClientTls, String> {
    #[cfg(feature = "tls")]
    return ClientTls::from_file(authority).map_err(|error| error.to_string());
    #[cfg(not(feature = "tls"))]
    Err(format!(
        "this quorate-kv was built without TLS, and cannot use {}",
        authority.display()
    ))
}
