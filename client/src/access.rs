//! [`ClientAccess`]: which clients a member admits, and what each may do.

use std::fmt;
use std::io;

use credentials::{Key, Secret, Socket};
use tokio::net::TcpStream;

#[cfg(feature = "tls")]
use crate::listener_tls::ListenerTls;
#[cfg(feature = "tls")]
use crate::wire::MAGIC;

/// What a client may do. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
#[doc(alias = "role")]
pub enum Permission {
    /// Run queries, and read the cluster's status and members.
    Read,
    /// Also apply commands.
    Write,
    /// Also change the members, hand over the leadership, and take snapshots and backups.
    Administer,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Administer => "administer",
        })
    }
}

/// Which clients a member's [`ClientListener`](crate::ClientListener) admits, and what each may do.
///
/// By default there is no secret, and every client reads and writes; none administers. The first secret closes the listener to clients without
/// one.
///
/// ```no_run
/// # use consensus_api::Queryable;
/// use quorate_client::{ClientAccess, ClientListenerConfig, Permission, Secret};
///
/// # async fn open<S: Queryable>(node: node::Node<S, ()>) -> Result<(), Box<dyn std::error::Error>> {
/// let access = ClientAccess::default()
///     .secret(Permission::Write, Secret::from_file("/etc/orders/service.secret")?)
///     .secret(Permission::Administer, Secret::from_file("/etc/orders/operator.secret")?);
/// let listener = ClientListenerConfig::default().open_with_access("0.0.0.0:6400", node, access).await?;
/// # Ok(()) }
/// ```
///
/// A secret keeps out clients that do not know it. It is never sent. It does not protect against an attacker who can modify connections:
/// nothing after the greeting is authenticated, and nothing is encrypted. Where that matters, use TLS (feature `tls`).
#[derive(Clone, Default, Debug)]
pub struct ClientAccess {
    secrets: Vec<(Permission, Secret)>,
    /// What clients without a secret may do, if that was set.
    anonymous: Option<Permission>,
    #[cfg(feature = "tls")]
    tls: Option<ListenerTls>,
}

#[cfg(feature = "tls")]
const DEMANDS_TLS: &str = "it demands TLS; give the client the certificate of its authority";

impl ClientAccess {
    /// Admits clients that know this secret. Give each permission a secret of its own. A permission can have several, so that secrets can
    /// be replaced without an interruption.
    #[must_use]
    pub fn secret(mut self, permission: Permission, secret: Secret) -> Self {
        self.secrets.push((permission, secret));
        self
    }

    /// Also admits clients without a secret, and lets them do this. Useful while a running service gets its first secrets, or where only
    /// operators reach the listener.
    #[must_use]
    pub fn anonymous(mut self, permission: Permission) -> Self {
        self.anonymous = Some(permission);
        self
    }

    /// Demands TLS of every client. It also admits clients by certificates, if [`ListenerTls::admit`] says so.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(self, tls: ListenerTls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Whether every client that reaches the listener can do this.
    pub(crate) fn is_open_to(&self, permission: Permission) -> bool {
        self.of_strangers() >= Some(permission)
    }

    /// What a client may do without secret and certificate.
    fn of_strangers(&self) -> Option<Permission> {
        #[cfg(feature = "tls")]
        let knows_none = self.secrets.is_empty() && !self.tls.as_ref().is_some_and(ListenerTls::admits);
        #[cfg(not(feature = "tls"))]
        let knows_none = self.secrets.is_empty();
        self.anonymous.or_else(|| knows_none.then_some(Permission::Write))
    }

    /// Secures an accepted connection. Without TLS where it is demanded, it is returned as it is, so that the greeting can refuse it with a
    /// reason.
    #[cfg_attr(not(feature = "tls"), allow(clippy::unused_async, reason = "with TLS there is more to do"))]
    pub(crate) async fn secure(&self, stream: TcpStream) -> io::Result<Socket> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first[0] != MAGIC[0] {
                return tls.answer(stream).await.map(Socket::Tls);
            }
        }
        Ok(Socket::Plain(stream))
    }

    /// What this client may do without a secret, or why it is refused.
    #[cfg_attr(not(feature = "tls"), allow(clippy::unnecessary_wraps, reason = "TLS may be demanded"))]
    pub(crate) fn without_secret(&self, socket: &Socket) -> Result<Option<Permission>, &'static str> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let Socket::Tls(stream) = socket else { return Err(DEMANDS_TLS) };
            return Ok(tls.permission(stream).max(self.of_strangers()));
        }
        let _ = socket;
        Ok(self.of_strangers())
    }

    /// What a client with this proof may do, and the key to answer with. The same secret may have been given for several permissions.
    pub(crate) fn proven(&self, proof: &[u8], hello: &[u8], challenge: &[u8]) -> Option<(Permission, &Key)> {
        let proven = self.secrets.iter().filter_map(|(permission, secret)| {
            secret.proven(proof, hello, challenge).map(|key| (*permission, key))
        });
        proven.max_by_key(|(permission, _)| *permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_secret_closes_the_listener() {
        let open = ClientAccess::default();
        assert_eq!(
            (open.of_strangers(), open.is_open_to(Permission::Write)),
            (Some(Permission::Write), true)
        );
        let closed = open.secret(Permission::Read, Secret::new([1; 32]).unwrap());
        assert_eq!((closed.of_strangers(), closed.is_open_to(Permission::Write)), (None, false));
        let readable = closed.anonymous(Permission::Read);
        assert_eq!(
            (readable.of_strangers(), readable.is_open_to(Permission::Write)),
            (Some(Permission::Read), false)
        );
    }
}
