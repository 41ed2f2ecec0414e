//! Reads certificates, and builds the configurations of rustls for both sides of a connection.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_consensus_api::TransportError;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    ClientConfig, ConfigBuilder, Error, RootCertStore, ServerConfig, WantsVerifier,
};

use crate::tls::audit::{location, named};
use crate::tls::{pem, x509};

/// The source of a certificate or a key in PEM or DER format.
#[derive(Clone)]
pub enum Source {
    /// A file, which can be reloaded.
    File(PathBuf),
    /// Bytes in memory.
    Memory(Arc<[u8]>),
}

impl Source {
    /// Returns the bytes, reading the file if this source is a file.
    pub(super) fn read(&self) -> Result<Cow<'_, [u8]>, TransportError> {
        match self {
            Self::Memory(bytes) => Ok(Cow::Borrowed(bytes)),
            Self::File(path) => fs::read(path).map(Cow::Owned).map_err(|error| {
                let what = format!("cannot read {}", path.display());
                error_with_remedy(&what, &error, "correct its path or its rights")
            }),
        }
    }
}

impl From<&Path> for Source {
    fn from(path: &Path) -> Self {
        Self::File(path.to_owned())
    }
}

impl From<&[u8]> for Source {
    fn from(bytes: &[u8]) -> Self {
        Self::Memory(bytes.into())
    }
}

/// Omits in-memory bytes, which may be a private key.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.fmt(f),
            Self::Memory(_) => f.write_str("from memory"),
        }
    }
}

/// A certificate, with intermediates if there are any, and its private key.
#[derive(Debug)]
pub struct Certificate {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// The owner as named in errors, such as "the node's".
    whose: &'static str,
}

impl Certificate {
    /// Parses a certificate chain and its private key. `whose` names the owner in errors, such as
    /// "the node's".
    ///
    /// # Errors
    /// If the certificate or the key has the wrong content.
    pub fn parse(
        certificate: &[u8],
        key: &[u8],
        whose: &'static str,
    ) -> Result<Self, TransportError> {
        let chain = pem::certificates(certificate, &format!("{whose} certificate"))?;
        let key = pem::private_key(key, &format!("{whose} private key"))?;
        if provider()
            .key_provider
            .load_private_key(key.clone_key())
            .is_err()
        {
            return Err(TransportError(format!(
                "{whose} private key is damaged or has an unsupported type, such as RSA-PSS or RSA with fewer than 2048 bits; \
                 use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 8192 bits"
            )));
        }
        Ok(Self { chain, key, whose })
    }

    /// Returns the end-entity certificate.
    pub fn leaf(&self) -> CertificateDer<'static> {
        self.chain[0].clone()
    }

    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    fn key_mismatch(&self, error: &Error) -> TransportError {
        let what = format!("{} certificate and private key do not fit", self.whose);
        error_with_remedy(
            &what,
            error,
            "give the key that the certificate was made for",
        )
    }

    /// Builds a TLS 1.3 server configuration with this certificate, the client verifier `callers`,
    /// and the ALPN name `protocol`.
    ///
    /// # Errors
    /// If the key does not match the certificate.
    pub fn server(
        &self,
        callers: Arc<dyn ClientCertVerifier>,
        protocol: &[u8],
    ) -> Result<Arc<ServerConfig>, TransportError> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| self.key_mismatch(&error))?;
        self.server_from(builder, callers, &[protocol])
    }

    /// Builds a configuration like [`server`](Self::server) that also accepts TLS 1.2, for a port
    /// whose clients are not quorate's own. rustls offers only ECDHE and AEAD there.
    ///
    /// # Errors
    /// If the key does not match the certificate.
    pub fn server_with_tls12(
        &self,
        callers: Arc<dyn ClientCertVerifier>,
        protocol: &[u8],
    ) -> Result<Arc<ServerConfig>, TransportError> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .map_err(|error| self.key_mismatch(&error))?;
        self.server_from(builder, callers, &[protocol])
    }

    /// Builds a configuration like [`server`](Self::server), with the versions and the cipher
    /// suites of `builder`.
    pub fn server_from(
        &self,
        builder: ConfigBuilder<ServerConfig, WantsVerifier>,
        callers: Arc<dyn ClientCertVerifier>,
        protocols: &[&[u8]],
    ) -> Result<Arc<ServerConfig>, TransportError> {
        let mut config = builder
            .with_client_cert_verifier(callers)
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| self.key_mismatch(&error))?;
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        // Session resumption is off, so that every new connection presents certificates and a
        // reload takes effect.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }
}

