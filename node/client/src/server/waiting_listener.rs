//! [`WaitingListener`]: tells clients why a service has no node yet.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::Incoming;
use quorate_net::internal::PortTask;
use tokio::time::timeout;

use crate::protocol::permission::Permission;
use crate::server::accept::{accept, runtime};
use crate::server::access::ClientAccess;
use crate::server::handshake::server_handshake;

/// Timeout of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a reason. The handshake has room for 65,535 bytes, and a character takes up
/// to 4.
const REASON_CHARS_MAX: usize = 4096;

/// A listener that holds the client port until the service's node has started. It refuses each
/// client with the reason for the wait, so `quorate status` shows that reason, and clients try
/// another member. Only clients that `access` admits learn the reason.
#[derive(Debug)]
pub struct WaitingListener {
    address: SocketAddr,
    accepting: PortTask,
}

impl WaitingListener {
    /// Refuses the connections of `incoming`, such as a bound `TcpListener`, with the current
    /// result of `reason`.
    ///
    /// # Errors
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) if other machines could use the port without a
    /// credential; another error outside a tokio runtime.
    pub fn serve(
        incoming: impl Into<Incoming>,
        cluster: &str,
        access: ClientAccess,
        reason: impl Fn() -> String + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let incoming = incoming.into();
        access.admit_port(&incoming, Permission::Read)?;
        let shared = Arc::new((cluster.to_owned(), access, reason));
        let refuse = move |stream, _| {
            let shared = shared.clone();
            async move {
                let (cluster, access, reason) = &*shared;
                let refusal =
                    |_| Err::<(), String>(reason().chars().take(REASON_CHARS_MAX).collect());
                let handshake = async {
                    let socket = access.secure(stream).await.ok()?;
                    // Without a node, nothing says that the cluster is older than encryption.
                    server_handshake(socket, cluster, access, || false, refusal)
                        .await
                        .ok()
                };
                let _ = timeout(HANDSHAKE_TIMEOUT, handshake).await;
            }
        };
        let address = incoming.local_addr();
        let accepting = PortTask::spawn(&runtime()?, accept(incoming, 0, refuse));
        Ok(Self { address, accepting })
    }

    /// Returns the address that the listener is bound to, or `0.0.0.0:0` if its connections do not
    /// come from a TCP listener.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Closes the listener, and returns once its port is free.
    pub async fn close(self) {
        self.accepting.close().await;
    }
}
