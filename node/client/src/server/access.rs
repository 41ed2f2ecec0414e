//! [`ClientAccess`]: authentication and authorization of a listener's clients.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_consensus_api::health::{Condition, Findings};
use quorate_net::internal::{Changes, Exposure, Fingerprints, Grant, Port, PortRule, Ranking};
use quorate_net::noise::{self, Accepted};
use quorate_net::{ByteStream, Incoming, Key, RefusalLog, Secret, Socket};

use crate::protocol::permission::Permission;
#[cfg(feature = "tls")]
use crate::server::tls::ListenerTls;

/// The access policy of a [`ClientListener`](crate::ClientListener): which clients are admitted,
/// and with which [`Permission`].
///
/// By default there is no secret: every client may read and write, and no client may administer.
/// Once a secret is added, clients without a secret are refused. A listener that other machines can
/// reach does not open while clients without a credential may read, unless the policy is
/// [`insecure`](Self::insecure).
///
/// ```no_run
/// # use quorate_consensus_api::Queryable;
/// use quorate::client::{ClientAccess, Permission, Secret};
/// use quorate::config::ClientListenerConfig;
/// use tokio::net::TcpListener;
///
/// # async fn open<S: Queryable>(node: quorate_node::Node<S, ()>) -> Result<(), Box<dyn std::error::Error>> {
/// let access = ClientAccess::default()
///     .secret(Permission::Write, Secret::from_file("/etc/orders/service.secret")?)
///     .secret(Permission::Administer, Secret::from_file("/etc/orders/operator.secret")?);
/// let socket = TcpListener::bind("0.0.0.0:6400").await?;
/// let listener = ClientListenerConfig::default().serve(socket, node, access)?;
/// # Ok(()) }
/// ```
///
/// A secret is never sent. It authenticates both sides, and encrypts the connection.
#[derive(Clone, Debug)]
pub struct ClientAccess {
    secrets: Vec<(Permission, Secret)>,
    /// These secrets, and that of the members.
    ranking: Ranking<Permission>,
    /// Permission of clients without credentials, if set explicitly.
    anonymous: Option<Permission>,
    pub(crate) refuses_old_clients: bool,
    #[cfg(feature = "tls")]
    tls: Option<ListenerTls>,
    /// The description of the credential for each permission, for error messages.
    credential_names: BTreeMap<Permission, String>,
    /// The setting that adds a secret, for messages about a port without a secret.
    secret_option: Option<String>,
    rule: PortRule,
    refusals: Arc<RefusalLog>,
}

impl Default for ClientAccess {
    fn default() -> Self {
        Self {
            secrets: Vec::new(),
            ranking: Ranking::default(),
            anonymous: None,
            refuses_old_clients: false,
            #[cfg(feature = "tls")]
            tls: None,
            credential_names: BTreeMap::new(),
            secret_option: None,
            rule: PortRule::default(),
            refusals: Arc::new(RefusalLog::new("the client port")),
        }
    }
}

#[cfg(feature = "tls")]
const DEMANDS_TLS: &str = "it demands TLS; give the client the certificate of its authority";

impl ClientAccess {
    /// Grants `permission` to clients that know `secret`. Use a different secret for each
    /// permission. A permission can have several secrets. Keep a clone of `secret` to
    /// [rotate](Secret#rotation) it without a restart. A reload fails if it adds a secret of
    /// another permission.
    #[must_use]
    pub fn secret(mut self, permission: Permission, secret: Secret) -> Self {
        self.ranking.add(permission, Fingerprints::of(&secret));
        self.secrets.push((permission, secret));
        self
    }

    /// Names the secret of the transport, which clients that only read or write must not know. A
    /// reload then fails if it would give them that secret. This admits no further client.
    #[must_use]
    pub fn members_secret(mut self, secret: &Secret) -> Self {
        self.ranking
            .add(Permission::Administer, Fingerprints::of(secret));
        self
    }

    /// Grants `permission` to clients without a secret. Useful while a running service gets its
    /// first secrets, or where only operators can reach the listener. Beyond loopback, the policy
    /// must also be [`insecure`](Self::insecure).
    #[must_use]
    pub fn anonymous(mut self, permission: Permission) -> Self {
        self.anonymous = Some(permission);
        self
    }

