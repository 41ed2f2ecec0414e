//! [`Credentials`]: the optional shared secret and certificates with which members authenticate
//! each other, and the certificate for clients.

mod client_secrets;
pub(crate) mod handshake;
pub(crate) mod reload;
pub(crate) mod tls;

use std::path::PathBuf;

use clap::Args;
use quorate::Tcp;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::health::Findings;
#[cfg(feature = "tls")]
use quorate::transport::{Tls, TransportError};
use quorate_net::internal::Fingerprints;
use quorate_program::Explanation;

pub use self::client_secrets::ClientSecretOptions;
pub(crate) use self::client_secrets::refuse_shared_read_secret;
pub use self::reload::Reloader;
use self::tls::ListenerTls;

/// The flags for the members' credentials, and for the certificate that clients see.
#[derive(Clone, Default, Debug, Args)]
#[command(next_help_heading = "TLS and the members' secret")]
#[non_exhaustive]
pub struct CredentialOptions {
    /// This node's PEM certificate, for the name node-ID.CLUSTER.quorate. Enables TLS between
    /// members.
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    pub tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The certificate of the CA that signs the members' certificates. SIGHUP reloads all three
    /// files.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
    /// Expects the members' certificates to name the host or IP address at which each is dialled,
    /// instead of node-ID.CLUSTER.quorate. Use it with --seeds, which assigns IDs at run time.
    /// Every certificate of --tls-ca then passes as any member's. The same on every node.
    #[arg(long, requires = "tls_cert")]
    pub tls_verify_hosts: bool,
    /// Also connects to members without TLS, while a running cluster moves to TLS. Restart one node
    /// at a time with this flag, and then one node at a time without it.
    #[arg(long, requires = "tls_cert")]
    pub tls_optional: bool,
    /// A file with a secret of at least 16 bytes that all members share. The secret authenticates
    /// members, and encrypts their traffic. A further line `accept: SECRET` adds an accepted secret,
    /// for rotation. SIGHUP reloads the file.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Also connects to members without a secret, while a running cluster gains its first secret.
    /// Restart one node at a time with this flag, and then one node at a time without it.
    #[arg(long, requires = "secret_file")]
    pub secret_optional: bool,
    /// The PEM certificate for clients, for the name or IP address at which they reach this node.
    /// With it, --client-listen accepts only TLS. May be the file of --tls-cert, if that
    /// certificate also has this name. SIGHUP reloads the file.
    #[arg(long, value_name = "FILE", requires = "client_tls_key")]
    pub client_tls_cert: Option<PathBuf>,
    /// The private key of --client-tls-cert.
    #[arg(long, value_name = "FILE", requires = "client_tls_cert")]
    pub client_tls_key: Option<PathBuf>,
    /// The certificate of the CA that clients trust. SIGHUP then refuses a --client-tls-cert that
    /// this CA has not signed. By default --tls-ca, if --client-tls-cert is the file of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "client_tls_cert")]
    pub client_tls_issuer: Option<PathBuf>,
    /// The files with the CAs of clients' certificates, and the permission that each CA grants.
    #[arg(skip)]
    pub client_authorities: Vec<(Permission, PathBuf)>,
}

/// The loaded credentials of a member. Clones share them, so a reload reaches all ports.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The secret that the members share.
    pub(crate) secret: Option<Secret>,
    /// Whether members without a secret are accepted too.
    pub(crate) is_secret_optional: bool,
    #[cfg(feature = "tls")]
    tls: Option<Tls>,
    client_tls: Option<ListenerTls>,
    reloader: Reloader,
}

impl CredentialOptions {
    /// Reads the files, and adds them to `reloader`. An error names the file and the fault.
    pub fn load(&self, reloader: Reloader) -> Result<Credentials, Explanation> {
        let load = |path| reloader.load_secret("--secret-file", path);
        let secret = self.secret_file.as_deref().map(load).transpose()?;
        if let Some(secret) = &secret {
            reloader.rank(Permission::Administer, Fingerprints::of(secret));
        }
        #[cfg(feature = "tls")]
        {
            let tls = self
                .load_member_tls(&reloader)
                .map_err(|error| error.to_string())?;
            let client_tls = self
                .load_client_tls(&reloader)
                .map_err(|error| error.to_string())?;
            Ok(Credentials {
                secret,
                is_secret_optional: self.secret_optional,
                tls,
                client_tls,
                reloader,
            })
        }
        #[cfg(not(feature = "tls"))]
        match [
            ("--tls-cert", &self.tls_cert),
            ("--client-tls-cert", &self.client_tls_cert),
        ]
        .into_iter()
        .find(|(_, file)| file.is_some())
        {
            None => Ok(Credentials {
                secret,
                is_secret_optional: self.secret_optional,
                client_tls: None,
                reloader,
            }),
            Some((option, _)) => Err(Explanation::new("this program was built without TLS")
                .with_remedy(format!(
                    "build it with the feature tls, or leave {option} out"
                ))),
        }
    }
}

