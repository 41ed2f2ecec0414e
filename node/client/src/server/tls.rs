//! [`ListenerTls`]: server-side TLS settings of a client listener.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::TransportError;
use quorate_consensus_api::health::Findings;
use quorate_net::internal::Grant;
use quorate_net::tls::{
    self, AcceptError, AcceptPolicy, Authorities, CertificateAudit, CertificateUsage, PeerChain,
    Reloadable, Source, Sources,
};
use quorate_net::{ByteStream, Socket};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::protocol::permission::Permission;
use crate::protocol::wire::{MAGIC, PROTOCOL};

/// The ALPN protocol name of HTTP/1.1.
const HTTP: &[u8] = b"http/1.1";
/// The policy of a port that refuses plaintext with a TLS alert.
const TLS_ONLY: AcceptPolicy = AcceptPolicy {
    is_plaintext: None,
    drains: true,
};

/// TLS 1.3 settings of a [`ClientListener`](crate::ClientListener). The certificate must name the
/// host that clients dial. Clients without TLS are refused.
///
/// Secrets work the same with and without TLS. [`admit`](Self::admit) authenticates clients by
/// certificate, in addition to secrets or instead.
///
/// ```no_run
/// use quorate::client::{ClientAccess, ListenerTls, Permission};
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let tls = ListenerTls::from_files("/etc/orders/node-1.pem", "/etc/orders/node-1-key.pem")?
///     .admit(Permission::Administer, "/etc/orders/operators-ca.pem")?;
/// let access = ClientAccess::default().tls(tls);
/// # Ok(()) }
/// ```
///
/// A certificate for the peer port also serves the client port if it names the host, as those of
/// `quorate credentials DIRECTORY --cluster orders --node 1=10.0.0.1` do.
///
/// To renew certificates, keep a clone and call [`reload`](Self::reload) on it. That reloads the
/// files of all clones, including files that were added after cloning.
#[derive(Clone, Debug)]
pub struct ListenerTls {
    files: Reloadable<Files>,
}

/// The sources from which the TLS settings are loaded and reloaded.
#[derive(Clone, Debug)]
struct Files {
    certificate: Source,
    key: Source,
    /// The CAs that must have signed `certificate`, if known.
    issuer: Option<Source>,
    /// The client CAs, each with the permission that its certificates grant.
    admitted: Vec<(Permission, Source)>,
}

/// The TLS configurations and client verifiers that were built from `Files`.
#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    /// Configuration for the ports of other protocols, which also accepts TLS 1.2.
    custom: Arc<ServerConfig>,
    /// Configuration for HTTPS, which requests no client certificate.
    http: Arc<ServerConfig>,
    admitted: Vec<(Permission, Arc<dyn ClientCertVerifier>)>,
}

impl ListenerTls {
    /// Loads the member's certificate (with intermediates, if any) and its private key from PEM or
    /// DER files. An expired certificate causes only a warning.
    ///
    /// # Errors
    /// If a file cannot be read or has the wrong content.
    pub fn from_files(
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, TransportError> {
        Self::new(certificate.as_ref().into(), key.as_ref().into())
    }

    /// Loads certificate and key like [`from_files`](Self::from_files), from memory.
    ///
    /// # Errors
    /// If the certificate or the key is invalid.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, TransportError> {
        Self::new(certificate.into(), key.into())
    }

    fn new(certificate: Source, key: Source) -> Result<Self, TransportError> {
        let files = Reloadable::new(Files {
            certificate,
            key,
            issuer: None,
            admitted: Vec::new(),
        })?;
        files.audit().warn();
        Ok(Self { files })
    }

    /// Names the file with the CA certificates that clients trust. A reload then refuses a
    /// certificate that none of these CAs has signed, and health checks report their expiry. The
    /// CAs grant no permission.
    ///
    /// # Errors
    /// If the file cannot be read or has the wrong content.
    pub fn issued_by(self, authority: impl AsRef<Path>) -> Result<Self, TransportError> {
        self.derive(|files| files.issuer = Some(authority.as_ref().into()))
    }

