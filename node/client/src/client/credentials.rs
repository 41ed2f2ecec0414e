//! [`ClientCredentials`]: the secret, the TLS settings and the dialer of a client.

use quorate_net::{ByteStream, Dialer, Secret, SharedDialer, Socket};

#[cfg(feature = "tls")]
use crate::client::tls::ClientTls;

/// The credentials with which a client authenticates itself and the members: a secret, TLS, or
/// both. The default has neither. The credentials also hold the client's [dialer](Self::dialer).
///
/// ```no_run
/// use quorate::client::{ClientCredentials, Remote, Secret};
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let credentials = ClientCredentials::default().secret(Secret::from_file("/etc/orders/service.secret")?);
/// let member = Remote::with_credentials("orders", "10.0.0.1:6400", credentials);
/// # Ok(()) }
/// ```
#[derive(Clone, Default, Debug)]
pub struct ClientCredentials {
    pub(crate) secret: Option<Secret>,
    pub(crate) dialer: SharedDialer,
    /// See [`for_admin`](Self::for_admin).
    pub(crate) is_admin: bool,
    #[cfg(feature = "tls")]
    tls: Option<ClientTls>,
}

impl ClientCredentials {
    /// Sets the shared secret. Client and member both prove that they know the secret.
    #[must_use]
    pub fn secret(self, secret: Secret) -> Self {
        Self {
            secret: Some(secret),
            ..self
        }
    }

    /// Connects with TLS.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(self, tls: ClientTls) -> Self {
        Self {
            tls: Some(tls),
            ..self
        }
    }

    /// Opens connections with `dialer` instead of TCP. The dialer alone interprets the members'
    /// addresses.
    #[must_use]
    pub fn dialer(self, dialer: impl Dialer) -> Self {
        Self {
            dialer: SharedDialer::new(dialer),
            ..self
        }
    }

    /// Selects the handshake that allows an empty cluster name.
    pub(crate) fn for_admin(self) -> Self {
        Self {
            is_admin: true,
            ..self
        }
    }

    /// Runs the TLS handshake with the member at `address`, if TLS is configured. The error is a
    /// message for the user.
    #[cfg_attr(
        not(feature = "tls"),
        allow(
            clippy::unused_async,
            clippy::unused_async_trait_impl,
            reason = "with TLS there is more to do"
        )
    )]
    pub(crate) async fn secure(
        &self,
        stream: ByteStream,
        address: &str,
    ) -> Result<Socket<ByteStream>, String> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return tls
                .handshake(stream, self.dialer.server_name(address))
                .await;
        }
        let _ = address;
        Ok(Socket::Plain(stream))
    }
}

impl From<Secret> for ClientCredentials {
    fn from(secret: Secret) -> Self {
        Self::default().secret(secret)
    }
}

#[cfg(feature = "tls")]
impl From<ClientTls> for ClientCredentials {
    fn from(tls: ClientTls) -> Self {
        Self::default().tls(tls)
    }
}
