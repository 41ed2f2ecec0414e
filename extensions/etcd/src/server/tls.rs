//! [`Tls`]: TLS for the client ports.

mod config;
mod peer;
mod verifier;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate::transport::TransportError;
use quorate_consensus_api::health::Findings;
use quorate_lock::lock;
use quorate_net::internal::ReloadFailures;
use quorate_net::tls::{
    Certificate, CertificateAudit, CertificateUsage, Source, common_name, read,
};
use quorate_net::{ByteStream, RefusalLog};
use tokio_rustls::TlsAcceptor;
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
    config: TlsConfig,
    /// The result of the last successful read of the files.
    loaded: Mutex<Loaded>,
    reload_failures: ReloadFailures,
    refusals: RefusalLog,
}

/// The content of the certificate files.
#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    /// The checks of the certificates' validity, for warnings and health checks.
    audit: CertificateAudit,
    /// Whether the clients' authority has signed the member's certificate too.
    is_signed_by_authority: bool,
}

/// A connection that a port with TLS has accepted.
pub(crate) enum Accepted {
    /// The client uses no TLS, which an [optional](Tls::optional) TLS allows.
    Plain(ByteStream),
    Encrypted {
        stream: ByteStream,
        /// The user in the client certificate, if [`Tls::name_users`] is on.
        user: Option<String>,
    },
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
        let loaded = Loaded::read(&config, false)?;
        loaded.audit.warn();
        let shared = Shared {
            config,
            loaded: Mutex::new(loaded),
            reload_failures: ReloadFailures::default(),
            refusals: RefusalLog::new("the client port"),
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

    /// Reloads the files, and runs the TLS handshake. Logs a failed handshake and returns `None`.
    pub(crate) async fn accept(&self, mut stream: ByteStream) -> Option<Accepted> {
        if self.is_optional && stream.peek().await.ok()?? != HANDSHAKE {
            return Some(Accepted::Plain(stream));
        }
        self.reload();
        let from = stream.remote_addr();
        let config = Arc::clone(&lock(&self.shared.loaded).config);
        let accepted = TlsAcceptor::from(config).accept(stream).await;
        let stream = accepted
            .inspect_err(|error| verifier::record(&self.shared.refusals, from, error))
            .ok()?;
        let (_, session) = stream.get_ref();
        let user = match session.peer_certificates() {
            Some([certificate, ..]) if self.names_users => common_name(certificate),
            _ => None,
        };
        Some(Accepted::Encrypted {
            stream: ByteStream::new(stream),
            user,
        })
    }

    /// Reads the files again. Files that are being replaced may not match briefly. The previous
    /// configuration then stays in use.
    pub(crate) fn reload(&self) {
        let Shared {
            config,
            loaded,
            reload_failures,
            ..
        } = &*self.shared;
        // If the authority has signed the certificate in use, then clients probably trust only that
        // authority.
        let requires_issuer = lock(loaded).is_signed_by_authority;
        let next = Loaded::read(config, requires_issuer)
            .and_then(|next| next.audit.check().map(|()| next));
        reload_failures.record(
            "the certificates for clients",
            next.map(|next| *lock(loaded) = next),
        );
    }

    /// Adds the certificates in use, and a failed reload, to a health check.
    pub(crate) fn check_health(&self, findings: &mut Findings) {
        lock(&self.shared.loaded).audit.report(findings);
        self.shared.reload_failures.check_health(findings);
    }
}

impl Loaded {
    /// Reads the files. With `requires_issuer`, the audit fails unless the clients' authority has
    /// signed the member's certificate.
    fn read(config: &TlsConfig, requires_issuer: bool) -> Result<Self, TransportError> {
        let mut audit = CertificateAudit::default();
        let certificate = read_certificate(&config.certificate, &config.key, &mut audit)?;
        let content = config.authority.as_deref().map(read).transpose()?;
        let verifier = Verifier::new(config, content.as_deref())?;
        let mut is_signed_by_authority = false;
        if let Some((file, content)) = config.authority.as_deref().zip(content.as_deref()) {
            let authority = Source::from(file);
            audit.add_authorities(content, &authority);
            let mut with_issuer = audit.clone();
            if !verifier.is_authority(&certificate.leaf()) {
                with_issuer.require_issuer(
                    &certificate,
                    CertificateUsage::Server,
                    content,
                    &authority,
                );
            }
            is_signed_by_authority = with_issuer.check().is_ok();
            if requires_issuer {
                audit = with_issuer;
            }
        }
        // The library's configuration differs only in the versions and the protocols.
        let tls13 = certificate.server(verifier.clone(), PROTOCOLS[0])?;
        let mut server = ServerConfig::builder_with_provider(config.provider())
            .with_protocol_versions(&config.versions())
            .map_err(|error| {
                TransportError(format!(
                    "no version of TLS is usable: {error}; allow TLS 1.3"
                ))
            })?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(&tls13.cert_resolver));
        server.session_storage = Arc::clone(&tls13.session_storage);
        server.send_tls13_tickets = tls13.send_tls13_tickets;
        server.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        Ok(Self {
            config: Arc::new(server),
            audit,
            is_signed_by_authority,
        })
    }
}

/// Reads a certificate of this member and its private key, and adds the certificate to `audit`.
fn read_certificate(
    file: &Path,
    key: &Path,
    audit: &mut CertificateAudit,
) -> Result<Certificate, TransportError> {
    let certificate = Certificate::parse(&read(file)?, &read(key)?, "the member's")?;
    if ParsedCertificate::try_from(&certificate.leaf())
        .is_err_and(|error| verifier::is_version_1(&error))
    {
        return Err(TransportError(format!(
            "{} {}",
            file.display(),
            verifier::VERSION_1
        )));
    }
    audit.add_certificate(&certificate, &Source::from(file));
    Ok(certificate)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use ::quorate_tests::authority::Authority;

    #[test]
    fn failed_reload_is_health_problem_until_files_are_corrected() {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::named("clients");
        let paths = ["certificate", "key", "authority"].map(|name| directory.path().join(name));
        let [certificate, key] = authority.issue(&["localhost"]);
        paths
            .iter()
            .zip([certificate, key, authority.pem()])
            .for_each(|(path, pem)| fs::write(path, pem).unwrap());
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
