//! [`ClientTls`]: client-side TLS settings.

#[cfg(test)]
mod reload_tests;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::{Address, TransportError};
use quorate_net::internal::Grant;
use quorate_net::tls::{self, CertificateAudit, PeerChain, Reloadable, Source, Sources};
use quorate_net::{ByteStream, Socket};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, RootCertStore,
};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::protocol::wire::PROTOCOL;

/// Client-side TLS settings. The member's certificate must be signed by the given CA and name the
/// dialled host, as with HTTPS.
///
/// ```no_run
/// use quorate::client::{ClientCredentials, ClientTls, Remote, Secret};
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let tls = ClientTls::from_file("/etc/orders/ca.pem")?;
/// let secret = Secret::from_file("/etc/orders/service.secret")?;
/// let credentials = ClientCredentials::default().tls(tls).secret(secret);
/// let member = Remote::with_credentials("orders", "node-1.example:6400", credentials);
/// # Ok(()) }
/// ```
///
/// To renew certificates, keep a clone and call [`reload`](Self::reload) on it. That reloads the
/// files of all clones, including files that were added after cloning.
#[derive(Clone, Debug)]
pub struct ClientTls {
    files: Reloadable<Files>,
    /// The name that the member's certificate must contain, instead of the dialled host.
    name: Option<ServerName<'static>>,
}

/// The sources from which the TLS settings are loaded and reloaded.
#[derive(Clone, Debug)]
struct Files {
    authority: Source,
    /// The client's certificate and its key.
    client_certificate: Option<(Source, Source)>,
}

/// The configuration that is built from [`Files`].
#[derive(Debug)]
struct Loaded {
    config: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
}

impl ClientTls {
    /// Loads the CA certificates that sign the members' certificates from a PEM or DER file.
    ///
    /// # Errors
    /// If the file cannot be read or has the wrong content.
    pub fn from_file(authority: impl AsRef<Path>) -> Result<Self, TransportError> {
        Self::with_authority(authority.as_ref().into())
    }

    /// Loads the CA certificates like [`from_file`](Self::from_file), from memory.
    ///
    /// # Errors
    /// If `authority` holds no valid certificate.
    pub fn from_pem(authority: &[u8]) -> Result<Self, TransportError> {
        Self::with_authority(authority.into())
    }

    fn with_authority(authority: Source) -> Result<Self, TransportError> {
        Ok(Self {
            files: Reloadable::new(Files {
                authority,
                client_certificate: None,
            })?,
            name: None,
        })
    }

