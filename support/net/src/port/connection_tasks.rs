//! [`ConnectionTasks`]: the tasks that serve the connections of a port.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use quorate_lock::lock;
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use crate::byte_stream::ByteStream;

/// The tasks that serve the connections of a port, each with a result of type `T`. Dropping this
/// value closes all connections.
///
/// A connection is *pending* until its task ends or calls [`Admission::admit`]. Only pending
/// connections can be evicted, so idle connections cannot lock out or displace real clients.
#[derive(Debug)]
pub struct ConnectionTasks<T> {
    /// The name of the port in log lines.
    port: &'static str,
    tasks: JoinSet<T>,
    pending: PendingConnections,
    /// The number of the next connection.
    next_number: u64,
}

/// The pending connections by their numbers, so the oldest is the first.
type PendingConnections = Arc<Mutex<BTreeMap<u64, PendingConnection>>>;

#[derive(Debug)]
struct PendingConnection {
    remote_addr: Option<SocketAddr>,
    /// `None` only while the task is being spawned.
    task: Option<AbortHandle>,
}

/// A connection that was closed to make room for a new connection.
#[derive(Debug)]
pub struct Evicted {
    /// The address of the other side, if known.
    pub remote_addr: Option<SocketAddr>,
}

impl<T: Send + 'static> ConnectionTasks<T> {
    /// Creates the tasks of `port`, which is a noun phrase such as "the client port".
    pub fn new(port: &'static str) -> Self {
        Self {
            port,
            tasks: JoinSet::new(),
            pending: Arc::default(),
            next_number: 0,
        }
    }

    /// Returns the number of tasks. A task counts until [`join_next`](Self::join_next) has seen its
    /// end.
    pub fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns the number of pending connections.
    pub(crate) fn pending_count(&self) -> usize {
        lock(&self.pending).len()
    }

    /// Spawns the future that `serve` returns for a new connection.
    pub fn spawn<F>(&mut self, stream: ByteStream, serve: impl FnOnce(ByteStream, Admission) -> F)
    where
        F: Future<Output = T> + Send + 'static,
    {
        let number = self.next_number;
        self.next_number += 1;
        // Insert before the spawn, because another thread may run the task at once.
        let connection = PendingConnection {
            remote_addr: stream.remote_addr(),
            task: None,
        };
        lock(&self.pending).insert(number, connection);

        let admission = Admission {
            number,
            pending: self.pending.clone(),
        };
        let guard = TaskGuard(admission.clone());
        // An `async` block would store the future twice, and some futures of connections are large.
        let guarded = serve(stream, admission).map(move |output| {
            drop(guard);
            output
        });
        let task = self.tasks.spawn(guarded.in_current_span());
        if let Some(connection) = lock(&self.pending).get_mut(&number) {
            connection.task = Some(task);
        }
    }

    /// Closes the oldest pending connection, if there is any. A real client completes its handshake
    /// quickly, so the oldest connection is most likely idle.
    pub fn evict_oldest(&mut self) -> Option<Evicted> {
        let (_, oldest) = lock(&self.pending).pop_first()?;
        oldest.task?.abort();
        Some(Evicted {
            remote_addr: oldest.remote_addr,
        })
    }

    /// Waits until a task ends, and returns its result, or `None` if it was evicted or has
    /// panicked. Never returns while there is no task. Cancel safe.
    pub async fn join_next(&mut self) -> Option<T> {
        match self.tasks.join_next().await {
            Some(Ok(output)) => Some(output),
            Some(Err(error)) => {
                // The task has dropped its socket, so its client does not hang.
                if error.is_panic() {
                    tracing::error!("a connection to {} failed: {error}", self.port);
                }
                None
            }
            None => pending().await,
        }
    }
}

/// The handle with which the task of a connection reports that its client has completed the
/// handshake.
///
/// The default value belongs to no port, and counts as admitted.
#[derive(Clone, Default, Debug)]
pub struct Admission {
    number: u64,
    pending: PendingConnections,
}

impl Admission {
    /// Exempts the connection from eviction.
    pub fn admit(&self) {
        lock(&self.pending).remove(&self.number);
    }

    /// Returns whether the connection can still be evicted.
    pub fn is_pending(&self) -> bool {
        lock(&self.pending).contains_key(&self.number)
    }
}

/// Removes a connection from the pending connections when its task ends in any way.
struct TaskGuard(Admission);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.admit();
    }
}

#[cfg(test)]
mod tests {
    use quorate_test_base::captured_log::CapturedLog;
    use tokio::io::duplex;

    use super::*;

    fn stream_from(port: u16) -> ByteStream {
        ByteStream::new(duplex(1).0).with_remote_addr(SocketAddr::from(([127, 0, 0, 1], port)))
    }

    #[tokio::test]
    async fn eviction_skips_admitted_and_ended_connections() {
        let mut tasks = ConnectionTasks::new("the port");
        tasks.spawn(stream_from(1), |_, admission| {
            admission.admit();
            pending()
        });
        tasks.spawn(stream_from(2), |_, _| async { 2 });
        tasks.spawn(stream_from(3), |_, _| pending());
        tasks.spawn(stream_from(4), |_, _| pending());
        assert_eq!(tasks.join_next().await, Some(2));
        for port in [3, 4] {
            let evicted = tasks.evict_oldest().unwrap();
            assert_eq!(evicted.remote_addr.unwrap().port(), port);
            assert_eq!(tasks.join_next().await, None);
        }
        assert!(tasks.evict_oldest().is_none());
        assert_eq!(tasks.count(), 1);
    }

    #[tokio::test]
    async fn panic_of_connection_is_logged_and_frees_its_slot() {
        let log = CapturedLog::start();
        let mut tasks = ConnectionTasks::<()>::new("the port");
        tasks.spawn(stream_from(1), |_, _| async { panic!("a bug") });
        assert_eq!(tasks.join_next().await, None);
        assert_eq!(log.count("a connection to the port failed"), 1);
        assert_eq!(log.count("a bug"), 1);
        assert_eq!(tasks.pending_count(), 0);
    }
}
