//! [`Tls`]: TLS for the client ports.

mod config;
mod peer;
mod verifier;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::transport::TransportError;
use quorate_consensus_api::health::Findings;
use quorate_net::internal::{Grant, ReloadFailures};
use quorate_net::tls::{
    AcceptPolicy, Certificate, CertificateAudit, CertificateUsage, PeerChain, Reloadable, Sources,
    common_name,
};
use quorate_net::{ByteStream, RefusalLog, Socket};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::ParsedCertificate;

pub use config::TlsConfig;
pub use peer::{PeerTls, PeerTlsConfig};
use verifier::Verifier;

/// The first byte of a TLS connection.
const HANDSHAKE: u8 = 0x16;
/// The ALPN protocols. gRPC needs `h2`.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// TLS for a client port. The files are read again for each connection, so that renewed
/// certificates take effect immediately. A certificate that has expired or is not valid yet does
/// not replace the certificate in use.
#[derive(Clone, Debug)]
pub struct Tls {
    shared: Arc<Shared>,
    /// Whether the common name of a client certificate identifies a user.
    names_users: bool,
    /// Whether clients without TLS are admitted too.
    is_optional: bool,
}

#[derive(Debug)]
struct Shared {
    /// Whether every client with TLS needs a certificate of an authority.
    requires_certificates: bool,
    files: Reloadable<Files>,
    reload_failures: ReloadFailures,
    refusals: RefusalLog,
}

/// The sources from which the certificates are loaded.
#[derive(Clone, Debug)]
struct Files {
    config: TlsConfig,
    /// Whether the audit fails unless the clients' authority has signed the member's certificate.
    requires_issuer: bool,
}

/// The content of the certificate files.
#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    /// The verifier of `config`, to check its connections again after a reload.
    verifier: Arc<Verifier>,
    /// Whether the clients' authority has signed the member's certificate too.
    is_signed_by_authority: bool,
}

impl Tls {
    /// Reads the member's certificate and private key. If `authority` is given, clients need a
    /// certificate that it has signed.
    ///
    /// # Errors
    /// If a file cannot be read or has invalid content.
    pub fn from_files(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authority: Option<PathBuf>,
    ) -> Result<Self, TransportError> {
        Self::new(TlsConfig {
            authority,
            ..TlsConfig::new(certificate, key)
        })
    }

    /// Reads the files of `config`.
    ///
    /// # Errors
    /// If a file cannot be read or has invalid content, or if `config` allows no version of TLS.
    pub fn new(config: TlsConfig) -> Result<Self, TransportError> {
        let requires_certificates = config.authority.is_some();
        let files = Reloadable::new(Files {
            config,
            requires_issuer: false,
        })?;
        files.audit().warn();
        let shared = Shared {
            requires_certificates,
            files,
            reload_failures: ReloadFailures::default(),
            refusals: RefusalLog::new("the client port").explaining(verifier::explain),
        };
        Ok(Self {
            shared: Arc::new(shared),
            names_users: false,
            is_optional: false,
        })
    }

    /// Authenticates a client without a token as the user in its certificate's common name.
    #[must_use]
    pub fn name_users(self) -> Self {
        Self {
            names_users: true,
            ..self
        }
    }

    /// Also admits clients without TLS, and so without a certificate.
    #[must_use]
    pub fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    pub(crate) const fn is_optional(&self) -> bool {
        self.is_optional
    }

    pub(crate) fn requires_certificates(&self) -> bool {
        self.shared.requires_certificates
    }

    /// Reloads the files, and runs the TLS handshake. Logs a failed handshake.
    pub(crate) async fn accept(&self, stream: ByteStream) -> io::Result<Socket<ByteStream>> {
        let config = || {
            self.reload();
            self.shared.files.loaded(|loaded| loaded.config.clone())
        };
        let accepted = policy(self.is_optional).accept(stream, config).await;
        accepted.map_err(|error| self.shared.refusals.record_accept(error))
    }

    /// Returns a grant that lasts while the authorities accept the client's certificate, if it has any.
    pub(crate) fn grant(&self, socket: &Socket<ByteStream>) -> Grant {
        match socket {
            Socket::Tls(stream) if let Some(chain) = PeerChain::of(stream) => self
                .shared
                .files
                .grant(move |loaded| loaded.verifier.trusts_caller(&chain)),
            _ => Grant::default(),
        }
    }

