//! [`PeerChain`]: the certificates of the other side of a connection, kept to verify them again.

use std::sync::Arc;

use tokio_rustls::TlsStream;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;

use crate::tls::config::provider;

/// The certificate that the other side of a connection has presented, with its intermediates.
#[derive(Clone, Debug)]
pub struct PeerChain {
    /// The end-entity certificate.
    pub leaf: CertificateDer<'static>,
    /// The intermediates.
    pub intermediates: Arc<[CertificateDer<'static>]>,
    /// The time of the handshake. Later checks use it, because a reload must not close a connection
    /// whose certificate has merely expired since.
    pub verified_at: UnixTime,
}

impl PeerChain {
    /// Returns the chain of a stream whose handshake has just ended, if the other side has any.
    pub fn of<S>(stream: &TlsStream<S>) -> Option<Self> {
        let (leaf, intermediates) = stream.get_ref().1.peer_certificates()?.split_first()?;
        Some(Self {
            leaf: leaf.clone(),
            intermediates: intermediates.into(),
            verified_at: UnixTime::now(),
        })
    }

    /// Returns whether `verifier` accepts this chain from a client.
    pub fn is_trusted_client(&self, verifier: &dyn ClientCertVerifier) -> bool {
        verifier
            .verify_client_cert(&self.leaf, &self.intermediates, self.verified_at)
            .is_ok()
    }

    /// Returns whether one of `roots` has signed this chain for a server.
    pub fn is_trusted_server(&self, roots: &RootCertStore) -> bool {
        let algorithms = provider().signature_verification_algorithms.all;
        ParsedCertificate::try_from(&self.leaf).is_ok_and(|leaf| {
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                roots,
                &self.intermediates,
                self.verified_at,
                algorithms,
            )
            .is_ok()
        })
    }
}
