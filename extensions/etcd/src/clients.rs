//! [`ClientPorts`]: the ports for clients and for metrics.

use quorate::transport::Incoming;
use quorate_etcd::{Protocols, StartingServer, Tls};
use tokio::task::JoinSet;

use crate::flags::{ClientTlsSettings, Settings};
use crate::listen::listen;
use crate::self_signed;

/// Ports that listen, and do not accept connections yet.
pub struct ClientPorts(Vec<ClientPort>);

/// A listening port, with the requests that it serves.
struct ClientPort {
    incoming: Incoming,
    protocols: Protocols,
    tls: Option<Tls>,
}

impl ClientPorts {
    /// Loads the certificates, and opens the ports.
    ///
    /// # Errors
    /// A message that names the port or the file.
    pub async fn open(settings: &Settings) -> Result<Self, String> {
        let tls = settings.tls.as_ref().map(load_tls).transpose()?;
        let mut ports = Vec::new();
        for port in &settings.ports {
            let tls = match &tls {
                Some(tls) if port.accepts_tls && port.accepts_plaintext => {
                    Some(tls.clone().optional())
                }
                Some(tls) if port.accepts_tls => Some(tls.clone()),
                _ => None,
            };
            let incoming = listen(&port.address, settings.reuses_ports).await?;
            ports.push(ClientPort {
                incoming,
                protocols: port.protocols,
                tls,
            });
        }
        Ok(Self(ports))
    }

    /// Spawns a task for each port, which ends once the node has stopped.
    pub fn serve(self, server: &StartingServer) -> JoinSet<()> {
        let ports = self.0.into_iter();
        let tasks = ports.map(|port| server.accept_from(port.incoming, port.protocols, port.tls));
        tasks.collect()
    }
}

fn load_tls(settings: &ClientTlsSettings) -> Result<Tls, String> {
    if let Some(content) = &settings.self_signed {
        self_signed::ensure(&settings.config, content)?;
    }
    let tls = Tls::new(settings.config.clone()).map_err(|error| error.to_string())?;
    Ok(if settings.names_users {
        tls.name_users()
    } else {
        tls
    })
}
