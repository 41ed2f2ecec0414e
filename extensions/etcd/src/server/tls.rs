//! [`Tls`]: TLS for the client ports.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consensus_api::health::Findings;
use credentials::tls::{
    Certificate, CertificateAudit, CertificateUsage, Source, authorities, callers, common_name,
};
use credentials::{LogThrottle, RefusalLog};
use quorate::transport::TransportError;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ServerConfig, ServerConnection};
use tokio_rustls::server::TlsStream;

/// The ALPN protocols. gRPC needs `h2`.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];
/// Maximum number of different reload errors that are logged in an hour.
const RELOAD_ERRORS_MAX: usize = 16;

/// TLS 1.3 for a client port. The files are read again for each connection, so that renewed certificates take effect immediately.
/// A certificate that has expired or is not valid yet does not replace the certificate in use.
#[derive(Clone, Debug)]
pub struct Tls {
    shared: Arc<Shared>,
    names_users: bool,
}

#[derive(Debug)]
struct Shared {
    files: Files,
    /// The result of the last successful read of the files.
    loaded: Mutex<Loaded>,
    reload_errors: Mutex<LogThrottle<String>>,
    refusals: RefusalLog,
}

#[derive(Debug)]
struct Files {
    certificate: Source,
    key: Source,
    /// The authority that signs client certificates. If `None`, clients need no certificate.
    authority: Option<Source>,
}

#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    audit: CertificateAudit,
    /// Whether the clients' authority has signed the member's certificate too.
    is_signed_by_authority: bool,
}

impl Tls {
    /// Reads the member's certificate and private key. If `authority` is given, clients need a certificate that it has signed.
    ///
    /// # Errors
    /// If a file cannot be read or has invalid content.
    pub fn from_files(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authority: Option<PathBuf>,
    ) -> Result<Self, TransportError> {
        let (certificate, key) = (Source::File(certificate.into()), Source::File(key.into()));
        let files = Files { certificate, key, authority: authority.map(Source::File) };
        let loaded = files.load(false)?;
        loaded.audit.warn();
        let shared = Shared {
            files,
            loaded: Mutex::new(loaded),
            reload_errors: Mutex::new(LogThrottle::new(RELOAD_ERRORS_MAX)),
            refusals: RefusalLog::new("the client port"),
        };
        Ok(Self { shared: Arc::new(shared), names_users: false })
    }

    /// Authenticates a client without a token as the user in its certificate's common name.
    #[must_use]
    pub fn name_users(self) -> Self {
        Self { names_users: true, ..self }
    }

    /// Returns the user named in the client certificate, if [`name_users`](Self::name_users) is on.
    pub(crate) fn user(&self, connection: &ServerConnection) -> Option<String> {
        common_name(connection.peer_certificates().filter(|_| self.names_users)?.first()?)
    }

    /// Reloads the files, and runs the TLS handshake. Logs a failed handshake and returns `None`.
    pub(crate) async fn accept(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        self.reload();
        let (from, config) = (stream.peer_addr().ok(), Arc::clone(&lock(&self.shared.loaded).config));
        let accepted = TlsAcceptor::from(config).accept(stream).await;
        accepted.inspect_err(|error| self.shared.refusals.record_tls(from, error)).ok()
    }

    /// Reads the files again. Files that are being replaced may not match briefly. The previous configuration then stays in use.
    pub(crate) fn reload(&self) {
        let Shared { files, loaded, reload_errors, .. } = &*self.shared;
        // If the authority has signed the certificate in use, then clients probably trust only that authority.
        let requires_issuer = lock(loaded).is_signed_by_authority;
        match files.load(requires_issuer).and_then(|next| next.audit.check().map(|()| next)) {
            Ok(next) => *lock(loaded) = next,
            Err(error) if lock(reload_errors).may_log(error.to_string()).is_some() => tracing::warn!(
                "the certificates for clients were not reloaded, so the previous certificates are used: {error}"
            ),
            Err(_) => {}
        }
    }

    /// Adds the certificates in use to a health check.
    pub(crate) fn check_health(&self, findings: &mut Findings) {
        lock(&self.shared.loaded).audit.report(findings);
    }
}

impl Files {
    /// Reads the files. With `requires_issuer`, the audit fails unless the clients' authority has signed the member's certificate.
    fn load(&self, requires_issuer: bool) -> Result<Loaded, TransportError> {
        let certificate = Certificate::parse(&self.certificate.read()?, &self.key.read()?, "the member's")?;
        let mut audit = CertificateAudit::default();
        audit.add_certificate(&certificate, &self.certificate);
        let (mut verifier, mut is_signed_by_authority) = (WebPkiClientVerifier::no_client_auth(), false);
        if let Some(authority) = &self.authority {
            let content = authority.read()?;
            verifier = callers(
                authorities(&content, "give the authority that signs the clients' certificates")?,
                false,
            )?;
            audit.add_authorities(&content, authority);
            let mut with_issuer = audit.clone();
            with_issuer.require_issuer(&certificate, CertificateUsage::Server, &content, authority);
            is_signed_by_authority = with_issuer.check().is_ok();
            if requires_issuer {
                audit = with_issuer;
            }
        }
        let mut config = certificate.server(verifier, PROTOCOLS[0])?;
        Arc::make_mut(&mut config).alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        Ok(Loaded { config, audit, is_signed_by_authority })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic cannot leave a value half-changed, so poisoning is ignored.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
