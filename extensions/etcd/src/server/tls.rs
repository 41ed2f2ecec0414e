//! [`Tls`]: TLS for the client ports.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use credentials::tls::{Certificate, authorities, callers, read};
use quorate::transport::TransportError;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ServerConfig, ServerConnection};

use crate::server::common_name::common_name;

/// The ALPN protocols. gRPC needs `h2`.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// TLS 1.3 for a client port. The files are read again for each connection, so that renewed certificates take effect immediately.
#[derive(Clone, Debug)]
pub struct Tls {
    shared: Arc<Shared>,
    names_users: bool,
}

#[derive(Debug)]
struct Shared {
    certificate: PathBuf,
    key: PathBuf,
    /// The authority that signs client certificates. If `None`, clients need no certificate.
    authority: Option<PathBuf>,
    /// The configuration from the last successful read of the files.
    config: Mutex<Arc<ServerConfig>>,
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
        let (certificate, key) = (certificate.into(), key.into());
        let config = Mutex::new(load(&certificate, &key, authority.as_ref())?);
        let shared = Arc::new(Shared { certificate, key, authority, config });
        Ok(Self { shared, names_users: false })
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

    /// Returns the acceptor for the next connection. Files that are being replaced may not match briefly.
    /// The previous configuration is then used.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let Shared { certificate, key, authority, config } = &*self.shared;
        let mut config = config.lock().unwrap_or_else(PoisonError::into_inner);
        match load(certificate, key, authority.as_ref()) {
            Ok(reloaded) => *config = reloaded,
            Err(error) => tracing::warn!(
                "the certificates for clients were not reloaded, so the previous certificates are used: {error}"
            ),
        }
        TlsAcceptor::from(config.clone())
    }
}

fn load(
    certificate: &Path,
    key: &Path,
    authority: Option<&PathBuf>,
) -> Result<Arc<ServerConfig>, TransportError> {
    let member_certificate = Certificate::parse(&read(certificate)?, &read(key)?, "the member's")?;
    let callers = match authority {
        Some(file) => callers(
            authorities(&read(file)?, "give the authority that signs the clients' certificates")?,
            false,
        )?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let mut config = member_certificate.server(callers, PROTOCOLS[0])?;
    Arc::make_mut(&mut config).alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(config)
}
