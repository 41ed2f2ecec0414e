//! [`TlsConfig`]: the certificates and the policy of a port.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// The certificates and the policy of a port.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TlsConfig {
    /// The file with the member's certificate.
    pub certificate: PathBuf,
    /// The file with the private key of `certificate`.
    pub key: PathBuf,
    /// The file with the authorities that sign the certificates of callers. If `None`, callers need
    /// no certificate.
    pub authority: Option<PathBuf>,
    /// If not empty, the other side's certificate must have one of these common names.
    pub allowed_common_names: Vec<String>,
    /// If not empty, the other side's certificate must be valid for one of these host names or IP
    /// addresses.
    pub allowed_hosts: Vec<String>,
    /// Whether clients may use TLS 1.2. Members never do.
    pub allows_tls12: bool,
    /// Whether clients may use TLS 1.3. Members always do.
    pub allows_tls13: bool,
    /// If not empty, the only cipher suites of TLS 1.2, by their IANA names. Unknown names match no
    /// suite.
    pub cipher_suites: Vec<String>,
}

impl TlsConfig {
    /// Creates a configuration that admits every caller, with TLS 1.2 or 1.3.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            authority: None,
            allowed_common_names: Vec::new(),
            allowed_hosts: Vec::new(),
            allows_tls12: true,
            allows_tls13: true,
            cipher_suites: Vec::new(),
        }
    }

    /// Returns true if TLS 1.2 is allowed, and has a cipher suite. Only suites with ECDHE and
    /// AES-GCM or ChaCha20-Poly1305 are available.
    pub fn offers_tls12(&self) -> bool {
        self.allows_tls12
            && self
                .provider()
                .cipher_suites
                .iter()
                .any(|suite| suite.version() == &TLS12)
    }

    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let versions = [(&TLS13, self.allows_tls13), (&TLS12, self.offers_tls12())];
        versions
            .into_iter()
            .filter_map(|(version, is_allowed)| is_allowed.then_some(version))
            .collect()
    }

    pub(super) fn provider(&self) -> Arc<CryptoProvider> {
        let is_listed = |suite: &SupportedCipherSuite| {
            let name = suite.suite().as_str().unwrap_or_default();
            // Go also knows the ChaCha20 suites without the name of the hash.
            let short_name = name.replace("POLY1305_SHA256", "POLY1305");
            self.cipher_suites
                .iter()
                .any(|listed| listed == name || *listed == short_name)
        };
        let mut provider = default_provider();
        if !self.cipher_suites.is_empty() {
            provider
                .cipher_suites
                .retain(|suite| suite.version() == &TLS13 || is_listed(suite));
        }
        Arc::new(provider)
    }
}
