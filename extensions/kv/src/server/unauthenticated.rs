//! [`UnauthenticatedConnections`]: connections that have not completed the TLS handshake, or not sent the required password.
//!
//! These connections time out, and the oldest is evicted for a new client. So idle connections cannot lock clients out.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// Timeout for the TLS handshake and the password together.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The unauthenticated connections of a server, by connection ID. The lowest ID is the oldest connection.
pub(crate) struct UnauthenticatedConnections {
    timeout: Duration,
    connections: Mutex<BTreeMap<u64, PendingConnection>>,
}

struct PendingConnection {
    address: SocketAddr,
    deadline: Instant,
    task: AbortHandle,
}

impl Default for UnauthenticatedConnections {
    fn default() -> Self {
        Self { timeout: TIMEOUT, connections: Mutex::default() }
    }
}

impl UnauthenticatedConnections {
    pub(crate) fn add(&self, id: u64, address: SocketAddr, task: AbortHandle) {
        let deadline = Instant::now() + self.timeout;
        self.connections().insert(id, PendingConnection { address, deadline, task });
    }

    /// Removes a connection that has authenticated or closed.
    pub(crate) fn remove(&self, id: u64) {
        self.connections().remove(&id);
    }

    /// Aborts the oldest connection, and returns its remote address.
    pub(crate) fn abort_oldest(&self) -> Option<SocketAddr> {
        let (_, oldest) = self.connections().pop_first()?;
        oldest.task.abort();
        Some(oldest.address)
    }

    /// Waits until the oldest connection times out, aborts it, and returns its remote address. Must be called again after [`add`](Self::add).
    pub(crate) async fn abort_timed_out(&self) -> SocketAddr {
        loop {
            let deadline = self.connections().first_key_value().map(|(_, oldest)| oldest.deadline);
            match deadline {
                None => pending().await,
                Some(deadline) if Instant::now() < deadline => sleep_until(deadline).await,
                Some(_) => {
                    if let Some(address) = self.abort_oldest() {
                        return address;
                    }
                }
            }
        }
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<u64, PendingConnection>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn unauthenticated_connections_are_aborted_oldest_first() {
        let unauthenticated = UnauthenticatedConnections {
            timeout: Duration::from_millis(1),
            ..UnauthenticatedConnections::default()
        };
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let tasks: Vec<_> = (1..=4).map(|_| tokio::spawn(pending::<()>())).collect();
        for (port, task) in (1..).zip(&tasks) {
            unauthenticated.add(port.into(), address(port), task.abort_handle());
        }
        unauthenticated.remove(2);
        assert_eq!(unauthenticated.abort_oldest(), Some(address(1)));
        for port in [3, 4] {
            assert_eq!(timeout(LONG, unauthenticated.abort_timed_out()).await, Ok(address(port)));
        }
        assert_eq!(unauthenticated.abort_oldest(), None);
        assert!(
            timeout(Duration::ZERO, unauthenticated.abort_timed_out()).await.is_err(),
            "no connection is left"
        );
        for (port, task) in (1..).zip(tasks) {
            if port == 2 {
                assert!(!task.is_finished(), "the connection has authenticated");
            } else {
                assert!(
                    timeout(LONG, task).await.expect("the task ends").is_err_and(|end| end.is_cancelled())
                );
            }
        }
    }
}