    /// Adds a client certificate, to which the member may [grant a
    /// permission](crate::ListenerTls::admit).
    ///
    /// # Errors
    /// If a file cannot be read, or the key does not match the certificate.
    pub fn certificate(
        self,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, TransportError> {
        self.with_certificate(certificate.as_ref().into(), key.as_ref().into())
    }

    /// Adds a client certificate like [`certificate`](Self::certificate), from memory.
    ///
    /// # Errors
    /// If the key does not match the certificate.
    pub fn certificate_pem(self, certificate: &[u8], key: &[u8]) -> Result<Self, TransportError> {
        self.with_certificate(certificate.into(), key.into())
    }

    fn with_certificate(self, certificate: Source, key: Source) -> Result<Self, TransportError> {
        Ok(Self {
            files: self
                .files
                .derive(|files| files.client_certificate = Some((certificate, key)))?,
            ..self
        })
    }

    /// Expects this host name or IP address in the certificates, whichever address is dialled.
    ///
    /// # Errors
    /// If `name` is neither a host name nor an IP address.
    pub fn server_name(self, name: &str) -> Result<Self, TransportError> {
        let parsed = ServerName::try_from(name.to_owned());
        let name = parsed.map_err(|_| {
            TransportError(format!(
                "{name:?} is not a host name; use a name from the member's certificate"
            ))
        })?;
        Ok(Self {
            name: Some(name),
            ..self
        })
    }

    /// Reloads the files. New connections use the new certificates. An existing connection ends
    /// only if the CA of its member is no longer in the file.
    ///
    /// # Errors
    /// If a file is invalid, or a certificate has expired or is not valid yet; nothing changes
    /// then.
    pub fn reload(&self) -> Result<(), TransportError> {
        self.files.reload(|_| ())
    }

    /// Runs the TLS handshake on a connection to a custom listener that calls
    /// [`ListenerTls::accept`](crate::ListenerTls::accept). `address` is the dialled address. The
    /// stream fails once a reload removes the CA of the listener.
    ///
    /// # Errors
    /// If one side does not accept the other's certificate, or the listener does not use TLS.
    pub async fn connect(
        &self,
        stream: TcpStream,
        address: &Address,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>, TransportError> {
        let host = address
            .ip()
            .map_or_else(|| address.host().to_owned(), |ip| ip.to_string());
        let handshake = self.handshake(ByteStream::new(stream), Some(host));
        let socket = handshake.await.map_err(TransportError)?;
        Ok(Grant::attached_to(socket.get_ref()).guard(socket))
    }

    /// Runs the TLS handshake with a member. `host` is the host in the member's address. The error
    /// is a message for the user. The socket's stream carries the grant of the member's certificate.
    pub(crate) async fn handshake(
        &self,
        stream: ByteStream,
        host: Option<String>,
    ) -> Result<Socket<ByteStream>, String> {
        let name = self.name.clone().or_else(|| host?.try_into().ok());
        let name = name.ok_or("no certificate can hold the name of its host; set a server name")?;
        let config = self.files.loaded(|loaded| loaded.config.clone());
        match TlsConnector::from(config).connect(name, stream).await {
            Ok(stream) => {
                let mut stream = TlsStream::from(stream);
                if let Some(chain) = PeerChain::of(&stream) {
                    let grant = self.files.grant(move |it| chain.is_trusted_server(&it.roots));
                    grant.attach_to(stream.get_mut().0);
                }
                Ok(Socket::Tls(Box::new(stream)))
            }
            Err(error) => Err(refusal_in(&error).unwrap_or_else(|| {
                format!(
                    "it does not respond with TLS ({error}); give it a certificate, or connect without TLS"
                )
            })),
        }
    }
}

impl Sources for Files {
    type Loaded = Loaded;

    fn load(&self, audit: &mut CertificateAudit) -> Result<Self::Loaded, TransportError> {
        let remedy = "give the authority that signs the members' certificates";
        let authorities = audit.read_authorities(&self.authority, remedy)?;
        let identity = match &self.client_certificate {
            Some((certificate, key)) => {
                Some(audit.read_certificate(certificate, key, "the client's")?)
            }
            None => None,
        };
        Ok(Loaded {
            config: tls::caller(authorities.roots.clone(), identity.as_ref(), PROTOCOL)?,
            roots: authorities.roots,
        })
    }
}

/// Returns a message for the user if `error` is a rejected certificate or a TLS alert. The member's
/// rejection of the client's certificate may surface only at the client's first read.
pub(crate) fn refusal_in(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(problem @ CertificateError::NotValidForNameContext { .. }) => {
            format!("{problem}; dial one of these names, or set it as the server name")
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "another authority has signed its certificate; give the client the certificate of that authority"
            .to_owned(),
        Error::InvalidCertificate(problem)
            if let Some(cause) = tls::explain_authority_as_end_entity(problem) =>
        {
            format!("its certificate is not accepted: {cause}")
        }
        Error::InvalidCertificate(problem) => {
            format!(
                "its certificate is not accepted: {problem}; give the member another certificate"
            )
        }
        Error::AlertReceived(AlertDescription::NoApplicationProtocol) => {
            "it uses TLS for something else; give the address of its clients' port".to_owned()
        }
        Error::AlertReceived(alert @ AlertDescription::CertificateExpired) => {
            format!(
                "it does not accept the client's certificate ({alert:?}); {}",
                tls::remedy_for_alert(*alert)
            )
        }
        Error::AlertReceived(alert) => format!(
            "it does not accept the client's certificate ({alert:?}); give the client a certificate that its authority for clients has signed"
        ),
        _ => return None,
    })
}
