//! [`Tls`]: certificates of the port for clients.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use credentials::tls::{Certificate, authorities, callers, read};
use quorate::TransportError;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ServerConfig, ServerConnection};

use crate::common_name::common_name;

/// The protocols that clients may choose: gRPC needs the first.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Encrypts the port for clients. The files are read again for each client, so that renewed certificates count at once. TLS 1.3 only.
#[derive(Clone, Debug)]
pub struct Tls {
    shared: Arc<Shared>,
    names_users: bool,
}

#[derive(Debug)]
struct Shared {
    certificate: PathBuf,
    key: PathBuf,
    /// The authority that signs the certificates of clients. Without, clients need none.
    authority: Option<PathBuf>,
    /// What was in the files when they could be read last.
    config: Mutex<Arc<ServerConfig>>,
}

impl Tls {
    /// Reads the member's certificate and private key, and the authority that signs those of clients, if they need one.
    ///
    /// # Errors
    /// If a file cannot be read or has the wrong content.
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

    /// A client without a token is the user whom its certificate names: by its common name.
    #[must_use]
    pub fn name_users(self) -> Self {
        Self { names_users: true, ..self }
    }

    /// The user whom the client's certificate names.
    pub(crate) fn user(&self, connection: &ServerConnection) -> Option<String> {
        common_name(connection.peer_certificates().filter(|_| self.names_users)?.first()?)
    }

    /// For the next client. Files that are just being replaced may not fit together for a moment; then those before them count.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let Shared { certificate, key, authority, config } = &*self.shared;
        let mut config = config.lock().unwrap_or_else(PoisonError::into_inner);
        match load(certificate, key, authority.as_ref()) {
            Ok(now) => *config = now,
            Err(error) => tracing::warn!("the certificates of before are used: {error}"),
        }
        TlsAcceptor::from(config.clone())
    }
}

fn load(
    certificate: &Path,
    key: &Path,
    authority: Option<&PathBuf>,
) -> Result<Arc<ServerConfig>, TransportError> {
    let own = Certificate::parse(&read(certificate)?, &read(key)?, "the member's")?;
    let callers = match authority {
        Some(file) => callers(
            authorities(&read(file)?, "give the authority that signs the clients' certificates")?,
            false,
        )?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let mut config = own.server(callers, PROTOCOLS[0])?;
    Arc::make_mut(&mut config).alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(config)
}
