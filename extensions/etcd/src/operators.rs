//! [`OperatorPort`]: the port for the program `quorate`, through which `quorate archive` follows
//! the log.

use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::transport::Incoming;
use quorate::{ClientListener, Node};
use quorate_etcd::State;
use quorate_program::Explanation;

use crate::flags::Settings;
use crate::listen::listen;

/// The open port, before the node has started.
pub struct OperatorPort {
    incoming: Incoming,
    pub secret: Secret,
    refuses_old_clients: bool,
}

impl OperatorPort {
    /// Opens the port, if the flags ask for it.
    ///
    /// # Errors
    /// A message that names the address or the flag.
    pub async fn open(settings: &Settings) -> Result<Option<Self>, Explanation> {
        let Some(port) = &settings.operator_port else {
            return Ok(None);
        };
        let secret = Secret::from_file(&port.secret_file)
            .map_err(|error| format!("--operator-secret-file: {error}"))?;
        let incoming = listen(&port.address, settings.reuses_ports).await?;
        Ok(Some(Self {
            incoming,
            secret,
            refuses_old_clients: port.refuses_old_clients,
        }))
    }

    /// Serves the port until the result is dropped.
    ///
    /// # Errors
    /// If the listener cannot start.
    pub fn serve(
        self,
        node: Node<State>,
        settings: &Settings,
    ) -> Result<ClientListener, Explanation> {
        let access = ClientAccess::default()
            .secret(Permission::Administer, self.secret)
            .refuse_old_clients(self.refuses_old_clients);
        ClientListenerConfig::default()
            .within_memory(settings.server.memory_bytes)
            .serve(self.incoming, node, access)
            .map_err(|error| format!("--listen-operator-address: {error}").into())
    }
}
