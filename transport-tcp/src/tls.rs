//! [`Tls`]: encryption, and authentication of nodes by certificates.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::health::{Condition, Findings, ProblemKind};
use quorate_consensus_api::{ClusterName, NodeId, TransportError};
use quorate_lock::lock;
use quorate_net::tls::{
    self, AcceptError, AcceptPolicy, CertificateAudit, CertificateUsage, PeerChain, Reloadable,
    Source, Sources,
};
use quorate_net::{ByteStream, Socket};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::caller::Caller;
use crate::close_reason::CloseReason;
use crate::frame::MAGIC;
use crate::refusal::Refusal;

/// The ALPN protocol name, so that a certificate of this service is useless with another service.
const APPLICATION: &[u8] = b"quorate";

/// Mutual TLS 1.3 between the members. Each member presents a certificate that names the node and
/// is signed by a CA of the cluster.
///
/// The certificate of node 2 of the cluster `orchard` has the subject alternative name
/// `node-2.orchard.quorate` ([`Tls::name_of`]). That DNS name is never resolved; it only binds the
/// certificate to the node. The cluster's name may therefore contain only letters, digits, hyphens
/// and dots. The certificate must be valid for server and client authentication, because every node
/// has both roles. Do not issue a wildcard certificate, which would be valid for every node.
///
/// This command creates the CA and the certificates of three nodes:
///
/// ```sh
/// quorate credentials DIRECTORY --cluster orchard --node 1,2,3
/// ```
///
/// Clones share the certificates: keep a clone to [`reload`](Self::reload) them.
#[derive(Clone, Debug)]
pub struct Tls {
    configs: Reloadable<Files>,
    /// The files to reload, or `None` if the certificates came from memory.
    files: Option<Arc<Files>>,
    /// The name that the certificate must contain, once a node has attached the transport.
    name: Arc<Mutex<Option<ServerName<'static>>>>,
    /// Whether certificates name hosts instead of nodes.
    names_hosts: bool,
    /// Whether members without TLS may connect.
    is_optional: bool,
}

/// The sources from which the certificates are loaded.
#[derive(Clone, Debug)]
struct Files {
    certificate: Source,
    key: Source,
    authority: Source,
    /// The name that `certificate` must contain.
    name: Option<ServerName<'static>>,
}

/// The TLS configurations of both sides of a connection, from one set of certificates.
#[derive(Debug)]
struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    certificate: CertificateDer<'static>,
    /// The trust of `server` and of `client`, to check their connections again after a reload.
    callers: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
}

impl Tls {
    /// Loads PEM or DER files: the node's certificate (with intermediates, if any), its private
    /// key, and the cluster's CA certificates. Indentation, line ends and a byte order mark do
    /// not matter. An expired or untrusted certificate causes only a warning when the node starts.
    ///
    /// # Errors
    /// If a file cannot be read or has the wrong content.
    pub fn from_files(
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
        authority: impl AsRef<Path>,
    ) -> Result<Self, TransportError> {
        let files = Files::new(certificate.as_ref(), key.as_ref(), authority.as_ref());
        Self::new(files.clone(), Some(Arc::new(files)))
    }

    /// Loads the certificates like [`from_files`](Self::from_files), from memory.
    ///
    /// # Errors
    /// If a certificate or the key is invalid.
    pub fn from_pem(
        certificate: &[u8],
        key: &[u8],
        authority: &[u8],
    ) -> Result<Self, TransportError> {
        Self::new(Files::new(certificate, key, authority), None)
    }

    fn new(sources: Files, files: Option<Arc<Files>>) -> Result<Self, TransportError> {
        Ok(Self {
            configs: Reloadable::new(sources)?,
            files,
            name: Arc::default(),
            names_hosts: false,
            is_optional: false,
        })
    }

    /// Switches to certificates that name hosts instead of nodes, as with web servers. A node
    /// checks that a peer's certificate matches the dialled host name or IP address, and admits
    /// every inbound connection whose certificate the CAs have signed. The holder of such a
    /// certificate can impersonate any member: use a CA that signs only the members' certificates,
    /// or add a shared secret.
    #[must_use]
    pub fn naming_hosts(self) -> Self {
        Self {
            names_hosts: true,
            ..self
        }
    }

