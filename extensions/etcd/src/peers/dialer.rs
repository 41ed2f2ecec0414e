//! [`PeerDialer`]: dials members over TCP or Unix sockets, with or without TLS.

use std::io;

use credentials::TcpDialer;
use quorate::transport::{ByteStream, Dialer, TransportError};
use quorate_etcd::PeerTls;
use tokio::net::UnixStream;
use tonic::async_trait;

use crate::flags::{host, socket_path};

/// The dialer for connections to other members.
pub struct PeerDialer {
    pub tls: Option<PeerTls>,
    /// Whether a failed TLS handshake is followed by a connection without TLS.
    pub allows_plaintext: bool,
}

#[async_trait]
impl Dialer for PeerDialer {
    async fn dial(&self, target: &str) -> io::Result<ByteStream> {
        let (host, address) = target.split_once('@').unwrap_or((target, target));
        let stream = connect(address).await?;
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };
        match tls.connect(stream, host).await {
            Err(_) if self.allows_plaintext => connect(address).await,
            outcome => outcome,
        }
    }

    /// Returns targets of the form `HOST@ADDRESS`, because the certificate must name the host.
    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        let resolved = match socket_path(address) {
            Some(_) => vec![address.to_owned()],
            None => TcpDialer::default().resolve(address).await?,
        };
        Ok(resolved
            .iter()
            .map(|resolved| format!("{}@{resolved}", host(address)))
            .collect())
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        match socket_path(address) {
            Some(_) => Ok(address.to_owned()),
            None => TcpDialer::default().check_address(address),
        }
    }
}

async fn connect(address: &str) -> io::Result<ByteStream> {
    match socket_path(address) {
        Some(path) => UnixStream::connect(path).await.map(ByteStream::new),
        None => TcpDialer::default().dial(address).await,
    }
}