/// The CA certificates of a source.
#[derive(Debug)]
pub struct Authorities {
    /// The certificates as a trust store.
    pub roots: Arc<RootCertStore>,
    /// The certificates, in the order of the source.
    pub certificates: Vec<CertificateDer<'static>>,
    pub(super) source: Source,
}

impl Authorities {
    /// Reads `source`. `remedy` is appended to the error for an unusable certificate.
    ///
    /// # Errors
    /// If the source cannot be read, or holds no certificate or an invalid certificate.
    pub fn read(source: &Source, remedy: &str) -> Result<Self, TransportError> {
        let certificates = pem::certificates(&source.read()?, "the authority's certificate")?;
        let mut roots = RootCertStore::empty();
        for root in &certificates {
            roots.add(root.clone()).map_err(|error| {
                error_with_remedy("the authority's certificate is invalid", &error, remedy)
            })?;
        }
        Ok(Self {
            roots: Arc::new(roots),
            certificates,
            source: source.clone(),
        })
    }

    /// Returns an authority of `others` that one of these authorities is or has signed, after that
    /// authority of these. Both are named for a message. These authorities then also accept all
    /// certificates of the other authority.
    pub fn covering(&self, others: &Self) -> Option<[String; 2]> {
        self.certificates.iter().find_map(|own| {
            let mut candidates = others.certificates.iter();
            let covered = candidates.find(|other| x509::is_or_has_signed(own, other))?;
            Some([self.describe(own), others.describe(covered)])
        })
    }

    fn describe(&self, certificate: &CertificateDer<'_>) -> String {
        format!(
            "{} {}",
            named("the authority", certificate),
            location(&self.source)
        )
    }
}

/// Parses CA certificates in memory into a trust store, like [`Authorities::read`].
pub fn authorities(
    certificates: &[u8],
    remedy: &str,
) -> Result<Arc<RootCertStore>, TransportError> {
    Ok(Authorities::read(&certificates.into(), remedy)?.roots)
}

/// Builds a verifier that accepts client certificates signed by `authorities`. With `is_optional`,
/// a client certificate is optional.
///
/// # Errors
/// If there is no authority.
pub fn callers(
    authorities: Arc<RootCertStore>,
    is_optional: bool,
) -> Result<Arc<dyn ClientCertVerifier>, TransportError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider());
    let verifier = if is_optional {
        verifier.allow_unauthenticated()
    } else {
        verifier
    };
    verifier.build().map_err(|error| {
        error_with_remedy(
            "no certificate can be verified",
            &error,
            "give the authority that signs them",
        )
    })
}

/// Builds a client configuration that trusts `authorities`, offers the ALPN name `protocol`, and
/// presents the certificate `identity`, if any.
///
/// # Errors
/// If the key does not match the certificate.
pub fn caller(
    authorities: Arc<RootCertStore>,
    identity: Option<&Certificate>,
    protocol: &[u8],
) -> Result<Arc<ClientConfig>, TransportError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| {
            error_with_remedy(
                "TLS 1.3 is not available",
                &error,
                "build with its default provider",
            )
        })?
        .with_root_certificates(authorities);
    let mut config = match identity {
        None => config.with_no_client_auth(),
        Some(identity) => config
            .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())
            .map_err(|error| identity.key_mismatch(&error))?,
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(default_provider())
}

