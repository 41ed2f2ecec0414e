//! [`PeerTls`]: TLS between members, with the policies of etcd that the transport's own TLS lacks.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate::transport::TransportError;
use quorate_consensus_api::health::Findings;
use quorate_net::tls::{
    CertificateAudit, CertificateUsage, PeerChain, Reloadable, Sources, caller,
};
use quorate_net::{ByteStream, RefusalLog, Socket};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsConnector, TlsStream};

use super::verifier::{self, Verifier};
use super::{TlsConfig, policy, read_certificate};

/// The ALPN protocol of the transport's own TLS, so that members with either implementation
/// connect.
const PROTOCOL: &[u8] = b"quorate";

/// The certificates and the policy of the connections between members.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PeerTlsConfig {
    /// The configuration of the peer port. Its allowed names also apply to dialled members.
    pub port: TlsConfig,
    /// The certificate and the key that this member presents when it dials, if they differ from
    /// those of `port`.
    pub client_identity: Option<(PathBuf, PathBuf)>,
    /// The file with the authorities that sign the certificates of dialled members. If `None`,
    /// these are not verified.
    pub dialled_authority: Option<PathBuf>,
}

impl PeerTlsConfig {
    /// Creates a configuration that uses the certificate and the authority of `port` in both
    /// directions.
    pub fn new(port: TlsConfig) -> Self {
        Self {
            dialled_authority: port.authority.clone(),
            client_identity: None,
            port,
        }
    }
}

/// TLS 1.3 around the connections of the transport. Clones share the certificates.
#[derive(Clone, Debug)]
pub struct PeerTls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    config: PeerTlsConfig,
    files: Reloadable<Files>,
    refusals: RefusalLog,
}

/// The sources from which the certificates are loaded.
#[derive(Clone, Debug)]
struct Files(PeerTlsConfig);

/// The content of the certificate files.
#[derive(Debug)]
struct Loaded {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// The certificate that `client` presents.
    identity: CertificateDer<'static>,
    /// The verifiers of `server` and of `client`, to check their connections again after a reload.
    callers: Arc<Verifier>,
    dialled: Arc<Verifier>,
    /// Whether the member's certificate is itself one of the trusted authorities.
    is_own_authority: bool,
}

impl PeerTls {
    /// Reads the files of `config`.
    ///
    /// # Errors
    /// If a file cannot be read or has invalid content.
    pub fn new(config: PeerTlsConfig) -> Result<Self, TransportError> {
        let files = Reloadable::new(Files(config.clone()))?;
        Ok(Self(Arc::new(Shared {
            config,
            files,
            refusals: RefusalLog::new("the peer port").explaining(verifier::explain),
        })))
    }

    /// Returns the transport's own TLS if it implements the configuration. Its refusals appear in
    /// the health of both members.
    ///
    /// # Errors
    /// If a file cannot be read or has invalid content.
    pub fn built_in(&self) -> Result<Option<quorate::transport::Tls>, TransportError> {
        let PeerTlsConfig {
            port,
            client_identity,
            dialled_authority,
        } = &self.0.config;
        let is_implemented = port.allowed_common_names.is_empty()
            && port.allowed_hosts.is_empty()
            && client_identity.is_none()
            && *dialled_authority == port.authority
            && !self.0.files.loaded(|loaded| loaded.is_own_authority);
        if !is_implemented {
            return Ok(None);
        }
        let Some(authority) = &port.authority else {
            return Ok(None);
        };
        Ok(Some(
            quorate::transport::Tls::from_files(&port.certificate, &port.key, authority)?
                .naming_hosts(),
        ))
    }

    /// Reads the files again. The transport moves its connections to a new certificate, and those
    /// of certificates that are no longer trusted fail.
    ///
    /// # Errors
    /// If a file is invalid, or a certificate is not usable. Nothing changes then.
    pub fn reload(&self) -> Result<(), TransportError> {
        self.0.files.reload(|_| ())
    }

    /// Logs a warning if other members will reject the certificates in use.
    pub fn warn_if_unusable(&self) {
        self.0.files.audit().warn();
    }

    /// Adds the certificates in use to a health check.
    pub fn check_health(&self, findings: &mut Findings) {
        self.0.files.audit().report(findings);
    }

    /// Runs the handshake on an accepted connection. With `is_optional`, a connection without TLS
    /// is returned unchanged.
    ///
    /// # Errors
    /// If the handshake fails. The cause is logged.
    pub async fn accept(&self, stream: ByteStream, is_optional: bool) -> io::Result<ByteStream> {
        let config = || self.0.files.loaded(|loaded| loaded.server.clone());
        match policy(is_optional).accept(stream, config).await {
            Ok(Socket::Tls(stream)) if let Some(chain) = PeerChain::of(&stream) => {
                let grant = self
                    .0
                    .files
                    .grant(move |it| it.callers.trusts_caller(&chain));
                Ok(ByteStream::new(grant.guard(stream)))
            }
            Ok(socket) => Ok(socket.into()),
            Err(error) => Err(self.0.refusals.record_accept(error)),
        }
    }

    /// Runs the handshake on a connection to the member at `host`.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn connect(&self, stream: ByteStream, host: &str) -> io::Result<ByteStream> {
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let (config, own) = self
            .0
            .files
            .loaded(|it| (it.client.clone(), it.identity.clone()));
        let connected = TlsConnector::from(config).connect(host, stream).await;
        let stream = connected.map_err(|error| {
            let reason =
                verifier::explain(&error).map_or_else(|| error.to_string(), |(_, reason)| reason);
            io::Error::new(error.kind(), format!("the TLS handshake failed: {reason}"))
        })?;
        let stream = TlsStream::from(stream);
        let chain = PeerChain::of(&stream);
        let mut stream = ByteStream::new(stream);
        // The transport's dialer replaces the connection once this grant is revoked.
        let grant = self.0.files.grant(move |it| {
            it.identity == own
                && chain
                    .as_ref()
                    .is_none_or(|chain| it.dialled.trusts_dialled(chain))
        });
        grant.attach_to(&mut stream);
        Ok(stream)
    }
}

impl Sources for Files {
    type Loaded = Loaded;

    fn load(&self, audit: &mut CertificateAudit) -> Result<Loaded, TransportError> {
        let PeerTlsConfig {
            port,
            client_identity,
            dialled_authority,
        } = &self.0;
        let certificate = read_certificate(&port.certificate, &port.key, audit)?;
        let (client_certificate, usage) = match client_identity {
            Some((file, key)) => (
                Some(read_certificate(file, key, audit)?),
                CertificateUsage::Server,
            ),
            None => (None, CertificateUsage::ServerAndClient),
        };
        let callers = Verifier::read(port, port.authority.as_deref(), audit)?;
        let is_own_authority = callers.is_authority(&certificate.leaf());
        callers.require_issuer(&certificate, usage, audit);
        let identity = client_certificate.as_ref().unwrap_or(&certificate);
        let mut client = caller(Arc::new(RootCertStore::empty()), Some(identity), PROTOCOL)?;
        // The audit covers only the authorities of the port.
        let unaudited = &mut CertificateAudit::default();
        let dialled = Verifier::read(port, dialled_authority.as_deref(), unaudited)?;
        dialled.track(audit);
        Arc::make_mut(&mut client)
            .dangerous()
            .set_certificate_verifier(dialled.clone());
        Ok(Loaded {
            server: certificate.server(callers.clone(), PROTOCOL)?,
            client,
            identity: identity.leaf(),
            callers,
            dialled,
            is_own_authority,
        })
    }
}