    /// Serves other machines although clients without a credential have a permission. The listener
    /// logs that, and reports the problem `insecure`. Secrets and certificates keep their effect.
    #[must_use]
    pub const fn insecure(mut self, insecure: bool) -> Self {
        self.rule.insecure = insecure;
        self
    }

    /// Lets other machines send their secrets to an HTTP gateway without TLS, for example from a
    /// proxy that terminates TLS. Clients must still authenticate. The client port never receives a
    /// secret, so it does not need this.
    #[must_use]
    pub const fn plaintext_passwords(mut self, plaintext_passwords: bool) -> Self {
        self.rule.plaintext_passwords = plaintext_passwords;
        self
    }

    /// Requires TLS of every client. Client certificates grant the permissions that were set with
    /// [`ListenerTls::admit`].
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(self, tls: ListenerTls) -> Self {
        Self {
            tls: Some(tls),
            ..self
        }
    }

    /// Refuses the secrets of clients of release 0.1.3, which encrypt nothing. A new cluster always
    /// refuses them. A cluster that began on an earlier release accepts them by default, and then
    /// reports the problem `old_client`.
    #[must_use]
    pub const fn refuse_old_clients(mut self, refuses: bool) -> Self {
        self.refuses_old_clients = refuses;
        self
    }

    /// Tells a client that lacks `permission` which credential it needs. `name` is a noun phrase,
    /// such as "the secret in the member's --admin-secret-file".
    #[must_use]
    pub fn credential_name(mut self, permission: Permission, name: impl Into<String>) -> Self {
        self.credential_names.insert(permission, name.into());
        self
    }

    /// Names the setting of your program that adds a secret, such as `--secret-file`. Messages
    /// about a port without a credential then name that setting instead of this type.
    #[must_use]
    pub fn secret_option(mut self, name: impl Into<String>) -> Self {
        self.secret_option = Some(name.into());
        self
    }

    /// Returns the step that protects a port with this policy.
    fn open_port_remedy(&self) -> String {
        let option = self.secret_option.as_deref();
        let option = option.unwrap_or("`ClientAccess::secret`");
        if self.anonymous.is_some() {
            format!("pass client.secret to {option}, and give anonymous clients no permission")
        } else {
            format!("pass client.secret to {option}")
        }
    }

    /// Refuses `incoming` if other machines would have the permission `lowest` without a
    /// credential. Returns the health problem of a port that is open by choice.
    pub(crate) fn admit_port(
        &self,
        incoming: &Incoming,
        lowest: Permission,
    ) -> io::Result<Option<Condition>> {
        let exposure = Exposure::open_if(self.is_open_to(lowest));
        let remedy = self.open_port_remedy();
        self.rule
            .admit(&Port::of("the client port", incoming, exposure, remedy))
    }

    /// Returns the reason for refusing a call that needs `required` to a client that has only
    /// `granted`.
    pub(crate) fn denial(&self, granted: Permission, required: Permission) -> String {
        let name = self.credential_for(required);
        format!("this client may {granted}, not {required}; give it {name}")
    }

    /// Returns the [name of the credential](Self::credential_name) that grants `permission`.
    pub fn credential_for(&self, permission: Permission) -> &str {
        self.credential_names.get(&permission).map_or(
            "a secret or certificate to which the member grants that permission",
            String::as_str,
        )
    }

    /// Logs a refused handshake, with a rate limit for each source address and `cause`.
    pub(crate) fn log_refusal(&self, from: Option<SocketAddr>, cause: &'static str, reason: &str) {
        self.refusals.record(from, cause, reason);
    }

