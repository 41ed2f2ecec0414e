//! [`Credentials`]: the optional shared secret and certificates with which members authenticate each other, and the certificate for clients.

use std::path::{Path, PathBuf};
#[cfg(not(feature = "tls"))]
use std::{future::Ready, io};

use clap::Args;
use quorate::Tcp;
#[cfg(not(feature = "tls"))]
use quorate::client::Permission;
use quorate::client::{ClientAccess, Secret};
#[cfg(not(feature = "tls"))]
use quorate::transport::Address;
#[cfg(not(feature = "tls"))]
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};

use crate::console;

/// The command-line options for credentials.
#[derive(Clone, Debug, Args)]
pub(crate) struct Credentials {
    /// This member's PEM certificate, for the name node-ID.CLUSTER.quorate. Enables TLS between members.
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    pub tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The certificate of the CA that signs the members' certificates. SIGHUP reloads all 3 files.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
    /// A file with a secret of at least 16 bytes that all members share. The secret authenticates members, but encrypts nothing.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The PEM certificate for clients, for the name or IP address at which they reach this member. With it, --client-listen accepts only TLS.
    /// May be the file of --tls-cert, if that certificate also has this name. SIGHUP reloads the file.
    #[arg(long, value_name = "FILE", requires_all = ["client_tls_key", "encrypted"])]
    pub client_tls_cert: Option<PathBuf>,
    /// The private key of --client-tls-cert.
    #[arg(long, value_name = "FILE", requires = "client_tls_cert")]
    pub client_tls_key: Option<PathBuf>,
}

/// The loaded credentials of a member.
#[derive(Clone, Default, Debug)]
pub(crate) struct LoadedCredentials {
    /// The secret that the members share.
    pub secret: Option<Secret>,
    #[cfg(feature = "tls")]
    tls: Option<quorate::transport::Tls>,
    /// The TLS configuration of the ports for clients.
    pub client_tls: Option<ListenerTls>,
}

#[cfg(feature = "tls")]
pub(crate) use quorate::client::{ClientTls, ListenerTls};

/// An uninhabited placeholder for `quorate::client::ListenerTls`, in builds without the feature `tls`.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub(crate) enum ListenerTls {}

#[cfg(not(feature = "tls"))]
impl ListenerTls {
    pub(crate) fn accept(&self, _: TcpStream) -> Ready<io::Result<(TcpStream, Option<Permission>)>> {
        match *self {}
    }

    pub(crate) fn accept_http(self, _: TcpStream) -> Ready<io::Result<TcpStream>> {
        match self {}
    }
}

/// An uninhabited placeholder for `quorate::client::ClientTls`, in builds without the feature `tls`.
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
    Err(format!("this kv was built without TLS, and cannot use {}", authority.display()))
}

impl Credentials {
    /// Reads the files. An error names the file and the fault.
    pub(crate) fn load(&self) -> Result<LoadedCredentials, String> {
        let secret = self.secret_file.as_ref().map(Secret::from_file).transpose();
        let secret = secret.map_err(|error| error.to_string())?;
        #[cfg(feature = "tls")]
        {
            let tls = match (&self.tls_cert, &self.tls_key, &self.tls_ca) {
                (Some(certificate), Some(key), Some(authority)) => {
                    Some(quorate::transport::Tls::from_files(certificate, key, authority))
                }
                _ => None,
            };
            let client_tls = self.client_tls_cert.as_ref().zip(self.client_tls_key.as_ref());
            let client_tls = client_tls.map(|(certificate, key)| ListenerTls::from_files(certificate, key));
            Ok(LoadedCredentials {
                secret,
                tls: tls.transpose().map_err(|error| error.to_string())?,
                client_tls: client_tls.transpose().map_err(|error| error.to_string())?,
            })
        }
        #[cfg(not(feature = "tls"))]
        match [("--tls-cert", &self.tls_cert), ("--client-tls-cert", &self.client_tls_cert)]
            .into_iter()
            .find(|(_, file)| file.is_some())
        {
            None => Ok(LoadedCredentials { secret, client_tls: None }),
            Some((option, _)) => Err(format!(
                "this kv was built without TLS; build it with the feature tls, or leave {option} out"
            )),
        }
    }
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

    /// Spawns a task that reloads the certificates on every SIGHUP. Fails if the signal handler cannot be installed.
    pub(crate) fn reload_on_sighup(self, id: u64) -> Result<(), String> {
        let mut hangups = signal(SignalKind::hangup())
            .map_err(|error| format!("cannot install a signal handler: {error}"))?;
        tokio::spawn(async move {
            while hangups.recv().await.is_some() {
                let reloaded = self.reload();
                if reloaded.is_empty() {
                    console::print(format_args!("node {id}: there are no certificates to reload"));
                }
                for (audience, outcome) in reloaded {
                    match outcome {
                        Ok(()) => console::print(format_args!(
                            "node {id}: its certificate for {audience} was read again"
                        )),
                        Err(message) => console::warn(format_args!(
                            "node {id}: for {audience}: {message}; it keeps the previous credentials"
                        )),
                    }
                }
            }
        });
        Ok(())
    }

    /// Reloads each certificate. Returns the audience of each certificate ("members" or "clients") with the result.
    #[cfg_attr(
        not(feature = "tls"),
        allow(clippy::unused_self, reason = "with TLS there is something to read")
    )]
    fn reload(&self) -> Vec<(&'static str, Result<(), String>)> {
        #[cfg(feature = "tls")]
        {
            let members = self.tls.as_ref().map(|tls| ("members", tls.reload()));
            let clients = self.client_tls.as_ref().map(|tls| ("clients", tls.reload()));
            let reloaded = members.into_iter().chain(clients);
            reloaded
                .map(|(audience, outcome)| (audience, outcome.map_err(|error| error.to_string())))
                .collect()
        }
        #[cfg(not(feature = "tls"))]
        Vec::new()
    }
}