    /// Also connects to members without TLS, so that a running cluster can move to TLS. Restart one
    /// member at a time with this setting, and then one member at a time without it.
    ///
    /// The node accepts connections with and without TLS. It dials with TLS, and dials again
    /// without TLS if the peer closes the connection during the handshake. A rejected certificate
    /// remains a refusal, and a [`Secret`](crate::Secret) applies to all connections.
    ///
    /// Optional TLS keeps nobody out, so the node reports [`ProblemKind::TlsOptional`].
    #[must_use]
    pub fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    /// Returns whether TLS is [optional](Self::optional).
    pub const fn is_optional(&self) -> bool {
        self.is_optional
    }

    /// Reloads the files. The node moves its connections to a new certificate without losing a
    /// frame, and closes the connections of certificates that it no longer trusts.
    ///
    /// # Errors
    /// If a file is invalid; if the certificate has expired, is not valid yet, or is not signed by
    /// one of the CAs for server and client authentication; if a file looks like the wrong
    /// file; or if the certificates came from memory. Nothing changes then.
    pub fn reload(&self) -> Result<(), TransportError> {
        let files = self.files.as_ref().ok_or_else(|| {
            TransportError("the certificates came from memory; replace them from there".to_owned())
        })?;
        self.install(files)
    }

    /// Replaces the certificates from memory, like [`reload`](Self::reload).
    ///
    /// # Errors
    /// If a certificate or the key is invalid, as for [`reload`](Self::reload); nothing changes
    /// then.
    pub fn replace(
        &self,
        certificate: &[u8],
        key: &[u8],
        authority: &[u8],
    ) -> Result<(), TransportError> {
        self.install(&Files::new(certificate, key, authority))
    }

    /// Replaces the configurations, unless the new certificate is unusable or names another node.
    fn install(&self, next: &Files) -> Result<(), TransportError> {
        // Keep the lock, so that `attach` cannot check a certificate that is being replaced.
        let name = lock(&self.name);
        self.configs.reload(|files| {
            files.clone_from(next);
            files.name.clone_from(&name);
        })
    }

    /// Returns the DNS name that a node's certificate must contain.
    pub fn name_of(cluster: &ClusterName, node: NodeId) -> String {
        format!("node-{}.{cluster}.quorate", node.0)
    }

    /// Checks that the certificate names this node, and records the name for later reloads.
    pub(crate) fn attach(&self, cluster: &ClusterName, me: NodeId) -> Result<(), TransportError> {
        if !self.names_hosts {
            let name = server_name(cluster, me).map_err(TransportError)?;
            let mut required = lock(&self.name);
            self.configs.loaded(|configs| configs.check_name(&name))?;
            *required = Some(name);
        }
        self.configs.audit().warn();
        Ok(())
    }

    /// Adds the certificates to a health check, and the next step if TLS is optional. This node has
    /// no TLS connection to `peers_without_tls`.
    pub(crate) fn check_health(&self, findings: &mut Findings, peers_without_tls: &[NodeId]) {
        self.configs.audit().report(findings);
        if self.is_optional {
            findings
                .conditions
                .push(optional_condition(peers_without_tls));
        }
    }

    /// Runs the TLS handshake on an outbound connection. The peer's certificate must name the
    /// dialled node or host. Returns `None` if TLS is optional and the peer has none.
    pub(crate) async fn connect(
        &self,
        stream: ByteStream,
        cluster: &ClusterName,
        me: NodeId,
        peer: NodeId,
        host: Option<String>,
    ) -> Result<Option<Box<TlsStream<ByteStream>>>, CloseReason> {
        let name = if self.names_hosts {
            host_name(host, peer)
        } else {
            server_name(cluster, peer)
        };
        let name = name.map_err(|problem| Refusal::Encryption { problem })?;
        let (client, own) = self
            .configs
            .loaded(|configs| (configs.client.clone(), configs.certificate.clone()));
        match TlsConnector::from(client).connect(name, stream).await {
            Ok(stream) => {
                let mut stream = Box::new(stream.into());
                // A new certificate also needs a new connection, because the peer will stop trusting
                // the old certificate at the end of a rotation.
                self.attach_grant(&mut stream, move |configs, chain| {
                    configs.certificate == own && chain.is_trusted_server(&configs.roots)
                });
                if uses_our_protocol(&stream) {
                    Ok(Some(stream))
                } else {
                    Err(Refusal::Application { peer }.into())
                }
            }
            Err(error) if self.is_optional && tls::peer_lacks_tls(&error) => Ok(None),
            Err(error) => {
                if let Some(refusal) = refusal_in(&error, me, peer) {
                    return Err(refusal.into());
                }
                let problem = format!("node {peer} did not answer with TLS ({error})");
                Err(Refusal::Encryption { problem }.into())
            }
        }
    }