    /// Adds the certificates in use and any shared secret to a health check.
    pub(crate) fn check_health(&self, findings: &mut Findings) {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            tls.check_health(findings);
        }
        self.ranking.check_health(findings);
    }

    /// Returns a lower and a higher permission that accept the same secret, if any do. The clients
    /// of the lower permission then have the higher permission. The
    /// [members' secret](Self::members_secret) counts as a secret that administers.
    pub fn shared_secret(&self) -> Option<[Permission; 2]> {
        self.ranking.shared()
    }

    /// Returns whether every client that reaches the listener has `permission`.
    pub fn is_open_to(&self, permission: Permission) -> bool {
        self.anonymous_permission() >= Some(permission)
    }

    /// Returns the permission of a client that has neither secret nor certificate.
    fn anonymous_permission(&self) -> Option<Permission> {
        #[cfg(feature = "tls")]
        let has_no_credentials =
            self.secrets.is_empty() && !self.tls.as_ref().is_some_and(ListenerTls::admits);
        #[cfg(not(feature = "tls"))]
        let has_no_credentials = self.secrets.is_empty();
        match self.anonymous {
            None if has_no_credentials => Some(Permission::Write),
            configured => configured,
        }
    }

    /// Runs the TLS handshake on an accepted connection, if TLS is configured. A plaintext
    /// connection is returned unchanged, so that the protocol handshake can refuse the client with
    /// a reason.
    #[cfg_attr(
        not(feature = "tls"),
        allow(
            clippy::unused_async,
            clippy::unused_async_trait_impl,
            reason = "with TLS there is more to do"
        )
    )]
    pub(crate) async fn secure(&self, stream: ByteStream) -> io::Result<Socket<ByteStream>> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let accepted = tls.secure(stream).await;
            return accepted.map_err(|error| self.refusals.record_accept(error));
        }
        Ok(Socket::Plain(stream))
    }

    /// Returns the permission that the client has without a secret and the grant of its
    /// certificate, or the reason for refusing the client.
    #[cfg_attr(
        not(feature = "tls"),
        allow(clippy::unnecessary_wraps, reason = "TLS may be demanded")
    )]
    pub(crate) fn without_secret(
        &self,
        socket: &Socket<ByteStream>,
    ) -> Result<(Option<Permission>, Grant), &'static str> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let Socket::Tls(stream) = socket else {
                return Err(DEMANDS_TLS);
            };
            let (permission, grant) = tls.permission(stream);
            return Ok((permission.max(self.anonymous_permission()), grant));
        }
        let _ = socket;
        Ok((self.anonymous_permission(), Grant::default()))
    }

    /// Returns a grant that lasts while `permission` is the highest permission of `key`.
    pub(crate) fn grant(&self, key: Key, permission: Permission) -> Grant {
        let secrets = self.secrets.clone();
        let changes = self.secrets.iter().map(|(_, secret)| Changes::of(secret));
        Grant::new(changes, move || {
            let accepting = secrets
                .iter()
                .filter(|(_, it)| it.accepted_keys().contains(&key));
            accepting.map(|(granted, _)| *granted).max() == Some(permission)
        })
    }

    /// Responds to a client's Noise message. Also returns the highest permission of the matching
    /// secrets.
    pub(crate) fn respond(
        &self,
        prologue: &[&[u8]],
        request: &[u8],
    ) -> io::Result<Option<(Permission, Accepted)>> {
        let mut highest = None;
        for (permission, secret) in &self.secrets {
            if highest.as_ref().is_none_or(|(found, _)| found < permission)
                && let Some(accepted) = noise::respond(secret, prologue, request)?
            {
                highest = Some((*permission, accepted));
            }
        }
        Ok(highest)
    }

    /// Verifies a client's proof. Returns the highest permission of the matching secrets, and the
    /// key for the server's own proof.
    pub(crate) fn proven(
        &self,
        proof: &[u8],
        hello: &[u8],
        challenge: &[u8],
    ) -> Option<(Permission, Key)> {
        let proven = self.secrets.iter().filter_map(|(permission, secret)| {
            secret
                .verify(proof, hello, challenge)
                .map(|key| (*permission, key))
        });
        proven.max_by_key(|(permission, _)| *permission)
    }
}

/// A [`ClientAccess`] for a port that serves HTTP, such as the JSON gateway of `quorate-service`.
#[derive(Debug)]
pub struct HttpAccess(ClientAccess);

impl HttpAccess {
    /// Creates the policy of `port`, such as "the gateway", with its own log of refusals.
    pub fn new(access: ClientAccess, port: &'static str) -> Self {
        let refusals = Arc::new(RefusalLog::new(port));
        Self(ClientAccess { refusals, ..access })
    }

    /// Returns the policy that this port shares with the client port.
    pub const fn shared(&self) -> &ClientAccess {
        &self.0
    }

    /// Returns what the port would give away to other machines.
    pub fn exposure(&self) -> Exposure {
        Exposure {
            is_open: self.0.is_open_to(Permission::Read),
            has_plaintext_passwords: self.has_secrets() && !self.has_tls(),
        }
    }