    /// Grants `permission` to clients whose certificate is signed by a CA in the file `authority`.
    /// The certificate must be valid for clients (`clientAuth`, if it names a usage); its name does
    /// not matter. Once a CA is added, clients without credentials are refused.
    ///
    /// # Errors
    /// If the file cannot be read or has the wrong content; or if a CA of a higher permission is, or
    /// has signed, a CA of a lower permission, whose clients would get the higher permission.
    pub fn admit(
        self,
        permission: Permission,
        authority: impl AsRef<Path>,
    ) -> Result<Self, TransportError> {
        self.with_client_ca(permission, authority.as_ref().into())
    }

    /// Adds a client CA like [`admit`](Self::admit), from memory.
    ///
    /// # Errors
    /// If `authority` holds no valid certificate.
    pub fn admit_pem(
        self,
        permission: Permission,
        authority: &[u8],
    ) -> Result<Self, TransportError> {
        self.with_client_ca(permission, authority.into())
    }

    fn with_client_ca(
        self,
        permission: Permission,
        authority: Source,
    ) -> Result<Self, TransportError> {
        self.derive(|files| files.admitted.push((permission, authority)))
    }

    /// Adds a file, and warns if that causes the first fault.
    fn derive(self, add: impl FnOnce(&mut Files)) -> Result<Self, TransportError> {
        let had_no_fault = self.files.audit().check().is_ok();
        let files = self.files.derive(add)?;
        if had_no_fault {
            files.audit().warn();
        }
        Ok(Self { files })
    }

    /// Adds the certificate and the CA certificates to a health check. A
    /// [`ClientListener`](crate::ClientListener) does that itself. For a custom listener, call this
    /// from [`Node::add_health_check`](quorate_node::Node::add_health_check).
    pub fn check_health(&self, findings: &mut Findings) {
        self.files.audit().report(findings);
    }

    /// Reloads the files. New connections use the new certificates. A connection is closed if its
    /// client's certificate no longer grants the same permission.
    ///
    /// # Errors
    /// If a file is invalid, or the certificate has expired, is not valid yet, or is not signed by
    /// the [issuer](Self::issued_by); if a file looks like the wrong file; or if the CAs overlap as
    /// for [`admit`](Self::admit). Nothing changes then.
    pub fn reload(&self) -> Result<(), TransportError> {
        self.files.reload(|_| ())
    }

    /// Replaces certificate and key from memory, for new connections.
    ///
    /// # Errors
    /// If the certificate or the key is invalid, as for [`reload`](Self::reload); nothing changes
    /// then.
    pub fn replace(&self, certificate: &[u8], key: &[u8]) -> Result<(), TransportError> {
        let certificate = Source::from(certificate);
        let key = Source::from(key);
        self.files.reload(|files| {
            files.certificate = certificate.clone();
            files.key = key.clone();
        })
    }

    /// Runs the TLS handshake on a connection that a custom listener has accepted. Returns the
    /// stream and the permission that the client's certificate grants, if any. Call this with a
    /// timeout, because a client may send nothing. The client may use TLS 1.2 or 1.3. The stream
    /// fails once a reload has changed that permission.
    ///
    /// # Errors
    /// If the client does not use TLS, or its certificate is not accepted.
    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(
        impl AsyncRead + AsyncWrite + Send + Unpin + use<>,
        Option<Permission>,
    )> {
        let stream = TLS_ONLY.handshake(stream, self.custom_config()).await?;
        let (permission, grant) = self.permission(&stream);
        Ok((grant.guard(stream), permission))
    }

    /// Runs the TLS handshake for an HTTP/1.1 listener, such as a status page. No client
    /// certificate is requested. The client may use TLS 1.2 or 1.3.
    ///
    /// # Errors
    /// If the client does not use TLS, or does not offer HTTP/1.1.
    pub async fn accept_http(
        self,
        stream: TcpStream,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        let config = self.files.loaded(|loaded| loaded.http.clone());
        TLS_ONLY.handshake(stream, config).await
    }

    /// Runs the TLS handshake of the client port. Returns the connection unchanged if it begins
    /// with the client protocol.
    pub(crate) async fn secure(
        &self,
        stream: ByteStream,
    ) -> Result<Socket<ByteStream>, AcceptError> {
        let policy = AcceptPolicy {
            is_plaintext: Some(|first| first == Some(MAGIC[0])),
            ..TLS_ONLY
        };
        policy.accept(stream, || self.config()).await
    }

