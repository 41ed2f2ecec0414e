//! [`Credentials`]: the options for authenticating to the nodes and for verifying their
//! certificates.

use std::path::PathBuf;

use clap::Args;
use quorate::client::{ClientCredentials, Secret};
#[cfg(feature = "tls")]
use quorate::{client::ClientTls, transport::TransportError};
use quorate_program::Explanation;

#[derive(Args, Debug)]
pub(crate) struct Credentials {
    /// The file with the secret, if the nodes require a secret
    #[arg(long, value_name = "FILE", env = "QUORATE_SECRET_FILE", global = true)]
    secret_file: Option<PathBuf>,
    /// Connect with TLS. The file has the certificate of the authority that signed the nodes'
    /// certificates
    #[arg(long, value_name = "FILE", env = "QUORATE_TLS_CA", global = true)]
    tls_ca: Option<PathBuf>,
    /// The client certificate, if the nodes require a certificate
    #[arg(long, value_name = "FILE", env = "QUORATE_TLS_CERT", global = true)]
    tls_cert: Option<PathBuf>,
    /// The private key of the client certificate
    #[arg(long, value_name = "FILE", env = "QUORATE_TLS_KEY", global = true)]
    tls_key: Option<PathBuf>,
    /// The name to expect in the nodes' certificates, if they do not name the endpoints' hosts
    #[arg(long, value_name = "NAME", env = "QUORATE_TLS_SERVER_NAME", value_parser = |text: &str| Ok::<_, String>(quorate_program::name::parse(text)), global = true)]
    tls_server_name: Option<String>,
}

impl Credentials {
    /// Loads the secret and the certificates from their files.
    pub(crate) fn read(&self) -> Result<ClientCredentials, Explanation> {
        let mut credentials = ClientCredentials::default();
        if let Some(file) = &self.secret_file {
            credentials =
                credentials.secret(Secret::from_file(file).map_err(|error| error.to_string())?);
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = self.tls()? {
            credentials = credentials.tls(tls);
        }
        #[cfg(not(feature = "tls"))]
        self.refuse_tls()?;
        Ok(credentials)
    }

    #[cfg(not(feature = "tls"))]
    fn refuse_tls(&self) -> Result<(), Explanation> {
        let flags = [
            ("--tls-ca", self.tls_ca.is_some()),
            ("--tls-cert", self.tls_cert.is_some()),
            ("--tls-key", self.tls_key.is_some()),
            ("--tls-server-name", self.tls_server_name.is_some()),
        ];
        match flags.into_iter().find(|(_, is_given)| *is_given) {
            None => Ok(()),
            Some((flag, _)) => Err(Explanation::new("this program was built without TLS")
                .with_remedy(format!(
                    "build it with the feature tls, or leave {flag} and its variable out"
                ))),
        }
    }

    #[cfg(feature = "tls")]
    fn tls(&self) -> Result<Option<ClientTls>, Explanation> {
        let to_message = |error: TransportError| Explanation::new(error);
        let Some(authority) = &self.tls_ca else {
            return match (&self.tls_cert, &self.tls_key, &self.tls_server_name) {
                (None, None, None) => Ok(None),
                _ => Err(
                    Explanation::new("TLS needs the certificate of the nodes' authority")
                        .with_remedy("give it with --tls-ca"),
                ),
            };
        };
        let mut tls = ClientTls::from_file(authority).map_err(to_message)?;
        tls = match (&self.tls_cert, &self.tls_key) {
            (Some(certificate), Some(key)) => {
                tls.certificate(certificate, key).map_err(to_message)?
            }
            (None, None) => tls,
            _ => {
                return Err(
                    Explanation::new("a certificate and its key belong together")
                        .with_remedy("give --tls-cert and --tls-key"),
                );
            }
        };
        match &self.tls_server_name {
            Some(name) => tls.server_name(name).map(Some).map_err(to_message),
            None => Ok(Some(tls)),
        }
    }
}
