//! [`Credentials`]: the optional shared secret and certificates with which members authenticate
//! each other, and the certificate for clients.

use std::path::{Path, PathBuf};
#[cfg(not(feature = "tls"))]
use std::{future::Ready, io};

use clap::Args;
use quorate::Tcp;
#[cfg(not(feature = "tls"))]
use quorate::client::Permission;
use quorate::client::{ClientAccess, Secret};
use quorate::health::Findings;
#[cfg(not(feature = "tls"))]
use quorate::transport::Address;
#[cfg(feature = "tls")]
use quorate::transport::{Tls, TransportError};
#[cfg(not(feature = "tls"))]
use tokio::net::TcpStream;

use crate::reload::Reloader;

/// The command-line options for credentials.
#[derive(Clone, Debug, Args)]
pub(crate) struct Credentials {
    /// This member's PEM certificate, for the name node-ID.CLUSTER.quorate. Enables TLS between
    /// members.
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    pub tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The certificate of the CA that signs the members' certificates. SIGHUP reloads all 3 files.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
    /// Expects the members' certificates to name the host or IP address at which each is dialled,
    /// instead of node-ID.CLUSTER.quorate. Use it with --seeds, which assigns IDs at run time.
    /// Every certificate of --tls-ca then passes as any member's. The same on every member.
    #[arg(long, requires = "tls_cert")]
    pub tls_verify_hosts: bool,
    /// A file with a secret of at least 16 bytes that all members share. The secret authenticates
    /// members, and encrypts only gossip. A further line `accept: SECRET` adds an accepted secret,
    /// for rotation. SIGHUP reloads the file.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The PEM certificate for clients, for the name or IP address at which they reach this member.
    /// With it, --client-listen accepts only TLS. May be the file of --tls-cert, if that
    /// certificate also has this name. SIGHUP reloads the file.
    #[arg(long, value_name = "FILE", requires_all = ["client_tls_key", "encrypted"])]
    pub client_tls_cert: Option<PathBuf>,
    /// The private key of --client-tls-cert.
    #[arg(long, value_name = "FILE", requires = "client_tls_cert")]
    pub client_tls_key: Option<PathBuf>,
    /// The certificate of the CA that clients trust. SIGHUP then refuses a --client-tls-cert that
    /// this CA has not signed. By default --tls-ca, if --client-tls-cert is the file of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "client_tls_cert")]
    pub client_tls_issuer: Option<PathBuf>,
}

/// The loaded credentials of a member.
#[derive(Clone, Default, Debug)]
pub(crate) struct LoadedCredentials {
    /// The secret that the members share.
    pub secret: Option<Secret>,
    #[cfg(feature = "tls")]
    tls: Option<Tls>,
    /// The TLS configuration of the ports for clients.
    pub client_tls: Option<ListenerTls>,
    /// Reloads these credentials, and the passwords and secrets for clients.
    pub reloader: Reloader,
}

#[cfg(feature = "tls")]
pub(crate) use quorate::client::{ClientTls, ListenerTls};

/// An uninhabited placeholder for `quorate::client::ListenerTls`, in builds without the feature
/// `tls`.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub(crate) enum ListenerTls {}

#[cfg(not(feature = "tls"))]
impl ListenerTls {
    pub(crate) fn accept(
        &self,
        _: TcpStream,
    ) -> Ready<io::Result<(TcpStream, Option<Permission>)>> {
        match *self {}
    }

    pub(crate) const fn check_health(&self, _: &mut Findings) {
        match *self {}
    }

    pub(crate) fn accept_http(self, _: TcpStream) -> Ready<io::Result<TcpStream>> {
        match self {}
    }
}

/// An uninhabited placeholder for `quorate::client::ClientTls`, in builds without the feature
/// `tls`.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub(crate) enum ClientTls {}

#[cfg(not(feature = "tls"))]
impl ClientTls {
    pub(crate) fn connect(&self, _: TcpStream, _: &Address) -> Ready<Result<TcpStream, String>> {
        match *self {}
    }
}

/// Returns a client's TLS configuration that trusts the CA certificate in the file `authority`.
/// Fails if the file is invalid, or if this build has no TLS.
pub(crate) fn client_tls_from(authority: &Path) -> Result<ClientTls, String> {
    #[cfg(feature = "tls")]
    return ClientTls::from_file(authority).map_err(|error| error.to_string());
    #[cfg(not(feature = "tls"))]
    Err(format!(
        "this kv was built without TLS, and cannot use {}",
        authority.display()
    ))
}

impl Credentials {
    /// Reads the files. An error names the file and the fault.
    pub(crate) fn load(&self) -> Result<LoadedCredentials, String> {
        let secret = self.secret_file.as_ref().map(Secret::from_file).transpose();
        let secret = secret.map_err(|error| error.to_string())?;
        let reloader = Reloader::default();
        if let Some(secret) = &secret {
            reloader.add_secret("--secret-file", secret.clone());
        }
        #[cfg(feature = "tls")]
        {
            let tls = self
                .load_member_tls(&reloader)
                .map_err(|error| error.to_string())?;
            let client_tls = self
                .load_client_tls(&reloader)
                .map_err(|error| error.to_string())?;
            Ok(LoadedCredentials {
                secret,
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
            None => Ok(LoadedCredentials {
                secret,
                client_tls: None,
                reloader,
            }),
            Some((option, _)) => Err(format!(
                "this kv was built without TLS; build it with the feature tls, or leave {option} out"
            )),
        }
    }
}

#[cfg(feature = "tls")]
impl Credentials {
    fn load_member_tls(&self, reloader: &Reloader) -> Result<Option<Tls>, TransportError> {
        let (Some(certificate), Some(key), Some(authority)) =
            (&self.tls_cert, &self.tls_key, &self.tls_ca)
        else {
            return Ok(None);
        };
        let tls = Tls::from_files(certificate, key, authority)?;
        let tls = if self.tls_verify_hosts {
            tls.naming_hosts()
        } else {
            tls
        };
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

impl LoadedCredentials {
    /// Returns whether peers must authenticate.
    pub(crate) const fn are_required(&self) -> bool {
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            return true;
        }
        self.secret.is_some()
    }

    /// Adds the secret and the certificates to `transport`.
    pub(crate) fn secure(self, mut transport: Tcp) -> Tcp {
        if let Some(secret) = self.secret {
            transport = transport.with_secret(secret);
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            transport = transport.with_tls(tls);
        }
        transport
    }

    /// Adds TLS to `access`, if there is a certificate for clients.
    pub(crate) fn secure_clients(&self, access: ClientAccess) -> ClientAccess {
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
    pub(crate) fn health_check(&self) -> impl Fn(&mut Findings) + Send + Sync + use<> {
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