    /// Applies the rule of all ports to the port `name`. Returns the health problem of a port that
    /// is open by choice.
    ///
    /// # Errors
    /// If the port must not serve other machines.
    pub fn admit_port(&self, name: &str, address: SocketAddr) -> io::Result<Option<Condition>> {
        let port = Port::at(name, address, self.exposure(), self.0.open_port_remedy());
        self.0.rule.admit(&port)
    }

    /// Logs a refused request, with a rate limit for each source address and `cause`.
    pub fn log_refusal(&self, from: Option<SocketAddr>, cause: &'static str, reason: &str) {
        self.0.log_refusal(from, cause, reason);
    }

    /// Returns whether any secret is configured.
    pub fn has_secrets(&self) -> bool {
        !self.0.secrets.is_empty()
    }

    /// Returns whether clients must use TLS.
    pub const fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        let has_tls = self.0.tls.is_some();
        #[cfg(not(feature = "tls"))]
        let has_tls = false;
        has_tls
    }

    /// Runs the TLS handshake with the ALPN `protocols`, if TLS is configured. Also returns the
    /// permission that the client has without a secret, and the grant of its certificate. A plaintext
    /// connection is returned unchanged, so that the caller can refuse the client with a reason.
    #[cfg_attr(
        not(feature = "tls"),
        allow(
            unused_variables,
            clippy::unused_async,
            clippy::unused_async_trait_impl,
            reason = "with TLS there is more to do"
        )
    )]
    pub async fn secure(
        &self,
        stream: ByteStream,
        protocols: &[&str],
    ) -> io::Result<(Socket<ByteStream>, Option<Permission>, Grant)> {
        #[cfg(not(feature = "tls"))]
        let socket = Socket::Plain(stream);
        #[cfg(feature = "tls")]
        let socket = match &self.0.tls {
            Some(tls) => {
                let accepted = tls.secure_http(stream, protocols).await;
                accepted.map_err(|error| self.0.refusals.record_accept(error))?
            }
            None => Socket::Plain(stream),
        };
        let (permission, grant) = self.0.without_secret(&socket).unwrap_or_default();
        Ok((socket, permission, grant))
    }

    /// Returns the highest permission of `secret`, and its grant. The comparison takes constant time,
    /// because it verifies a proof of `secret`.
    pub fn permission_of(&self, secret: &[u8]) -> Option<(Permission, Grant)> {
        let key = Secret::new(secret).ok()?.proving_key();
        let proof = key.proof(quorate_net::Side::Caller, &[], &[]);
        let (permission, _) = self.0.proven(&proof, &[], &[])?;
        Some((permission, self.0.grant(key, permission)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_port_remedy_names_option_of_program() {
        assert_eq!(
            ClientAccess::default().open_port_remedy(),
            "pass client.secret to `ClientAccess::secret`"
        );
        assert_eq!(
            ClientAccess::default()
                .secret_option("--secret")
                .open_port_remedy(),
            "pass client.secret to --secret"
        );
    }

    #[test]
    fn secret_of_two_permissions_is_problem_at_start_and_refused_later() {
        for (initial, is_shared) in [(2, false), (1, true)] {
            let [writers, operators] = [1, initial].map(|byte| Secret::new([byte; 32]).unwrap());
            let access = ClientAccess::default()
                .secret(Permission::Administer, operators.clone())
                .secret(Permission::Write, writers.clone());
            writers.replace(&[3; 32], &[]).unwrap();
            let replaced = operators.replace(&[4; 32], &[&[3; 32]]);
            assert_eq!(replaced.is_ok(), is_shared, "{replaced:?}");
            let mut findings = Findings::default();
            access.check_health(&mut findings);
            assert_eq!(findings.conditions.len(), usize::from(is_shared));
        }
    }

    #[test]
    fn first_secret_disables_anonymous_access() {
        let open = ClientAccess::default();
        assert_eq!(
            (
                open.anonymous_permission(),
                open.is_open_to(Permission::Write)
            ),
            (Some(Permission::Write), true)
        );
        let closed = open.secret(Permission::Read, Secret::new([1; 32]).unwrap());
        assert_eq!(
            (
                closed.anonymous_permission(),
                closed.is_open_to(Permission::Write)
            ),
            (None, false)
        );
        let readable = closed.anonymous(Permission::Read);
        assert_eq!(
            (
                readable.anonymous_permission(),
                readable.is_open_to(Permission::Write)
            ),
            (Some(Permission::Read), false)
        );
    }
}