    /// Returns the user in the client certificate, if [`name_users`](Self::name_users) is on.
    pub(crate) fn user(&self, socket: &Socket<ByteStream>) -> Option<String> {
        match socket {
            Socket::Tls(stream) if self.names_users => {
                common_name(stream.get_ref().1.peer_certificates()?.first()?)
            }
            _ => None,
        }
    }

    /// Reads the files again. Files that are being replaced may not match briefly. The previous
    /// configuration then stays in use.
    pub(crate) fn reload(&self) {
        let files = &self.shared.files;
        // If the authority has signed the certificate in use, then clients probably trust only that
        // authority.
        let requires_issuer = files.loaded(|loaded| loaded.is_signed_by_authority);
        let reloaded = files.reload(|files| files.requires_issuer = requires_issuer);
        let subject = "the certificates for clients";
        self.shared.reload_failures.record(subject, reloaded);
    }

    /// Adds the certificates in use, and a failed reload, to a health check.
    pub(crate) fn check_health(&self, findings: &mut Findings) {
        self.shared.files.audit().report(findings);
        self.shared.reload_failures.check_health(findings);
    }
}

impl Sources for Files {
    type Loaded = Loaded;

    fn load(&self, audit: &mut CertificateAudit) -> Result<Loaded, TransportError> {
        let config = &self.config;
        let certificate = read_certificate(&config.certificate, &config.key, audit)?;
        let verifier = Verifier::read(config, config.authority.as_deref(), audit)?;
        let mut with_issuer = audit.clone();
        verifier.require_issuer(&certificate, CertificateUsage::Server, &mut with_issuer);
        let is_signed_by_authority = config.authority.is_some() && with_issuer.check().is_ok();
        if self.requires_issuer {
            *audit = with_issuer;
        }
        let builder = ServerConfig::builder_with_provider(config.provider())
            .with_protocol_versions(&config.versions())
            .map_err(|error| {
                TransportError(format!(
                    "no version of TLS is usable: {error}; allow TLS 1.3"
                ))
            })?;
        Ok(Loaded {
            config: certificate.server_from(builder, verifier.clone(), &PROTOCOLS)?,
            verifier,
            is_signed_by_authority,
        })
    }
}

/// Returns the policy of a port. With `is_optional`, a connection without TLS skips the handshake.
fn policy(is_optional: bool) -> AcceptPolicy {
    AcceptPolicy {
        is_plaintext: is_optional.then_some(|first| first != Some(HANDSHAKE)),
        drains: false,
    }
}

/// Reads a certificate of this member and its private key, and adds the certificate to `audit`.
fn read_certificate(
    file: &Path,
    key: &Path,
    audit: &mut CertificateAudit,
) -> Result<Certificate, TransportError> {
    let certificate = audit.read_certificate(&file.into(), &key.into(), "the member's")?;
    if ParsedCertificate::try_from(&certificate.leaf())
        .is_err_and(|error| verifier::is_version_1(&error))
    {
        return Err(TransportError(format!(
            "{} {}",
            file.display(),
            verifier::VERSION_1
        )));
    }
    Ok(certificate)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use ::quorate_tests::authority::Authority;
    use ::quorate_tests::files::write_private;

    #[test]
    fn failed_reload_is_health_problem_until_files_are_corrected() {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::named("clients");
        let paths = ["certificate", "key", "authority"].map(|name| directory.path().join(name));
        let [certificate, key] = authority.issue(&["localhost"]);
        paths
            .iter()
            .zip([certificate, key, authority.pem()])
            .for_each(|(path, pem)| write_private(path, pem));
        let tls = Tls::from_files(&paths[0], &paths[1], Some(paths[2].clone())).unwrap();
        for (prefix, problems) in [("# ", 1), ("", 0)] {
            fs::write(&paths[2], [prefix.as_bytes(), &authority.pem()].concat()).unwrap();
            tls.reload();
            let mut findings = Findings::default();
            tls.check_health(&mut findings);
            assert_eq!(findings.conditions.len(), problems, "{findings:?}");
        }
    }
}
