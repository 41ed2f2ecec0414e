//! The member's side of `kv client`: a port for clients with sessions, and questions as values.

use std::path::PathBuf;

use clap::Args;
use quorate::{ClientAccess, ClientListener, ClientListenerConfig, Node, Permission, Queryable, Secret};

use crate::clock::wall_time;
use crate::command::{Query, Response};
use crate::limits::Limits;
use crate::store::Store;

impl Queryable for Store {
    type Query = Query;
    /// `None` if only log time decides whether a key has expired: the client then sends the query through the log.
    type Answer = Option<Response>;

    fn query(&self, query: Query) -> Option<Response> {
        self.answer(&query, wall_time()).ok()
    }
}

/// Which clients may do what.
#[derive(Clone, Default, Debug, Args)]
pub struct ClientSecrets {
    /// The file with the secret that `kv client` must know, of at least 16 bytes. A client with it may read and write.
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// The file with the secret of operators, of at least 16 bytes. A client with it may also change the cluster with `quorate`.
    #[arg(long, value_name = "FILE")]
    pub client_admin_secret_file: Option<PathBuf>,
}

impl ClientSecrets {
    /// Whether clients must know one.
    pub const fn are_asked_for(&self) -> bool {
        self.client_secret_file.is_some() || self.client_admin_secret_file.is_some()
    }

    /// Reads the files.
    ///
    /// # Errors
    /// A sentence that says which file is wrong, and how.
    pub fn load(&self) -> Result<ClientAccess, String> {
        let files = [
            (Permission::Write, &self.client_secret_file),
            (Permission::Administer, &self.client_admin_secret_file),
        ];
        let mut access = ClientAccess::default();
        for (permission, file) in files {
            if let Some(file) = file {
                access =
                    access.secret(permission, Secret::from_file(file).map_err(|error| error.to_string())?);
            }
        }
        Ok(access)
    }
}

/// Opens the port. It is closed when what this returns is dropped.
///
/// # Errors
/// A sentence that says why the port cannot be opened, and what to do.
pub async fn open(
    address: &str,
    node: Node<Store>,
    limits: &Limits,
    access: ClientAccess,
) -> Result<ClientListener, String> {
    let config = ClientListenerConfig::default().connections_max(limits.connections_max);
    config.open_with_access(address, node, access).await.map_err(|error| {
        format!(
            "cannot take sessions on {address}: {error}; name a free address of this machine with --client-listen"
        )
    })
}
