//! [`Security`]: how a node authenticates itself and its peers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_consensus_api::health::{Condition, Findings, ProblemKind};
use quorate_consensus_api::{Identity, NodeId, TransportError};
use quorate_net::internal::{Changes, Grant};
use quorate_net::{ByteStream, Secret, Socket};

use crate::close_reason::CloseReason;
use crate::hello::NONCE_BYTES;
use crate::refusal::Refusal;
#[cfg(feature = "tls")]
use crate::tls::{self, Tls};

/// No security, a shared secret, TLS, or both.
#[derive(Clone, Default, Debug)]
pub(crate) struct Security {
    pub(crate) secret: Option<Secret>,
    /// Whether peers without a secret are accepted too.
    pub(crate) is_secret_optional: bool,
    pub(crate) old_members: Arc<OldMembers>,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<Tls>,
}

/// Whether the handshake of release 0.1.3 is refused, which it is until the node accepts it.
#[derive(Default, Debug)]
pub(crate) struct OldMembers {
    are_accepted: AtomicBool,
    changes: Changes,
}

impl OldMembers {
    pub(crate) fn are_refused(&self) -> bool {
        !self.are_accepted.load(Ordering::SeqCst)
    }

    pub(crate) fn set_refused(&self, are_refused: bool) {
        if self.are_accepted.swap(!are_refused, Ordering::SeqCst) == are_refused {
            self.changes.announce();
        }
    }

    /// Returns a grant that lasts while that handshake is accepted.
    pub(crate) fn grant(self: &Arc<Self>) -> Grant {
        let this = Arc::clone(self);
        Grant::new([self.changes.clone()], move || !this.are_refused())
    }
}

/// The peers that are unreachable, or whose connection lacks a credential.
#[derive(Default, Debug)]
pub(crate) struct UnprotectedPeers {
    #[cfg_attr(not(feature = "tls"), allow(dead_code, reason = "only TLS reports it"))]
    pub(crate) without_tls: Vec<NodeId>,
    pub(crate) without_secret: Vec<NodeId>,
}

/// The credentials that the consensus connection to a peer uses. Both are false while it is closed.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Protection {
    pub(crate) has_tls: bool,
    pub(crate) has_secret: bool,
}

#[cfg_attr(
    not(feature = "tls"),
    allow(
        clippy::unused_self,
        clippy::unused_async,
        clippy::unused_async_trait_impl,
        clippy::unnecessary_wraps,
        reason = "with TLS there is more to do"
    )
)]
impl Security {
    /// Returns whether every caller must authenticate. An optional credential keeps nobody out.
    pub(crate) fn is_required(&self) -> bool {
        #[cfg(feature = "tls")]
        if self.tls.as_ref().is_some_and(|tls| !tls.is_optional()) {
            return true;
        }
        self.secret.is_some() && !self.is_secret_optional
    }

    /// Checks that the certificate, if any, matches the node's identity.
    pub(crate) fn attach(&self, identity: &Identity) -> Result<(), TransportError> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            tls.attach(&identity.cluster, identity.node)?;
        }
        let _ = identity;
        Ok(())
    }

    /// Adds the state of the credentials to a health check.
    pub(crate) fn check_health(&self, findings: &mut Findings, peers: &UnprotectedPeers) {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            tls.check_health(findings, &peers.without_tls);
        }
        if self.is_secret_optional {
            findings
                .conditions
                .push(optional_secret_condition(&peers.without_secret));
        }
    }

    /// Returns a fresh nonce if a secret is configured.
    pub(crate) fn nonce(&self) -> io::Result<Option<[u8; NONCE_BYTES]>> {
        if self.secret.is_none() {
            return Ok(None);
        }
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Some(nonce))
    }

    /// Runs the TLS handshake on an outbound connection to `peer`, if TLS is configured. `host` is
    /// the host in the peer's address. Returns `None` if TLS is optional and the peer has none, so
    /// that the caller must dial again.
    pub(crate) async fn connect(
        &self,
        stream: ByteStream,
        identity: &Identity,
        peer: NodeId,
        host: Option<String>,
    ) -> Result<Option<Socket<ByteStream>>, CloseReason> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let stream = tls
                .connect(stream, &identity.cluster, identity.node, peer, host)
                .await?;
            return Ok(stream.map(Socket::Tls));
        }
        let _ = (identity, peer, host);
        Ok(Some(Socket::Plain(stream)))
    }

    /// Runs the TLS handshake on an accepted connection, if TLS is configured.
    pub(crate) async fn accept(
        &self,
        stream: ByteStream,
    ) -> Result<Socket<ByteStream>, CloseReason> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return tls.accept(stream).await;
        }
        Ok(Socket::Plain(stream))
    }

    /// Checks the caller's certificate against the node id in its hello.
    pub(crate) fn check_caller(
        &self,
        socket: &Socket<ByteStream>,
        identity: &Identity,
        peer: NodeId,
    ) -> Result<(), Refusal> {
        #[cfg(feature = "tls")]
        if let Some(local_tls) = &self.tls {
            let me = identity.node;
            return match socket {
                Socket::Tls(stream) => {
                    tls::check_peer(local_tls, stream, &identity.cluster, me, peer)
                }
                _ if local_tls.is_optional() => Ok(()),
                _ => Err(Refusal::Encryption {
                    problem: format!("node {me} demands TLS, and node {peer} called without"),
                }),
            };
        }
        let _ = (socket, identity, peer);
        Ok(())
    }
}

/// Returns the condition of a node whose secret is optional, with the operator's next step.
fn optional_secret_condition(peers_without_secret: &[NodeId]) -> Condition {
    let setting = "--secret-optional, --peer-secret-optional or Tcp::with_optional_secret";
    let (state, remedy) = match peers_without_secret.first() {
        None => (
            "all other members have it".to_owned(),
            format!("require it: restart one member at a time without {setting}"),
        ),
        Some(peer) => (
            format!("there is no connection with it to node {peer}"),
            format!("restart node {peer} with the secret, and with {setting}"),
        ),
    };
    let cause = format!("the members' secret is optional, and {state}");
    Condition::warning(ProblemKind::SecretOptional, cause, remedy)
}

/// Converts an I/O error during the handshake into a refusal if the error is a TLS alert. A peer's
/// rejection of this node's certificate surfaces only at that point.
pub(crate) fn refusal_from_tls_alert(
    close_reason: CloseReason,
    me: NodeId,
    peer: NodeId,
) -> CloseReason {
    #[cfg(feature = "tls")]
    if let CloseReason::Io(error) = &close_reason
        && let Some(refusal) = tls::refusal_in(error, me, peer)
    {
        return refusal.into();
    }
    let _ = (me, peer);
    close_reason
}
