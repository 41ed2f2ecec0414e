//! [`Tls`]: encryption, and authentication of nodes by certificates.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consensus_api::{Address, ClusterName, NodeId, TransportError};
use credentials::tls::{self, Certificate};
use tokio::net::TcpStream;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{self, ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::close_reason::CloseReason;
use crate::refusal::Refusal;

/// The protocol name (ALPN) of both sides, so that a certificate of this service is of no use with another.
const APPLICATION: &[u8] = b"quorate";

/// Mutual TLS between the members: each presents a certificate that is signed by an authority of the cluster and names the node. Version
/// 1.3 only.
///
/// The certificate of node 2 of the cluster `orchard` is for the DNS name `node-2.orchard.quorate` ([`Tls::name_of`]), as a subject
/// alternative name. The name is never resolved; it binds the certificate to the node. So the cluster's name may contain only letters,
/// digits, hyphens and dots. The certificate must be valid for server and client, because every node is both. A wildcard would be valid
/// for every node: do not issue one.
///
/// With openssl, once per cluster, then once per node:
///
/// ```sh
/// openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 \
///     -keyout ca-key.pem -out ca.pem -subj "/CN=orchard authority"
/// openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
///     -keyout node-2-key.pem -out node-2.csr -subj "/CN=node 2 of orchard"
/// openssl x509 -req -in node-2.csr -CA ca.pem -CAkey ca-key.pem -days 365 -out node-2.pem \
///     -extfile <(printf "subjectAltName=DNS:node-2.orchard.quorate\nextendedKeyUsage=serverAuth,clientAuth\n")
/// ```
///
/// A clone shares the certificates: keep one to [`reload`](Self::reload) them.
#[derive(Clone, Debug)]
pub struct Tls {
    shared: Arc<Mutex<Shared>>,
    /// Certificates name hosts instead of nodes.
    names_hosts: bool,
}

#[derive(Debug)]
struct Shared {
    files: Option<Files>,
    sides: Sides,
    /// The name that the certificate must contain, once a node has attached the transport.
    name: Option<ServerName<'static>>,
}

#[derive(Clone, Debug)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
    authority: PathBuf,
}

/// The TLS configurations of both sides of a connection, from one set of certificates.
#[derive(Clone, Debug)]
struct Sides {
    called: Arc<ServerConfig>,
    caller: Arc<ClientConfig>,
    certificate: CertificateDer<'static>,
}

impl Tls {
    /// From files in PEM or DER form: the node's certificate (with intermediates, if any), its private key, and the authorities that sign
    /// certificates of this cluster. Indentation, line ends and text encoding do not matter.
    ///
    /// # Errors
    /// If a file cannot be read or has the wrong content.
    pub fn from_files(
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
        authority: impl AsRef<Path>,
    ) -> Result<Self, TransportError> {
        let path = |path: &Path| path.to_owned();
        let (certificate, key) = (path(certificate.as_ref()), path(key.as_ref()));
        let files = Files { certificate, key, authority: path(authority.as_ref()) };
        let sides = files.load()?;
        Ok(Self::new(Some(files), sides))
    }

    /// Like [`from_files`](Self::from_files), from memory.
    ///
    /// # Errors
    /// If one of them has the wrong content.
    pub fn from_pem(certificate: &[u8], key: &[u8], authority: &[u8]) -> Result<Self, TransportError> {
        Ok(Self::new(None, Sides::parse(certificate, key, authority)?))
    }

    fn new(files: Option<Files>, sides: Sides) -> Self {
        Self { shared: Arc::new(Mutex::new(Shared { files, sides, name: None })), names_hosts: false }
    }

    /// Takes certificates that name hosts instead of nodes, as those of web servers do. A node checks that a peer's certificate is for the
    /// host name or IP address that it dialled, and admits every caller whose certificate the authorities have signed. Such a caller can
    /// pose as any member: use an authority that signs only the members' certificates, or a shared secret as well.
    #[must_use]
    pub fn naming_hosts(self) -> Self {
        Self { names_hosts: true, ..self }
    }

    /// Reads the files again. New connections use their content; existing ones are not affected.
    ///
    /// # Errors
    /// If the files are invalid or the certificates came from memory; nothing changes then.
    pub fn reload(&self) -> Result<(), TransportError> {
        let files = self.shared().files.clone();
        let files = files.ok_or_else(|| {
            TransportError("the certificates came from memory; replace them from there".to_owned())
        })?;
        self.take(files.load()?)
    }

    /// Like [`reload`](Self::reload), from memory.
    ///
    /// # Errors
    /// If one of them is invalid; nothing changes then.
    pub fn replace(&self, certificate: &[u8], key: &[u8], authority: &[u8]) -> Result<(), TransportError> {
        self.take(Sides::parse(certificate, key, authority)?)
    }

    fn take(&self, sides: Sides) -> Result<(), TransportError> {
        let mut shared = self.shared();
        if let Some(name) = &shared.name {
            sides.check_name(name)?;
        }
        shared.sides = sides;
        Ok(())
    }

    /// The DNS name that a node's certificate must contain.
    pub fn name_of(cluster: &ClusterName, node: NodeId) -> String {
        format!("node-{node}.{cluster}.quorate")
    }

