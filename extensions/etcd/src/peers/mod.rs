//! The transport between members: its ports, its TLS and its secret.

mod accepting;
mod dialer;
mod exposure;
mod preamble;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{select_all, unfold};
use quorate::config::TcpConfig;
use quorate::health::{Condition, ProblemKind};
use quorate::transport::{Incoming, Secret, Tls, TransportError};
use quorate::{Node, NodeId, Tcp};
use quorate_etcd::{PeerTls, State};
use quorate_net::internal::ReloadFailures;
use quorate_program::Explanation;
use tokio::time::sleep;

use crate::flags::{PeerEncryption, PeerTlsSettings, Settings, socket_path};
use crate::listen::listen;
use crate::self_signed;
use accepting::Accepting;
pub use dialer::PeerDialer;
pub use preamble::{PREAMBLE, preamble, read_preamble};

/// Interval at which the peer certificates and the peer secret are reloaded, so that rotations take
/// effect.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Room in a frame beyond the largest command.
const FRAME_OVERHEAD_BYTES: usize = 1 << 20;

/// The credentials with which a member connects to the others.
pub struct PeerCredentials {
    secret: Option<Secret>,
    /// The transport's own TLS, if that implements the flags.
    built_in_tls: Option<Tls>,
    /// TLS around the transport's connections, for flags that its own TLS does not implement.
    outer_tls: Option<PeerTls>,
    /// Whether a peer port accepts connections without TLS.
    accepts_plaintext: bool,
    /// The health problems of the ports that `--insecure` opens.
    open_ports: Vec<Condition>,
}

/// The open peer ports, and the credentials that they require.
pub struct PeerPorts {
    /// The connections of each of `Settings::peer_ports`, before any TLS.
    pub connections: Vec<Incoming>,
    pub tls: Option<PeerTls>,
    pub secret: Option<Secret>,
    open_ports: Vec<Condition>,
}

impl PeerPorts {
    /// Opens the peer ports, and loads the credentials.
    ///
    /// # Errors
    /// A message that names the port or the file, also if other machines could use a port without a
    /// credential.
    pub async fn open(settings: &Settings) -> Result<Self, Explanation> {
        let mut connections = Vec::new();
        for port in &settings.peer_ports {
            connections.push(listen(&port.address, settings.reuses_ports).await?);
        }
        let open_ports = exposure::admit(settings, &connections)?;
        let tls = match &settings.peer_tls {
            None => None,
            Some(tls) if tls.encryption == PeerEncryption::OnDemand => load_tls_if_usable(tls),
            Some(tls) => Some(load_tls(tls).map_err(|error| error.to_string())?),
        };
        let secret = settings
            .peer_secret
            .as_ref()
            .map(Secret::from_file)
            .transpose();
        Ok(Self {
            connections,
            tls,
            secret: secret.map_err(|error| format!("--peer-secret-file: {error}"))?,
            open_ports,
        })
    }

    /// Returns the transport of the member `id`, which dials `members`.
    ///
    /// # Errors
    /// If a certificate cannot be read.
    pub fn transport(
        self,
        settings: &Settings,
        id: NodeId,
        members: &[(NodeId, String)],
    ) -> Result<(Tcp, PeerCredentials), TransportError> {
        let has_unix_peers = members
            .iter()
            .any(|(_, address)| socket_path(address).is_some());
        let encryption = PeerEncryption::of(settings.peer_tls.as_ref());
        let accepts_plaintext = settings
            .peer_ports
            .iter()
            .any(|port| port.accepts_plaintext);
        let needs_outer_tls = has_unix_peers || accepts_plaintext;
        let built_in_tls = match &self.tls {
            Some(tls) if !needs_outer_tls => tls.built_in()?,
            _ => None,
        };
        let outer_tls = if built_in_tls.is_some() {
            None
        } else {
            self.tls
        };
        if let Some(tls) = &outer_tls {
            tls.warn_if_unusable();
        }
        let credentials = PeerCredentials {
            secret: self.secret,
            built_in_tls,
            outer_tls,
            accepts_plaintext,
            open_ports: self.open_ports,
        };
        let mut sources = Vec::new();
        for (incoming, port) in self.connections.into_iter().zip(&settings.peer_ports) {
            let tls = if port.accepts_tls || encryption == PeerEncryption::OnDemand {
                credentials.outer_tls.clone()
            } else {
                None
            };
            sources.push(ConnectionSource {
                incoming,
                tls,
                accepts_plaintext: port.accepts_plaintext,
            });
        }
        let config = TcpConfig::default()
            .frame_bytes_max(settings.node_config.command_bytes_max + FRAME_OVERHEAD_BYTES);
        // `open` has checked each port. The transport knows neither their addresses nor outer TLS.
        let incoming = merge(sources).trusted();
        let mut transport = Tcp::from_incoming(id, members.to_vec(), incoming).with_config(config);
        if has_unix_peers || credentials.outer_tls.is_some() {
            transport = transport.with_dialer(PeerDialer {
                tls: credentials.outer_tls.clone(),
                encryption,
            });
        }
        if let Some(secret) = credentials.secret.clone() {
            transport = if settings.is_peer_secret_optional {
                transport.with_optional_secret(secret)
            } else {
                transport.with_secret(secret)
            };
        }
        if let Some(tls) = &credentials.built_in_tls {
            transport = transport.with_tls(tls);
        }
        Ok((transport, credentials))
    }
}