    /// Runs the TLS handshake on an accepted connection. The peer must present a certificate of the
    /// cluster. [`check_peer`] checks the name once the hello has identified the node.
    ///
    /// A plaintext connection is returned unchanged, so that the protocol handshake can refuse the
    /// peer with a reason, or admit the peer if TLS is optional.
    pub(crate) async fn accept(
        &self,
        stream: ByteStream,
    ) -> Result<Socket<ByteStream>, CloseReason> {
        let policy = AcceptPolicy {
            is_plaintext: Some(|first| first.is_none_or(|byte| byte == MAGIC[0])),
            drains: false,
        };
        let config = || self.configs.loaded(|configs| configs.server.clone());
        let accepted = policy.accept(stream, config).await;
        let mut socket = accepted.map_err(|error| match error {
            AcceptError::Read(error) => error.into(),
            AcceptError::Handshake(_, error) => CloseReason::Tls { error },
        })?;
        if let Socket::Tls(stream) = &mut socket {
            self.attach_grant(stream, |configs, chain| {
                chain.is_trusted_client(&*configs.callers)
            });
        }
        Ok(socket)
    }

    /// Attaches a grant to `stream` that lasts while `holds` returns true for the peer's chain.
    fn attach_grant(
        &self,
        stream: &mut TlsStream<ByteStream>,
        holds: impl Fn(&TlsConfigs, &PeerChain) -> bool + Send + Sync + 'static,
    ) {
        if let Some(chain) = PeerChain::of(stream) {
            let grant = self.configs.grant(move |configs| holds(configs, &chain));
            grant.attach_to(stream.get_mut().0);
        }
    }
}

/// Returns the condition of a node whose TLS is optional, with the next step of the move to TLS.
fn optional_condition(peers_without_tls: &[NodeId]) -> Condition {
    let cause = "TLS between members is optional";
    let Some(peer) = peers_without_tls.first() else {
        return Condition::warning(
            ProblemKind::TlsOptional,
            format!("{cause}, and all other members have TLS"),
            "require TLS: restart one member at a time without --tls-optional or Tls::optional",
        );
    };
    Condition::warning(
        ProblemKind::TlsOptional,
        format!("{cause}, and there is no TLS connection to node {peer}"),
        format!(
            "restart node {peer} with its certificate, and with --tls-optional or Tls::optional"
        ),
    )
}

/// Returns whether ALPN negotiated this transport's protocol.
fn uses_our_protocol(stream: &TlsStream<ByteStream>) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(APPLICATION)
}

/// Checks the ALPN protocol and, if certificates name nodes, that the peer's certificate names
/// `peer`.
pub(crate) fn check_peer(
    tls: &Tls,
    stream: &TlsStream<ByteStream>,
    cluster: &ClusterName,
    me: NodeId,
    peer: NodeId,
) -> Result<(), Refusal> {
    if !uses_our_protocol(stream) {
        return Err(Refusal::Application { peer });
    }
    if tls.names_hosts {
        return Ok(());
    }
    let (_, connection) = stream.get_ref();
    let presented = connection.peer_certificates().and_then(<[_]>::first);
    let checked = server_name(cluster, peer).and_then(|name| {
        let presented = presented.ok_or_else(|| "it showed none".to_owned())?;
        let parsed = ParsedCertificate::try_from(presented).map_err(|error| error.to_string())?;
        verify_server_name(&parsed, &name).map_err(|error| error.to_string())
    });
    checked.map_err(|problem| Refusal::Certificate { me, peer, problem })
}

