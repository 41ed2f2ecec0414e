//! The port for exactly-once clients, such as `kv client`, and for the operator's tool `quorate`.

use std::path::PathBuf;

use clap::Args;
use program::Explanation;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::{ClientListener, Node};

use crate::protocol::limits::Limits;
use crate::reload::Reloader;
use crate::state::store::Store;

/// The command-line options for the secrets of the client port.
#[derive(Clone, Default, Debug, Args)]
#[allow(
    clippy::struct_field_names,
    reason = "the fields are the names of the options"
)]
pub(crate) struct ClientSecrets {
    /// A file with the secret for monitoring, of at least 16 bytes. The secret permits
    /// `quorate status` and reads, but no change.
    #[arg(long, value_name = "FILE")]
    pub client_read_secret_file: Option<PathBuf>,
    /// A file with the secret for `kv client`, of at least 16 bytes. The secret permits reads and
    /// writes.
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// A file with the secret for operators, of at least 16 bytes. The secret also permits changing
    /// the cluster with `quorate`.
    #[arg(long, value_name = "FILE")]
    pub client_admin_secret_file: Option<PathBuf>,
}

impl ClientSecrets {
    /// Returns whether clients need a secret.
    pub(crate) const fn are_required(&self) -> bool {
        self.client_read_secret_file.is_some()
            || self.client_secret_file.is_some()
            || self.client_admin_secret_file.is_some()
    }

    /// Reads the secret files, and adds them to `reloader`. An error names the file and the fault.
    pub(crate) fn load(&self, reloader: &Reloader) -> Result<ClientAccess, String> {
        let files = [
            (
                Permission::Read,
                "--client-read-secret-file",
                &self.client_read_secret_file,
            ),
            (
                Permission::Write,
                "--client-secret-file",
                &self.client_secret_file,
            ),
            (
                Permission::Administer,
                "--client-admin-secret-file",
                &self.client_admin_secret_file,
            ),
        ];
        let mut access = ClientAccess::default().secret_option("--client-secret-file");
        for (permission, option, file) in files {
            let Some(file) = file else {
                access = access.credential_name(
                    permission,
                    format!("a secret, and restart the member with that secret in {option}"),
                );
                continue;
            };
            let secret = Secret::from_file(file).map_err(|error| error.to_string())?;
            reloader.add_secret(option, secret.clone());
            access = access
                .secret(permission, secret)
                .credential_name(permission, format!("the secret in the member's {option}"));
        }
        Ok(access)
    }
}

/// Opens the port, which closes when the result is dropped. An error states the cause and the
/// remedy.
pub(crate) async fn open(
    address: &str,
    node: Node<Store>,
    limits: &Limits,
    access: ClientAccess,
) -> Result<ClientListener, Explanation> {
    let config = ClientListenerConfig::default()
        .within_memory(limits.memory_bytes)
        .connections_max(limits.connections_max);
    config
        .open_with_access(address, node, access)
        .await
        .map_err(|error| {
            Explanation::new(format!("cannot accept clients on {address}: {error}"))
                .with_remedy("name a free address of this machine with --client-listen")
        })
}
