//! [`Credentials`]: how members authenticate each other: with certificates, a secret, or not at all; and the certificate that they show
//! to clients.

use std::path::{Path, PathBuf};
#[cfg(not(feature = "tls"))]
use std::{future::Ready, io};

use clap::Args;
#[cfg(not(feature = "tls"))]
use quorate::{Address, Permission};
use quorate::{ClientAccess, Secret, Tcp};
#[cfg(not(feature = "tls"))]
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};

use crate::console;

/// Where the credentials are.
#[derive(Clone, Debug, Args)]
pub struct Credentials {
    /// This member's certificate, in PEM form, for the name node-ID.CLUSTER.quorate. With it, members talk TLS.
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    pub tls_cert: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The authority that signs the members' certificates. SIGHUP reads all three files again.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
    /// A secret that all members share, at least 16 bytes. It keeps other nodes out, but without TLS nothing is
    /// encrypted.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The certificate for clients, in PEM form, for the name or IP address at which they reach this member. With it, --client-listen
    /// takes TLS only. It may be the one of --tls-cert, if that is also for this name. SIGHUP reads it again.
    #[arg(long, value_name = "FILE", requires_all = ["client_tls_key", "encrypted"])]
    pub client_tls_cert: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE", requires = "client_tls_cert")]
    pub client_tls_key: Option<PathBuf>,
}

/// The credentials themselves.
#[derive(Clone, Default, Debug)]
pub struct Shown {
    /// What the members share.
    pub secret: Option<Secret>,
    #[cfg(feature = "tls")]
    tls: Option<quorate::Tls>,
    /// What is shown to clients.
    pub to_clients: Option<ListenerTls>,
}

#[cfg(feature = "tls")]
pub use quorate::{ClientTls, ListenerTls};

/// Without the feature there is none.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub enum ListenerTls {}

#[cfg(not(feature = "tls"))]
impl ListenerTls {
    pub fn accept(&self, _: TcpStream) -> Ready<io::Result<(TcpStream, Option<Permission>)>> {
        match *self {}
    }

    pub fn accept_http(self, _: TcpStream) -> Ready<io::Result<TcpStream>> {
        match self {}
    }
}

/// Without the feature there is none.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub enum ClientTls {}

#[cfg(not(feature = "tls"))]
impl ClientTls {
    pub fn connect(&self, _: TcpStream, _: &Address) -> Ready<Result<TcpStream, String>> {
        match *self {}
    }
}

/// TLS of a client that trusts the authority in this file.
///
/// # Errors
/// A sentence that says what is wrong with the file, or that this program has no TLS.
pub fn trusting(authority: &Path) -> Result<ClientTls, String> {
    #[cfg(feature = "tls")]
    return ClientTls::from_file(authority).map_err(|error| error.to_string());
    #[cfg(not(feature = "tls"))]
    Err(format!("this kv was built without TLS, and cannot use {}", authority.display()))
}

impl Credentials {
    /// Reads them.
    ///
    /// # Errors
    /// A sentence that says which file is wrong, and how.
    pub fn load(&self) -> Result<Shown, String> {
        let secret = self.secret_file.as_ref().map(Secret::from_file).transpose();
        let secret = secret.map_err(|error| error.to_string())?;
        #[cfg(feature = "tls")]
        {
            let tls = match (&self.tls_cert, &self.tls_key, &self.tls_ca) {
                (Some(certificate), Some(key), Some(authority)) => {
                    Some(quorate::Tls::from_files(certificate, key, authority))
                }
                _ => None,
            };
            let to_clients = self.client_tls_cert.as_ref().zip(self.client_tls_key.as_ref());
            let to_clients = to_clients.map(|(certificate, key)| ListenerTls::from_files(certificate, key));
            Ok(Shown {
                secret,
                tls: tls.transpose().map_err(|error| error.to_string())?,
                to_clients: to_clients.transpose().map_err(|error| error.to_string())?,
            })
        }
        #[cfg(not(feature = "tls"))]
        match [("--tls-cert", &self.tls_cert), ("--client-tls-cert", &self.client_tls_cert)]
            .into_iter()
            .find(|(_, file)| file.is_some())
        {
            None => Ok(Shown { secret, to_clients: None }),
            Some((option, _)) => Err(format!(
                "this kv was built without TLS; build it with the feature tls, or leave {option} out"
            )),
        }
    }
}

impl Shown {
    /// Whether others must show any.
    pub const fn are_asked_for(&self) -> bool {
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            return true;
        }
        self.secret.is_some()
    }

    /// Gives them to a transport.
    pub fn secure(self, mut transport: Tcp) -> Tcp {
        if let Some(secret) = self.secret {
            transport = transport.with_secret(secret);
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            transport = transport.with_tls(tls);
        }
        transport
    }

    /// Has clients with sessions use TLS, if there is a certificate for them.
    pub fn secure_clients(&self, access: ClientAccess) -> ClientAccess {
        match &self.to_clients {
            None => access,
            #[cfg(feature = "tls")]
            Some(tls) => access.tls(tls.clone()),
            #[cfg(not(feature = "tls"))]
            Some(none) => match *none {},
        }
    }

    /// Reads the certificates again at every SIGHUP, from now on.
    ///
    /// # Errors
    ///
    /// A sentence, if the system does not allow a signal handler.
    pub fn reload_when_asked(self, id: u64) -> Result<(), String> {
        let mut asked = signal(SignalKind::hangup()).map_err(|error| format!("no signals: {error}"))?;
        tokio::spawn(async move {
            while asked.recv().await.is_some() {
                let reloaded = self.reload();
                if reloaded.is_empty() {
                    console::print(format_args!(
                        "node {id}: it has no certificates that could be read again"
                    ));
                }
                for (whom, outcome) in reloaded {
                    match outcome {
                        Ok(()) => console::print(format_args!(
                            "node {id}: its certificate for {whom} was read again"
                        )),
                        Err(sentence) => console::warn(format_args!(
                            "node {id}: for {whom}: {sentence}; it keeps the previous credentials"
                        )),
                    }
                }
            }
        });
        Ok(())
    }

    /// Reads each certificate that there is again: whom it is shown to, and whether it was of use.
    #[cfg_attr(
        not(feature = "tls"),
        allow(clippy::unused_self, reason = "with TLS there is something to read")
    )]
    fn reload(&self) -> Vec<(&'static str, Result<(), String>)> {
        #[cfg(feature = "tls")]
        {
            let members = self.tls.as_ref().map(|tls| ("members", tls.reload()));
            let clients = self.to_clients.as_ref().map(|tls| ("clients", tls.reload()));
            let reloaded = members.into_iter().chain(clients);
            reloaded.map(|(whom, outcome)| (whom, outcome.map_err(|error| error.to_string()))).collect()
        }
        #[cfg(not(feature = "tls"))]
        Vec::new()
    }
}