/// Returns the refusal behind an I/O error, if either side rejected the other side's certificate or
/// protocol.
pub(crate) fn refusal_in(error: &io::Error, me: NodeId, peer: NodeId) -> Option<Refusal> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(problem)
            if let Some(cause) = tls::explain_authority_as_end_entity(problem) =>
        {
            let problem = cause.to_owned();
            Some(Refusal::Certificate { me, peer, problem })
        }
        rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented => {
            Some(Refusal::Certificate {
                me,
                peer,
                problem: error.to_string(),
            })
        }
        rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol) => {
            Some(Refusal::Application { peer })
        }
        rustls::Error::AlertReceived(alert) => {
            let problem = format!("its alert is {alert:?}");
            Some(Refusal::Certificate {
                me: peer,
                peer: me,
                problem,
            })
        }
        _ => None,
    }
}

/// Returns the operator message for a failed inbound TLS handshake, or `None` if the error is not
/// about certificates.
pub(crate) fn failure_message(error: &io::Error, me: NodeId, address: Caller) -> Option<String> {
    let refused = |remedy| {
        format!(
            "node {me} does not accept the certificate of a caller from {address}: {error}; {remedy}"
        )
    };
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(problem) => {
            Some(refused(tls::remedy_for_certificate(problem)))
        }
        rustls::Error::NoCertificatesPresented => Some(refused(
            "the caller must present a certificate that the cluster's authority has signed",
        )),
        rustls::Error::AlertReceived(alert) => Some(format!(
            "a caller from {address} does not accept the certificate of node {me}: its alert is {alert:?}; {}",
            tls::remedy_for_alert(*alert)
        )),
        _ => None,
    }
}

fn server_name(cluster: &ClusterName, node: NodeId) -> Result<ServerName<'static>, String> {
    ServerName::try_from(Tls::name_of(cluster, node)).map_err(|_| {
        format!(
            "the cluster's name {cluster:?} is not allowed in a certificate: with TLS, use letters, digits, hyphens and dots"
        )
    })
}

fn host_name(host: Option<String>, peer: NodeId) -> Result<ServerName<'static>, String> {
    host.and_then(|host| host.try_into().ok()).ok_or_else(|| {
        format!(
            "no certificate can be for the address of node {peer}; use a host name or an IP address, or certificates that name nodes"
        )
    })
}

impl Files {
    fn new<S: Into<Source>>(certificate: S, key: S, authority: S) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            authority: authority.into(),
            name: None,
        }
    }
}

impl Sources for Files {
    type Loaded = TlsConfigs;

    fn load(&self, audit: &mut CertificateAudit) -> Result<TlsConfigs, TransportError> {
        let certificate = audit.read_certificate(&self.certificate, &self.key, "the node's")?;
        let remedy = "give the authority that signs the members' certificates";
        let authorities = audit.read_authorities(&self.authority, remedy)?;
        audit.require_issuer(
            &certificate,
            CertificateUsage::ServerAndClient,
            &authorities,
        );
        let callers = tls::callers(Arc::clone(&authorities.roots), false)?;
        let configs = TlsConfigs {
            server: certificate.server(Arc::clone(&callers), APPLICATION)?,
            client: tls::caller(
                Arc::clone(&authorities.roots),
                Some(&certificate),
                APPLICATION,
            )?,
            certificate: certificate.leaf(),
            callers,
            roots: authorities.roots,
        };
        if let Some(name) = &self.name {
            configs.check_name(name)?;
        }
        Ok(configs)
    }
}

impl TlsConfigs {
    fn check_name(&self, name: &ServerName<'_>) -> Result<(), TransportError> {
        let parsed = ParsedCertificate::try_from(&self.certificate);
        parsed.and_then(|parsed| verify_server_name(&parsed, name)).map_err(|error| {
            let name = name.to_str();
            TransportError(format!(
                "the node's certificate is not for {name}: {error}; it needs that as a subject alternative DNS name"
            ))
        })
    }
}
