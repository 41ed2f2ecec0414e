//! [`PeerDialer`]: dials members over TCP or Unix sockets, with or without TLS.

use std::io;

use quorate::transport::{ByteStream, Dialer, TransportError};
use quorate_etcd::PeerTls;
use quorate_net::TcpDialer;
use quorate_net::tls::peer_lacks_tls;
use tokio::net::UnixStream;
use tonic::async_trait;

use super::preamble::requires_tls;
use crate::flags::{PeerEncryption, host, socket_path};

/// The dialer for connections to other members.
pub struct PeerDialer {
    pub tls: Option<PeerTls>,
    pub encryption: PeerEncryption,
}

#[async_trait]
impl Dialer for PeerDialer {
    async fn dial(&self, target: &str) -> io::Result<ByteStream> {
        let (host, address) = target.split_once('@').unwrap_or((target, target));
        let Some(tls) = &self.tls else {
            return connect(address).await;
        };
        if self.encryption == PeerEncryption::OnDemand
            && !requires_tls(connect(address).await?).await
        {
            return connect(address).await;
        }
        let stream = connect(address).await?;
        match tls.connect(stream, host).await {
            Err(error)
                if self.encryption == PeerEncryption::Preferred && peer_lacks_tls(&error) =>
            {
                connect(address).await
            }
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

#[cfg(test)]
mod tests {
    use ::quorate_tests::authority::Authority;
    use futures::FutureExt;
    use quorate_etcd::{PeerTlsConfig, TlsConfig};
    use quorate_net::internal::Grant;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    /// Returns the TLS of a member whose authority no other member has.
    fn tls_with_own_authority() -> PeerTls {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, content: Vec<u8>| {
            let path = directory.path().join(name);
            quorate_tests::files::write_private(&path, content);
            path
        };
        let authority = Authority::default();
        let [certificate, key] = authority.issue(&["127.0.0.1"]);
        let mut config = TlsConfig::new(write("cert", certificate), write("key", key));
        config.authority = Some(write("ca", authority.pem()));
        PeerTls::new(PeerTlsConfig::new(config)).unwrap()
    }

    #[tokio::test]
    async fn preferred_tls_with_rejected_certificate_does_not_fall_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = format!("127.0.0.1@{}", listener.local_addr().unwrap());
        let dialer = PeerDialer {
            tls: Some(tls_with_own_authority()),
            encryption: PeerEncryption::Preferred,
        };
        let foreign = tls_with_own_authority();
        let accept = async {
            let stream = ByteStream::new(listener.accept().await.unwrap().0);
            foreign.accept(stream, true).await
        };
        let (outcome, _) = tokio::join!(dialer.dial(&target), accept);
        assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn reload_revokes_both_sides_of_connection_of_removed_authority() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["cert", "key", "ca"].map(|name| directory.path().join(name));
        let install = |authority: Authority| {
            let [certificate, key] = authority.issue(&["localhost"]);
            for (path, pem) in paths.iter().zip([certificate, key, authority.pem()]) {
                quorate_tests::files::write_private(path, pem);
            }
        };
        install(Authority::default());
        let mut config = TlsConfig::new(&paths[0], &paths[1]);
        config.authority = Some(paths[2].clone());
        let tls = PeerTls::new(PeerTlsConfig::new(config)).unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);
        let (dialled, accepted) = tokio::join!(
            tls.connect(ByteStream::new(near), "localhost"),
            tls.accept(ByteStream::new(far), false)
        );
        let (dialled, mut accepted) = (dialled.unwrap(), accepted.unwrap());
        let mut are_revoked = || {
            tls.reload().unwrap();
            let outbound = Grant::attached_to(&dialled).revoked().now_or_never();
            [
                outbound.is_some(),
                accepted.read_u8().now_or_never().is_some(),
            ]
        };
        assert_eq!(are_revoked(), [false; 2]);
        install(Authority::default());
        assert_eq!(are_revoked(), [true; 2]);
    }
}
