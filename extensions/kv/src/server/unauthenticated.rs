//! [`Strangers`]: connections that have yet to agree on TLS, or to give the password that is asked for. They have little time for it, and
//! the oldest gives way to a new client, so that silent ones lock no client out.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// How long a connection may take for both.
const PATIENCE: Duration = Duration::from_secs(10);

/// Those of a server, by the number of their connection: the first is the oldest.
pub struct Strangers {
    patience: Duration,
    connections: Mutex<BTreeMap<u64, Stranger>>,
}

struct Stranger {
    address: SocketAddr,
    until: Instant,
    task: AbortHandle,
}

impl Default for Strangers {
    fn default() -> Self {
        Self { patience: PATIENCE, connections: Mutex::default() }
    }
}

impl Strangers {
    pub fn add(&self, id: u64, address: SocketAddr, task: AbortHandle) {
        let until = Instant::now() + self.patience;
        self.connections().insert(id, Stranger { address, until, task });
    }

    /// It is none any more, or has ended.
    pub fn remove(&self, id: u64) {
        self.connections().remove(&id);
    }

    /// Ends the oldest, and returns where it came from.
    pub fn end_oldest(&self) -> Option<SocketAddr> {
        let (_, oldest) = self.connections().pop_first()?;
        oldest.task.abort();
        Some(oldest.address)
    }

    /// Ends the oldest once its time is over. Call it again after another was added.
    pub async fn end_overdue(&self) -> SocketAddr {
        loop {
            let until = self.connections().first_key_value().map(|(_, oldest)| oldest.until);
            match until {
                None => pending().await,
                Some(until) if Instant::now() < until => sleep_until(until).await,
                Some(_) => {
                    if let Some(address) = self.end_oldest() {
                        return address;
                    }
                }
            }
        }
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<u64, Stranger>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn each_has_its_time_and_the_oldest_ends_first() {
        let strangers = Strangers { patience: Duration::from_millis(1), ..Strangers::default() };
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let tasks: Vec<_> = (1..=4).map(|_| tokio::spawn(pending::<()>())).collect();
        for (port, task) in (1..).zip(&tasks) {
            strangers.add(port.into(), address(port), task.abort_handle());
        }
        strangers.remove(2);
        assert_eq!(strangers.end_oldest(), Some(address(1)));
        for port in [3, 4] {
            assert_eq!(timeout(LONG, strangers.end_overdue()).await, Ok(address(port)));
        }
        assert_eq!(strangers.end_oldest(), None);
        assert!(timeout(Duration::ZERO, strangers.end_overdue()).await.is_err(), "there is none");
        for (port, task) in (1..).zip(tasks) {
            if port == 2 {
                assert!(!task.is_finished(), "it is no stranger any more");
            } else {
                assert!(timeout(LONG, task).await.expect("it ends").is_err_and(|end| end.is_cancelled()));
            }
        }
    }
}
