//! [`ClientConfig`]: the timeouts and the backoff of a client.

use std::io;
use std::time::Duration;

use consensus_api::{Queryable, options, released_options};
use node::{Host, Node};
use tokio::net::ToSocketAddrs;

use crate::access::ClientAccess;
use crate::listener::ClientListener;
use crate::options::{ClientOptions, ClientPortOptions};

const SHORTEST: Duration = Duration::from_millis(1);

options! {
    /// Limits and timeouts of a [`ClientListener`].
    ///
    /// ```no_run
    /// # use consensus_api::Queryable;
    /// # use quorate_client::ClientListenerConfig;
    /// # async fn open<S: Queryable>(node: node::Node<S, ()>) -> std::io::Result<()> {
    /// let listener = ClientListenerConfig::default().connections_max(10_000).open("0.0.0.0:6400", node).await?;
    /// # Ok(()) }
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientListenerConfig {
        /// Maximum number of connections. Further connections are refused with a reason.
        connections_max: usize = [1024] in [1 ..],
        /// Maximum number of concurrent requests per connection; further requests wait in the socket. 1 request is always allowed.
        requests_max: usize = [128] in [0 ..],
        /// Memory budget in bytes for all requests in flight; further requests wait in their sockets. Half is for requests over 64 KiB. A
        /// request reserves budget once it, or its first 64 KiB, has been received. 1 small and 1 large request are always allowed.
        bytes_max: usize = [64 MiB] in [0 ..],
        /// Memory budget in bytes for all responses that clients have not read yet. Half is for responses over 64 KiB. A response whose
        /// half is exhausted is dropped, and its client retries.
        answers_bytes_max: usize = [64 MiB] in [0 ..],
        /// Idle timeout: a connection without requests for this duration is closed. Set by [`idle_timeout`](Self::idle_timeout).
        #[doc(alias("idle timeout", "keepalive"))]
        idle_max: Duration = [10 min] in [1 ms ..],
        /// I/O timeout of each of these steps: the handshake, reading the first 64 KiB of a request that has begun, reading the remainder,
        /// and writing a response. Set by [`io_timeout`](Self::io_timeout).
        #[doc(alias = "timeout")]
        frame_max: Duration = [10 s] in [1 ms ..],
    }
}

options! {
    /// Timeouts and backoff of a [`Client`](crate::Client).
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_client::ClientConfig;
    /// let config = ClientConfig::default().request_timeout(Duration::from_secs(5));
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientConfig {
        /// Timeout of a request, including retries on all members. A command whose outcome is still unknown then fails with
        /// [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown). Set by [`request_timeout`](Self::request_timeout).
        #[doc(alias = "timeout")]
        deadline: Duration = [30 s] in [1 ms ..],
        /// Timeout of a single attempt. Should be a little longer than the nodes' own `request_timeout`. Set by
        /// [`attempt_timeout`](Self::attempt_timeout).
        #[doc(alias = "timeout")]
        attempt_max: Duration = [7 s] in [1 ms ..],
        /// Initial backoff after a failed attempt; doubles up to 1 s. There is no backoff after an unreachable or removed member, unless
        /// all members are unavailable. Set by [`backoff`](Self::backoff).
        #[doc(alias = "backoff")]
        pause: Duration = [20 ms] in [1 ms ..],
        /// Idle time after which the replicas expire the session; the client then opens a new session. The replicas allow at most 7 days.
        /// If a session expires before its first command arrives, the client requests a longer timeout. Set by
        /// [`session_timeout`](Self::session_timeout).
        #[doc(alias = "session timeout")]
        session_idle_max: Duration = [1 h] in [1 ms ..],
    }
}

impl From<ClientOptions> for ClientConfig {
    fn from(options: ClientOptions) -> Self {
        let ClientOptions { deadline, attempt_max, pause, session_idle_max } = options;
        // These could be zero in earlier versions, and clients worked.
        let (pause, session_idle_max) = (pause.max(SHORTEST), session_idle_max.max(SHORTEST));
        Self { deadline, attempt_max, pause, session_idle_max }
    }
}

impl ClientListenerConfig {
    /// Opens a client listener on a node. With port 0 the OS chooses a port.
    ///
    /// # Errors
    /// The OS error, such as an address in use; or [`InvalidInput`](io::ErrorKind::InvalidInput) if an option is out of range.
    pub async fn open<S: Queryable, D: 'static>(
        self,
        address: impl ToSocketAddrs,
        node: Node<S, D>,
    ) -> io::Result<ClientListener> {
        self.open_with_access(address, node, ClientAccess::default()).await
    }

    /// Opens a client listener like [`open`](Self::open), with an access policy.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub async fn open_with_access<S: Queryable, D: 'static>(
        self,
        address: impl ToSocketAddrs,
        node: Node<S, D>,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        self.check().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        ClientListener::of_node(self, address, node, access).await
    }

    /// Opens a client listener for a host. The listener serves the groups that are [added](ClientListener::add_group) to it.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub async fn open_on_host<D: 'static, E: 'static>(
        self,
        address: impl ToSocketAddrs,
        host: &Host<D, E>,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        self.check().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        ClientListener::of_host(self, address, host.clone(), access).await
    }
}

released_options! {
    ClientPortOptions => ClientListenerConfig {
        connections_max, requests_max, bytes_max, answers_bytes_max, idle_max, frame_max,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_options_have_the_same_defaults() {
        assert_eq!(ClientListenerConfig::from(ClientPortOptions::default()), ClientListenerConfig::default());
        assert_eq!(ClientConfig::from(ClientOptions::default()), ClientConfig::default());
    }

    #[test]
    fn released_options_may_say_that_there_is_no_pause() {
        let none = Duration::ZERO;
        let options = ClientOptions { pause: none, session_idle_max: none, ..ClientOptions::default() };
        ClientConfig::from(options).check().unwrap();
    }
}
