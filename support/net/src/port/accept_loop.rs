//! [`AcceptLoop`]: accepts the connections of a port, and runs a task for each.

use tokio::task::yield_now;

use crate::byte_stream::ByteStream;
use crate::port::connection_tasks::{Admission, ConnectionTasks};
use crate::port::incoming::Incoming;
use crate::port::listener::PortListener;

/// The way in which a port bounds its connections, each of which uses a file descriptor.
#[derive(Clone, Copy, Debug)]
pub enum ConnectionLimit {
    /// At most this number of connections that are not [admitted](Admission::admit). A further
    /// connection closes the oldest of them.
    Pending(usize),
    /// At most this number of connections. Further connections wait in the listener's backlog.
    Total(usize),
}

/// The accept loop of a port. Each connection has a task with a result of type `T`.
///
/// An error of the listener or a panic of a task is logged, and ends neither the loop nor another
/// connection. Dropping the loop closes the listener and all connections.
#[derive(Debug)]
pub struct AcceptLoop<T> {
    listener: PortListener,
    connections: ConnectionTasks<T>,
    limit: ConnectionLimit,
}

impl<T: Send + 'static> AcceptLoop<T> {
    /// Creates the loop of `port`, which is a noun phrase such as "the client port".
    pub fn new(port: &'static str, incoming: Incoming, limit: ConnectionLimit) -> Self {
        Self {
            listener: PortListener::new(port, incoming),
            connections: ConnectionTasks::new(port),
            limit,
        }
    }

    /// Accepts connections, and spawns the future that `serve` returns for each. Never returns.
    /// Dropping the future only stops accepting, and closes no connection.
    pub async fn run<F>(&mut self, mut serve: impl FnMut(ByteStream, Admission) -> F)
    where
        F: Future<Output = T> + Send + 'static,
    {
        loop {
            self.next_result(&mut serve).await;
        }
    }

    /// Accepts connections like [`run`](Self::run) until a task completes, and returns the result
    /// of that task. Cancel safe.
    pub async fn next_result<F>(&mut self, mut serve: impl FnMut(ByteStream, Admission) -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        loop {
            let must_wait = self.must_wait();
            let is_eviction_near = self.is_eviction_near();
            let accept = async {
                // Let the tasks run, so that a burst of connections does not evict those that are
                // ready.
                if is_eviction_near {
                    yield_now().await;
                }
                self.listener.accept().await
            };
            tokio::select! {
                stream = accept, if !must_wait => {
                    self.make_room();
                    self.connections.spawn(stream, &mut serve);
                }
                ended = self.connections.join_next() => {
                    if let Some(result) = ended {
                        return result;
                    }
                }
            }
        }
    }

    /// Closes the listener, and waits until all connections have ended.
    pub async fn drain(mut self) {
        // A client in the backlog could send a request, and would not learn that it was never read.
        drop(self.listener);
        while self.connections.count() > 0 {
            self.connections.join_next().await;
        }
    }

    /// Returns whether a connection must end before the next is accepted.
    fn must_wait(&self) -> bool {
        matches!(self.limit, ConnectionLimit::Total(max) if self.connections.count() >= max)
    }

    /// Returns whether at least half of the limit on pending connections is used.
    fn is_eviction_near(&self) -> bool {
        matches!(self.limit, ConnectionLimit::Pending(max) if self.connections.pending_count() >= max.div_ceil(2))
    }

    /// Evicts a connection if a further pending connection would exceed the limit.
    fn make_room(&mut self) {
        if let ConnectionLimit::Pending(max) = self.limit
            && self.connections.pending_count() >= max
            && self.connections.evict_oldest().is_some()
        {
            self.listener.log_eviction();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_test_base::captured_log::CapturedLog;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::timeout;

    use super::*;

    /// The time is virtual, so this timeout expires only once all tasks wait.
    const IDLE: Duration = Duration::from_secs(1);

    /// Returns a loop in whose backlog `count` connections wait, and the clients of those
    /// connections.
    fn port_with(count: usize, limit: ConnectionLimit) -> (AcceptLoop<()>, Vec<DuplexStream>) {
        let (sender, incoming) = Incoming::channel();
        let mut clients = Vec::new();
        for _ in 0..count {
            let (client, server) = duplex(8);
            sender.send(server).unwrap();
            clients.push(client);
        }
        (AcceptLoop::new("the port", incoming, limit), clients)
    }

    /// Echoes bytes, and admits the client at its first byte.
    async fn echo(mut stream: ByteStream, admission: Admission) {
        while let Ok(byte) = stream.read_u8().await {
            admission.admit();
            let _ = stream.write_u8(byte).await;
        }
    }

    /// Sends a byte, and returns whether it is echoed.
    async fn is_served(client: &mut DuplexStream) -> bool {
        let _ = client.write_u8(7).await;
        matches!(timeout(IDLE, client.read_u8()).await, Ok(Ok(7)))
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_beyond_limit_are_closed_oldest_first() {
        let log = CapturedLog::start();
        let (mut port, mut clients) = port_with(5, ConnectionLimit::Pending(2));
        timeout(IDLE, port.run(echo)).await.unwrap_err();
        for (position, client) in clients.iter_mut().enumerate() {
            assert_eq!(
                is_served(client).await,
                position >= 3,
                "connection {position}"
            );
        }
        assert_eq!(log.count("too many connections"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn burst_of_ready_connections_is_not_evicted() {
        let (mut port, mut clients) = port_with(100, ConnectionLimit::Pending(4));
        for client in &mut clients {
            client.write_u8(7).await.unwrap();
        }
        timeout(IDLE, port.run(echo)).await.unwrap_err();
        for client in &mut clients {
            assert!(is_served(client).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_beyond_total_limit_waits_for_free_slot() {
        let (mut port, mut clients) = port_with(2, ConnectionLimit::Total(1));
        timeout(IDLE, port.run(echo)).await.unwrap_err();
        assert!(is_served(&mut clients[0]).await);
        assert!(!is_served(&mut clients[1]).await);
        clients.remove(0);
        timeout(IDLE, port.run(echo)).await.unwrap_err();
        assert!(is_served(&mut clients[0]).await);
    }

    #[tokio::test(start_paused = true)]
    async fn drain_refuses_new_connections() {
        let (sender, incoming) = Incoming::channel();
        let mut port = AcceptLoop::new("the port", incoming, ConnectionLimit::Total(2));
        let (_client, server) = duplex(8);
        sender.send(server).unwrap();
        timeout(IDLE, port.run(echo)).await.unwrap_err();
        tokio::spawn(port.drain());
        tokio::time::sleep(IDLE).await;
        assert!(sender.send(duplex(8).1).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn drain_waits_for_open_connections() {
        let (mut port, mut clients) = port_with(1, ConnectionLimit::Total(1));
        timeout(IDLE, port.run(echo)).await.unwrap_err();
        let draining = tokio::spawn(port.drain());
        tokio::time::sleep(IDLE).await;
        assert!(is_served(&mut clients[0]).await);
        drop(clients);
        timeout(IDLE, draining).await.unwrap().unwrap();
    }
}
