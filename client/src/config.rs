//! [`ClientConfig`] and [`ClientListenerConfig`]: the options of a client and of a member's client listener, with their defaults and
//! ranges.

use std::io;
use std::time::Duration;

use consensus_api::{Queryable, options, released_options};
use node::{Host, Node};
use tokio::net::ToSocketAddrs;

use crate::access::ClientAccess;
use crate::listener::ClientListener;
use crate::options::{ClientOptions, ClientPortOptions};

/// The shortest duration allowed.
const SHORTEST: Duration = Duration::from_millis(1);

options! {
    /// Options of a member's client listener.
    ///
    /// ```no_run
    /// # use consensus_api::Queryable;
    /// # use quorate_client::ClientListenerConfig;
    /// # async fn open<S: Queryable>(node: node::Node<S, ()>) -> std::io::Result<()> {
    /// let port = ClientListenerConfig::default().connections_max(10_000).open("0.0.0.0:6400", node).await?;
    /// # Ok(()) }
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientListenerConfig {
        /// The most connections. Further ones are refused with a reason.
        connections_max: usize = [1024] in [1 ..],
        /// The most concurrent requests of one connection; more wait in the socket. One is always allowed.
        requests_max: usize = [128] in [0 ..],
        /// The memory of all requests under way; more wait in their sockets. Half of it is for requests over 64 KiB. A request takes its
        /// share once it is received completely, or 64 KiB of it are. One of each kind is always allowed.
        bytes_max: usize = [64 MiB] in [0 ..],
        /// The memory of all answers that clients have not read yet. Half of it is for answers over 64 KiB. An answer whose half is used
        /// up is dropped, and its client retries.
        answers_bytes_max: usize = [64 MiB] in [0 ..],
        /// The idle timeout: a connection without requests for this long is closed.
        #[doc(alias("idle timeout", "keepalive"))]
        idle_max: Duration = [10 min] in [1 ms ..],
        /// The timeout of each of these steps: the greeting, the first 64 KiB of a request once it has begun, the rest of it, and writing
        /// one answer.
        #[doc(alias = "timeout")]
        frame_max: Duration = [10 s] in [1 ms ..],
    }
}

options! {
    /// Options of a client.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_client::ClientConfig;
    /// let config = ClientConfig::default().deadline(Duration::from_secs(5));
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientConfig {
        /// The timeout of a request, retries on all members included. After it, a command whose outcome is unknown ends as
        /// [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown).
        #[doc(alias = "timeout")]
        deadline: Duration = [30 s] in [1 ms ..],
        /// The timeout of one attempt: a little more than a node's own `request_deadline`.
        #[doc(alias = "timeout")]
        attempt_max: Duration = [7 s] in [1 ms ..],
        /// The first backoff after a failed attempt; it doubles up to a second. There is none after an unreachable or removed member,
        /// unless all members are.
        #[doc(alias = "backoff")]
        pause: Duration = [20 ms] in [1 ms ..],
        /// The replicas forget the session after this idle time; the client then opens another.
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
    /// Opens a client listener on a node. Port 0 lets the system choose one.
    ///
    /// # Errors
    /// The system's error, such as an address in use; or [`InvalidInput`](io::ErrorKind::InvalidInput) for an option outside of its
    /// range.
    pub async fn open<S: Queryable, D: 'static>(
        self,
        address: impl ToSocketAddrs,
        node: Node<S, D>,
    ) -> io::Result<ClientListener> {
        self.open_with_access(address, node, ClientAccess::default()).await
    }

    /// Like [`open`](Self::open), for clients that prove a secret.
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

    /// Opens one client listener for the groups of a host. It serves those that are [added](ClientListener::add_group) to it.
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