fn error_with_remedy(what: &str, error: &dyn Display, remedy: &str) -> TransportError {
    TransportError(format!("{what}: {error}; {remedy}"))
}

#[cfg(test)]
mod tests {
    use quorate_test_base::authority::Authority;

    use super::*;

    /// An RSA key of 1024 bits that protects nothing.
    const SHORT_KEY: &str = "\
-----BEGIN PRIVATE KEY-----
MIICdwIBADANBgkqhkiG9w0BAQEFAASCAmEwggJdAgEAAoGBAN5rGLVFeNU7IPGa
86Cf3XEjYRxeVx6jjTZBwbEZqQcUbSkSm+bUMNRGF45FDw+DfVB0DUzMrQOmR2lH
BA6SLu/vYys80EhfriLOw6HTgmB2XpCGc82/DjLn5OaqZr1zyWB/bN73rNNtV3Nm
TrAXMWMPJSqQTDSNcVOS6Krj6Wa9AgMBAAECgYBuGsBJhFGz5SiC0j1Gx7z8tBHv
1Df2f+p48IZtIJHPYmpDieXJmENv4h7pHAC/ok0X1ct7uFrx0o/JaxF0ESPQUK8n
TDZubWDcvJR7hcb/yuwHXU7ys9gp8Id6n5FL8ZALCOY9O1RlME7t7DdwmoOoEAhd
9Wc0flBGMErwVCdjgQJBAPu7lifSZL/n5yoZCJLRYwyNhE5zgbmICYqxUv2p2Sna
WFBSUpDgwouq6MSDzjFIjUFSXmxqvSEPza7MNiqJQ90CQQDiMEw/U+zLcIXKCw/5
nXq8LIPjLEmyCHCUo3+LiL7dMPRe6WNRWFgE47hFYYS7coAxEe51elG7pT7WkdF4
rnBhAkBkv2XQGDc0SubMhWpWADEpE/ZQw4+2pkhTVrbFSNXeF0HjG59p1lpmNYel
Jq8+MDBAZWve7jU1ZzLFc3t2OKuNAkEAyl/mSJ8BdgCGZADD2VWyc9zsX/zHLzhn
6kXjH2hJRUTA0I7HIwgFMNLCk6kuBjzrP3xIu+mmaVrvPzIWloCU4QJBALX8jxBB
ZgJtgckPuDlV6A0bKDfFkzGlzSECOUWjma0X2P5KNpRre1aEQJwBg5F+/EFbU4Sk
OvhjHkTecWj+P0Q=
-----END PRIVATE KEY-----
";

    #[test]
    fn unsupported_key_and_foreign_key_have_their_own_errors() {
        let [[certificate, _], [_, foreign]] = [(); 2].map(|()| Authority::default().issue(&["a"]));
        for (key, cause) in [
            (SHORT_KEY.as_bytes(), "unsupported type"),
            (&foreign, "do not fit"),
        ] {
            let parsed = Certificate::parse(&certificate, key, "its");
            let built =
                parsed.and_then(|it| it.server(WebPkiClientVerifier::no_client_auth(), b"a"));
            let error = built.unwrap_err().0;
            assert!(error.contains(cause), "{error}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn private_key_that_all_users_can_read_is_refused() {
        use std::fs::Permissions;
        use std::os::unix::fs::PermissionsExt;

        let [certificate, key] = Authority::default().issue(&["a"]);
        let file = tempfile::NamedTempFile::new_in("/tmp").unwrap();
        fs::write(&file, key).unwrap();
        for (mode, is_valid) in [(0o640, true), (0o644, false)] {
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            let mut audit = crate::tls::CertificateAudit::default();
            let read = audit.read_certificate(&certificate[..].into(), &file.path().into(), "its");
            assert_eq!(read.is_ok(), is_valid, "{read:?}");
        }
    }
}