    /// Runs the TLS handshake with the ALPN `protocols`, and requests a client certificate as the
    /// client port does. Returns the connection unchanged if it may begin with an HTTP method.
    pub(crate) async fn secure_http(
        &self,
        stream: ByteStream,
        protocols: &[&str],
    ) -> Result<Socket<ByteStream>, AcceptError> {
        let policy = AcceptPolicy {
            is_plaintext: Some(|first| first.is_some_and(|byte| byte.is_ascii_alphabetic())),
            ..TLS_ONLY
        };
        let config = || {
            let mut config = self.custom_config();
            let protocols = protocols.iter().map(|name| name.as_bytes().to_vec());
            Arc::make_mut(&mut config).alpn_protocols = protocols.collect();
            config
        };
        policy.accept(stream, config).await
    }

    fn config(&self) -> Arc<ServerConfig> {
        self.files.loaded(|loaded| loaded.config.clone())
    }

    fn custom_config(&self) -> Arc<ServerConfig> {
        self.files.loaded(|loaded| loaded.custom.clone())
    }

    /// Returns the highest permission that the client's certificate grants, and a grant that lasts
    /// while the certificate has that permission.
    pub(crate) fn permission<S>(&self, stream: &TlsStream<S>) -> (Option<Permission>, Grant) {
        let Some(chain) = PeerChain::of(stream) else {
            return (None, Grant::default());
        };
        let permission = self.files.loaded(|loaded| loaded.permission(&chain));
        let grant = self
            .files
            .grant(move |loaded| loaded.permission(&chain) == permission);
        (permission, grant)
    }

    /// Returns whether any client CA is configured.
    pub(crate) fn admits(&self) -> bool {
        self.files.loaded(|loaded| !loaded.admitted.is_empty())
    }
}

impl Loaded {
    /// Returns the highest permission that `chain` grants.
    fn permission(&self, chain: &PeerChain) -> Option<Permission> {
        let granting = self
            .admitted
            .iter()
            .filter(|(_, it)| chain.is_trusted_client(&**it));
        granting.map(|(permission, _)| *permission).max()
    }
}

/// Fails if the clients of an authority would get a higher permission than that authority grants.
/// Each certificate in a file is a trust anchor, so a root beside an intermediate has that effect.
fn refuse_overlap(files: &[(Permission, Authorities)]) -> Result<(), TransportError> {
    for (higher, authorities) in files {
        for (lower, others) in files.iter().filter(|(lower, _)| lower < higher) {
            if let Some([covering, covered]) = authorities.covering(others) {
                return Err(TransportError(format!(
                    "{covering} lets clients {higher}, and it is or has signed {covered}, whose clients may only {lower}; \
                     give each permission its own authority, and leave their common root out of the files"
                )));
            }
        }
    }
    Ok(())
}

impl Sources for Files {
    type Loaded = Loaded;

    fn load(&self, audit: &mut CertificateAudit) -> Result<Loaded, TransportError> {
        let certificate = audit.read_certificate(&self.certificate, &self.key, "the node's")?;
        if let Some(issuer) = &self.issuer {
            let remedy = "give the authority that signs the certificate for clients";
            let issuers = audit.read_authorities(issuer, remedy)?;
            audit.require_issuer(&certificate, CertificateUsage::Server, &issuers);
        }
        let mut admitted = Vec::new();
        let mut all = RootCertStore::empty();
        let mut files = Vec::new();
        for (permission, authority) in &self.admitted {
            let remedy = "give the authority that signs the clients' certificates";
            let authorities = audit.read_authorities(authority, remedy)?;
            all.roots.extend(authorities.roots.roots.iter().cloned());
            admitted.push((*permission, tls::callers(authorities.roots.clone(), false)?));
            files.push((*permission, authorities));
        }
        refuse_overlap(&files)?;
        let no_client_auth = WebPkiClientVerifier::no_client_auth();
        let callers = if all.is_empty() {
            no_client_auth.clone()
        } else {
            tls::callers(Arc::new(all), true)?
        };
        Ok(Loaded {
            config: certificate.server(callers.clone(), PROTOCOL)?,
            custom: certificate.server_with_tls12(callers, PROTOCOL)?,
            http: certificate.server_with_tls12(no_client_auth, HTTP)?,
            admitted,
        })
    }
}
