//! [`ClientSecretOptions`]: a secret for each permission of the client port.

use std::path::PathBuf;

use clap::Args;
use quorate::client::{ClientAccess, Permission};
use quorate_net::internal::Fingerprints;
use quorate_program::Explanation;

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
    /// Still lets clients without a secret read and write, while the clients of a running cluster
    /// get their first secrets.
    #[arg(long)]
    pub client_secret_optional: bool,
    /// Refuses the secrets of clients that run quorate 0.1.3, which encrypt nothing. A cluster that
    /// began after that release always refuses them.
    #[arg(long)]
    pub refuse_old_clients: bool,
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
        let mut access = ClientAccess::default()
            .secret_option("--client-secret-file")
            .refuse_old_clients(self.refuse_old_clients);
        if self.client_secret_optional {
            access = access.anonymous(Permission::Write);
        }
        for (permission, option, file) in files {
            if let Some(file) = file {
                let secret = reloader.load_secret(option, file)?;
                reloader.rank(permission, Fingerprints::of(&secret));
                access = access.secret(permission, secret);
            }
            let mut sufficient = files.iter().filter(|(granted, ..)| *granted >= permission);
            let name = match sufficient.find(|(.., file)| file.is_some()) {
                Some((_, option, _)) => format!("the secret in the member's {option}"),
                None => format!("a secret, and restart the member with that secret in {option}"),
            };
            access = access.credential_name(permission, name);
        }
        refuse_shared_read_secret(&access)?;
        Ok(access)
    }
}

/// Fails if the readers' secret has a higher permission too. Any other shared secret is only a
/// health problem, because a cluster with a single secret for everything must still start.
pub(crate) fn refuse_shared_read_secret(access: &ClientAccess) -> Result<(), Explanation> {
    let Some([Permission::Read, higher]) = access.shared_secret() else {
        return Ok(());
    };
    let cause = format!("the secret of --client-read-secret-file would also let clients {higher}");
    Err(Explanation::new(cause)
        .with_remedy("give each permission its own secret, and the members another"))
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::fs;

    use super::*;

    #[test]
    fn secret_of_readers_that_lets_them_administer_is_refused() -> Result<(), Box<dyn Error>> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, "the secret of the monitoring")?;
        let options = ClientSecretOptions {
            client_read_secret_file: Some(file.path().to_owned()),
            client_admin_secret_file: Some(file.path().to_owned()),
            ..ClientSecretOptions::default()
        };
        let outcome = options.load(&Reloader::default());
        assert!(outcome.is_err_and(|error| error.cause.contains("would also let clients")));
        Ok(())
    }

    #[test]
    fn credential_for_permission_without_own_secret_names_stronger_secret()
    -> Result<(), Box<dyn Error>> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, "the secret of the service's clients")?;
        let options = ClientSecretOptions {
            client_secret_file: Some(file.path().to_owned()),
            ..ClientSecretOptions::default()
        };
        let access = options.load(&Reloader::default())?;
        assert_eq!(
            access.credential_for(Permission::Read),
            "the secret in the member's --client-secret-file"
        );
        assert_eq!(
            access.credential_for(Permission::Administer),
            "a secret, and restart the member with that secret in --client-admin-secret-file"
        );
        Ok(())
    }
}