    /// Checks that the certificate is that of this node.
    pub(crate) fn attach(&self, cluster: &ClusterName, me: NodeId) -> Result<(), TransportError> {
        if self.names_hosts {
            return Ok(());
        }
        let name = server_name(cluster, me).map_err(TransportError)?;
        let mut shared = self.shared();
        shared.sides.check_name(&name)?;
        shared.name = Some(name);
        Ok(())
    }

    /// Secures a dialled connection; the peer's certificate must be that of the node or the host dialled.
    pub(crate) async fn call(
        &self,
        stream: TcpStream,
        cluster: &ClusterName,
        me: NodeId,
        (peer, address): (NodeId, &str),
    ) -> Result<Box<TlsStream<TcpStream>>, CloseReason> {
        let name = if self.names_hosts { host_name(address) } else { server_name(cluster, peer) };
        let name = name.map_err(|problem| Refusal::Encryption { problem })?;
        let caller = Arc::clone(&self.shared().sides.caller);
        match TlsConnector::from(caller).connect(name, stream).await {
            Ok(stream) => {
                let stream = Box::new(stream.into());
                if uses_our_protocol(&stream) {
                    Ok(stream)
                } else {
                    Err(Refusal::Application { peer }.into())
                }
            }
            Err(error) => Err(refusal_in(&error, me, peer).map_or_else(
                || {
                    let problem = format!("node {peer} did not answer with TLS ({error})");
                    Refusal::Encryption { problem }.into()
                },
                CloseReason::Refused,
            )),
        }
    }

    /// Secures an accepted connection. The caller must present a certificate of the cluster; its name is checked once the hello names the
    /// node.
    pub(crate) async fn answer(&self, stream: TcpStream) -> Result<Box<TlsStream<TcpStream>>, io::Error> {
        let called = Arc::clone(&self.shared().sides.called);
        Ok(Box::new(TlsAcceptor::from(called).accept(stream).await?.into()))
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        // A panic cannot leave the state half-changed, so poisoning is ignored.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the peer negotiated our protocol within TLS.
fn uses_our_protocol(stream: &TlsStream<TcpStream>) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(APPLICATION)
}

/// Checks that the peer speaks our protocol and presented the certificate of this node, if certificates name nodes.
pub(crate) fn check_peer(
    tls: &Tls,
    stream: &TlsStream<TcpStream>,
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
    let shown = connection.peer_certificates().and_then(<[_]>::first);
    let checked = server_name(cluster, peer).and_then(|name| {
        let shown = shown.ok_or_else(|| "it showed none".to_owned())?;
        let parsed = ParsedCertificate::try_from(shown).map_err(|error| error.to_string())?;
        verify_server_name(&parsed, &name).map_err(|error| error.to_string())
    });
    checked.map_err(|problem| Refusal::Certificate { me, peer, problem })
}

/// The refusal behind an I/O error, if there is one: the peer rejected this node's certificate, or this node the peer's.
pub(crate) fn refusal_in(error: &io::Error, me: NodeId, peer: NodeId) -> Option<Refusal> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented => {
            Some(Refusal::Certificate { me, peer, problem: error.to_string() })
        }
        rustls::Error::AlertReceived(alert) => {
            let problem = format!("its alert is {alert:?}");
            Some(Refusal::Certificate { me: peer, peer: me, problem })
        }
        _ => None,
    }
}

/// The message for the operator about a caller that failed to connect; `None` if no member can be at fault.
pub(crate) fn complaint(error: &io::Error, me: NodeId, address: SocketAddr) -> Option<String> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented => {
            let remedy = "it must show one that the cluster's authority has signed";
            Some(format!(
                "node {me} does not accept the certificate of a caller from {address}: {error}; {remedy}"
            ))
        }
        rustls::Error::AlertReceived(alert) => Some(format!(
            "a caller from {address} does not accept the certificate of node {me}: its alert is {alert:?}; give both certificates that one authority has signed"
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

fn host_name(address: &str) -> Result<ServerName<'static>, String> {
    let address = address.parse::<Address>().map_err(|error| error.to_string())?;
    let name = address.ip().map_or_else(|| address.host().to_owned().try_into(), |ip| Ok(ip.into()));
    name.map_err(|_| format!("no certificate can be for {address}; use a host name or an IP address"))
}

impl Files {
    fn load(&self) -> Result<Sides, TransportError> {
        let read = tls::read;
        Sides::parse(&read(&self.certificate)?, &read(&self.key)?, &read(&self.authority)?)
    }
}

impl Sides {
    fn parse(certificate: &[u8], key: &[u8], authority: &[u8]) -> Result<Self, TransportError> {
        let own = Certificate::parse(certificate, key, "the node's")?;
        let authorities = tls::authorities(authority, "give the one that signs the members' certificates")?;
        let called = own.server(tls::callers(Arc::clone(&authorities), false)?, APPLICATION)?;
        let caller = tls::caller(authorities, Some(&own), APPLICATION)?;
        Ok(Self { called, caller, certificate: own.leaf() })
    }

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