fn load_tls(settings: &PeerTlsSettings) -> Result<PeerTls, TransportError> {
    if let Some(content) = &settings.self_signed {
        self_signed::ensure(&settings.config.port, content).map_err(TransportError)?;
    }
    PeerTls::new(settings.config.clone())
}

/// Loads the certificates of a member without an `https://` URL. Such a member also works without
/// them, so a fault is only a warning.
fn load_tls_if_usable(settings: &PeerTlsSettings) -> Option<PeerTls> {
    // Unlike the first load, a reload checks the validity period and the issuer.
    load_tls(settings)
        .and_then(|tls| tls.reload().map(|()| tls))
        .inspect_err(|error| {
            tracing::warn!(
                "the peer certificates are not used: {error}; correct them and restart, before any member moves to https://"
            );
        })
        .ok()
}

/// The connections of a peer port.
struct ConnectionSource {
    incoming: Incoming,
    /// The TLS to put around each connection.
    tls: Option<PeerTls>,
    /// Whether a caller may omit TLS.
    accepts_plaintext: bool,
}

/// Merges the connections of all ports.
fn merge(mut ports: Vec<ConnectionSource>) -> Incoming {
    if ports.len() == 1 && ports[0].tls.is_none() {
        return ports.remove(0).incoming;
    }
    Incoming::new(select_all(ports.into_iter().map(|port| {
        let ConnectionSource {
            incoming,
            tls,
            accepts_plaintext,
        } = port;
        let connections = unfold(incoming, |mut incoming| async move {
            Some((incoming.accept().await, incoming))
        });
        let wrap = move |stream| match &tls {
            Some(tls) => Accepting::wrap(stream, tls.clone(), accepts_plaintext),
            None => stream,
        };
        connections.map(move |accepted| accepted.map(&wrap)).boxed()
    })))
}

impl PeerCredentials {
    /// Spawns a task that reloads the credentials and `operator_secret` periodically, and reports
    /// the certificates, optional TLS and failed reloads to the health checks of `node`.
    pub fn keep_current(self, node: &Node<State>, operator_secret: Option<Secret>) {
        let failures = Arc::new(ReloadFailures::default());
        let tls = self.outer_tls.clone();
        let accepts_plaintext = self.accepts_plaintext;
        let open_ports = self.open_ports.clone();
        let reported = failures.clone();
        let check = node.add_health_check(move |findings| {
            if let Some(tls) = &tls {
                tls.check_health(findings);
                if accepts_plaintext {
                    findings.conditions.push(Condition::warning(
                        ProblemKind::TlsOptional,
                        "TLS between members is optional, because --listen-peer-urls has a URL without TLS",
                        "give all members their peer certificates; then update and restart one member at a time, with only https:// peer URLs",
                    ));
                }
            }
            findings.conditions.extend_from_slice(&open_ports);
            reported.check_health(findings);
        });
        tokio::spawn(node.supervise("the reloading of credentials", async move {
            let _check = check;
            self.reload_periodically(operator_secret, &failures).await;
        }));
    }

    async fn reload_periodically(
        &self,
        operator_secret: Option<Secret>,
        failures: &ReloadFailures,
    ) {
        loop {
            sleep(RELOAD_INTERVAL).await;
            let certificates = "the certificates for members";
            let secrets = "the secrets for members";
            if let Some(tls) = &self.built_in_tls {
                failures.record(certificates, tls.reload());
            }
            if let Some(tls) = &self.outer_tls {
                failures.record(certificates, tls.reload());
            }
            if let Some(secret) = &self.secret {
                failures.record(secrets, secret.reload());
            }
            if let Some(secret) = &operator_secret {
                failures.record("the secrets for operators", secret.reload());
            }
        }
    }
}