#[cfg(feature = "tls")]
impl CredentialOptions {
    fn load_member_tls(&self, reloader: &Reloader) -> Result<Option<Tls>, TransportError> {
        let (Some(certificate), Some(key), Some(authority)) =
            (&self.tls_cert, &self.tls_key, &self.tls_ca)
        else {
            return Ok(None);
        };
        let mut tls = Tls::from_files(certificate, key, authority)?;
        if self.tls_verify_hosts {
            tls = tls.naming_hosts();
        }
        if self.tls_optional {
            tls = tls.optional();
        }
        let shared = tls.clone();
        add_certificate(reloader, "members", move || shared.reload());
        Ok(Some(tls))
    }

    fn load_client_tls(&self, reloader: &Reloader) -> Result<Option<ListenerTls>, TransportError> {
        let (Some(certificate), Some(key)) = (&self.client_tls_cert, &self.client_tls_key) else {
            return Ok(None);
        };
        // If clients see the members' certificate, the members' CA has issued it.
        let members_authority = if self.tls_cert == self.client_tls_cert {
            self.tls_ca.as_ref()
        } else {
            None
        };
        let mut tls = ListenerTls::from_files(certificate, key)?;
        if let Some(issuer) = self.client_tls_issuer.as_ref().or(members_authority) {
            tls = tls.issued_by(issuer)?;
        }
        for (permission, authority) in &self.client_authorities {
            tls = tls.admit(*permission, authority)?;
        }
        let shared = tls.clone();
        add_certificate(reloader, "clients", move || shared.reload());
        Ok(Some(tls))
    }
}

#[cfg(feature = "tls")]
fn add_certificate(
    reloader: &Reloader,
    audience: &'static str,
    reload: impl Fn() -> Result<(), TransportError> + Send + 'static,
) {
    reloader.add(audience, move || {
        reload().map_err(|error| error.to_string())?;
        Ok(format!("its certificate for {audience} was read again"))
    });
}

impl Credentials {
    /// Returns the TLS configuration of the ports for clients.
    pub const fn client_tls(&self) -> Option<&ListenerTls> {
        self.client_tls.as_ref()
    }

    /// Returns the reloader of these credentials. Add the program's own secrets to it.
    pub const fn reloader(&self) -> &Reloader {
        &self.reloader
    }

    /// Returns whether peers must authenticate.
    pub const fn are_required(&self) -> bool {
        #[cfg(feature = "tls")]
        if matches!(&self.tls, Some(tls) if !tls.is_optional()) {
            return true;
        }
        self.requires_secret()
    }

    /// Returns whether other members must know the secret.
    pub(crate) const fn requires_secret(&self) -> bool {
        self.secret.is_some() && !self.is_secret_optional
    }

    /// Adds the secret and the certificates to `transport`.
    pub fn secure(&self, mut transport: Tcp) -> Tcp {
        if let Some(secret) = self.secret.clone() {
            transport = if self.is_secret_optional {
                transport.with_optional_secret(secret)
            } else {
                transport.with_secret(secret)
            };
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            transport = transport.with_tls(tls);
        }
        transport
    }

    /// Adds TLS to `access`, if there is a certificate for clients. Also tells it the members'
    /// secret, which clients must not share.
    pub fn secure_clients(&self, mut access: ClientAccess) -> ClientAccess {
        if let Some(secret) = &self.secret {
            access = access.members_secret(secret);
        }
        match &self.client_tls {
            None => access,
            #[cfg(feature = "tls")]
            Some(tls) => access.tls(tls.clone()),
            #[cfg(not(feature = "tls"))]
            Some(none) => match *none {},
        }
    }

    /// Returns the health check that reports failed reloads and the certificate for clients. The
    /// transport reports its own certificates.
    pub fn health_check(&self) -> impl Fn(&mut Findings) + Send + Sync + use<> {
        let reloader = self.reloader.clone();
        let client_tls = self.client_tls.clone();
        move |findings| {
            reloader.check_health(findings);
            if let Some(tls) = &client_tls {
                tls.check_health(findings);
            }
        }
    }
}
