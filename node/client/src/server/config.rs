//! [`ClientListenerConfig`]: the limits and timeouts of a client listener.

use std::time::Duration;

use quorate_net::internal::MemoryShares;
use quorate_options::options;

options! {
    /// Limits and timeouts of a [`ClientListener`](crate::ClientListener).
    ///
    /// ```no_run
    /// # use quorate_consensus_api::Queryable;
    /// # use quorate_client::ClientListenerConfig;
    /// # async fn open<S: Queryable>(node: quorate_node::Node<S, ()>) -> std::io::Result<()> {
    /// let listener = ClientListenerConfig::default().connections_max(10_000).open("127.0.0.1:6400", node).await?;
    /// # Ok(()) }
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientListenerConfig {
        /// Maximum number of connections. Further connections are refused with a reason.
        connections_max: usize = [1024] in [1 ..],
        /// Maximum number of concurrent requests per connection; further requests wait in the
        /// socket. A single request is always allowed. The requests beyond the first 128 of each
        /// connection share a quarter of `bytes_max`, in which each counts with 2 KiB, its size,
        /// and the size of the connection's recent responses.
        requests_max: usize = [4096] in [0 ..],
        /// Memory budget in bytes for all requests in flight; further requests wait in their
        /// sockets. Half is for requests over 64 KiB. A request reserves budget once it, or its
        /// first 64 KiB, has been received. One small and one large request are always allowed.
        bytes_max: usize = [64 MiB] in [0 ..],
        /// Memory budget in bytes for all responses that clients have not read yet. Half is for
        /// responses over 64 KiB. A response whose half is exhausted is dropped, and its client
        /// retries.
        answers_bytes_max: usize = [64 MiB] in [0 ..],
        /// Idle timeout: a connection without requests for this duration is closed.
        idle_timeout: Duration = [10 min] in [1 ms ..],
        /// I/O timeout of each of these steps: the handshake, reading the first 64 KiB of a request
        /// that has begun, reading the remainder, and writing a response.
        io_timeout: Duration = [10 s] in [1 ms ..],
        /// Address at which clients reach this listener, as `host:port`. Health checks report it,
        /// and the clients of partitions and the program `quorate` find the node by it. The
        /// default is the bound address; `0.0.0.0` stands for the host of the peer address.
        advertised_address: Option<String> = [None] in [any],
    }
}

impl ClientListenerConfig {
    /// Lowers the limits to what a process with `memory_bytes` can afford: one connection for each
    /// 256 KiB, a third of the memory for requests, and an eighth for responses. `None` stands for
    /// an unknown memory limit, and changes nothing.
    #[must_use]
    pub fn within_memory(mut self, memory_bytes: Option<u64>) -> Self {
        if memory_bytes.is_some() {
            let shares = MemoryShares::of(memory_bytes);
            self.connections_max = self.connections_max.min(shares.connections);
            self.bytes_max = self.bytes_max.min(shares.request_bytes);
            self.answers_bytes_max = self.answers_bytes_max.min(shares.response_bytes);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn within_memory_only_lowers_limits() {
        let config = ClientListenerConfig::default;
        assert_eq!(config().within_memory(Some(1 << 30)), config());
        assert_eq!(config().within_memory(None), config());
        let lowered = config()
            .connections_max(384)
            .bytes_max(32 << 20)
            .answers_bytes_max(12 << 20);
        assert_eq!(config().within_memory(Some(96 << 20)), lowered);
    }
}
