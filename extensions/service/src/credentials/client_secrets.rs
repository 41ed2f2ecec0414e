//! [`ClientSecretOptions`]: a secret for each permission of the client port.

use std::path::PathBuf;

use clap::Args;
use program::Explanation;
use quorate::client::{ClientAccess, Permission};

use crate::credentials::reload::Reloader;

/// The flags for the secrets of the client port.
#[derive(Clone, Default, Debug, Args)]
#[command(next_help_heading = "Secrets of clients")]
#[non_exhaustive]
pub struct ClientSecretOptions {
    /// A file with the secret for monitoring, of at least 16 bytes. The secret permits
    /// the command `status` and queries, but no change.
    #[arg(long, value_name = "FILE")]
    pub client_read_secret_file: Option<PathBuf>,
    /// A file with the secret for the service's clients, of at least 16 bytes. The secret permits
    /// queries and commands.
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// A file with the secret for operators, of at least 16 bytes. The secret also permits changing
    /// the cluster.
    #[arg(long, value_name = "FILE")]
    pub client_admin_secret_file: Option<PathBuf>,
}

impl ClientSecretOptions {
    /// Returns whether clients need a secret.
    pub const fn are_required(&self) -> bool {
        self.client_read_secret_file.is_some()
            || self.client_secret_file.is_some()
            || self.client_admin_secret_file.is_some()
    }

    /// Reads the secret files, and adds them to `reloader`. An error names the file and the fault.
    pub fn load(&self, reloader: &Reloader) -> Result<ClientAccess, Explanation> {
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
            access = access
                .secret(permission, reloader.load_secret(option, file)?)
                .credential_name(permission, format!("the secret in the member's {option}"));
        }
        Ok(access)
    }
}
