//! Released names that have a replacement.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use consensus_api::{NodeId, Queryable, released_options};
use node::Node;
use tokio::net::ToSocketAddrs;

use crate::{
    Client, ClientConfig, ClientListener, ClientListenerConfig, Endpoint, InProcess, Remote,
};

#[doc(hidden)]
#[deprecated(note = "use `ClientListener`")]
pub type ClientPort = ClientListener;

/// The predecessor of [`ClientConfig`]. Programs list every field, so no field can be added.
#[doc(hidden)]
#[deprecated(note = "use `ClientConfig`")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientOptions {
    pub deadline: Duration,
    pub attempt_max: Duration,
    pub pause: Duration,
    pub session_idle_max: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        let ClientConfig {
            deadline,
            attempt_max,
            pause,
            session_idle_max,
        } = ClientConfig::default();
        Self {
            deadline,
            attempt_max,
            pause,
            session_idle_max,
        }
    }
}

impl From<ClientOptions> for ClientConfig {
    fn from(options: ClientOptions) -> Self {
        /// The shortest duration that `ClientConfig` allows.
        const SHORTEST: Duration = Duration::from_millis(1);
        let ClientOptions {
            deadline,
            attempt_max,
            pause,
            session_idle_max,
        } = options;
        // Released programs may set these two options to zero.
        let pause = pause.max(SHORTEST);
        let session_idle_max = session_idle_max.max(SHORTEST);
        Self {
            deadline,
            attempt_max,
            pause,
            session_idle_max,
        }
    }
}

/// The predecessor of [`ClientListenerConfig`]. Programs list every field, so no field can be
/// added.
#[doc(hidden)]
#[deprecated(note = "use `ClientListenerConfig`")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientPortOptions {
    pub connections_max: usize,
    pub requests_max: usize,
    pub bytes_max: usize,
    pub answers_bytes_max: usize,
    pub idle_max: Duration,
    pub frame_max: Duration,
}

released_options! {
    ClientPortOptions => ClientListenerConfig {
        connections_max, requests_max, bytes_max, answers_bytes_max, idle_max, frame_max,
    }
}

impl<S: Queryable> Client<S> {
    #[doc(hidden)]
    #[deprecated(note = "use `Client::with_config(InProcess::members(nodes), config)`")]
    pub fn in_process<D: 'static>(
        nodes: impl IntoIterator<Item = Node<S, D>>,
        options: ClientOptions,
    ) -> Self {
        Self::new(InProcess::members(nodes), options)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Client::with_config(Remote::members(cluster, members), config)`")]
    pub fn remote<A: Into<String>>(
        cluster: impl Into<String>,
        members: impl IntoIterator<Item = (impl Into<NodeId>, A)>,
        options: ClientOptions,
    ) -> Self {
        Self::new(Remote::members(cluster, members), options)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_config`")]
    pub fn new(
        members: impl IntoIterator<Item = (NodeId, Arc<dyn Endpoint>)>,
        options: ClientOptions,
    ) -> Self {
        Self::with_config(members, options.into())
    }
}

impl ClientListener {
    #[doc(hidden)]
    #[deprecated(note = "use `ClientListenerConfig::open`")]
    pub async fn open<S: Queryable, D: 'static>(
        address: impl ToSocketAddrs,
        node: Node<S, D>,
        options: ClientPortOptions,
    ) -> io::Result<Self> {
        ClientListenerConfig::from(options)
            .open(address, node)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_options_have_config_defaults() {
        assert_eq!(
            ClientListenerConfig::from(ClientPortOptions::default()),
            ClientListenerConfig::default()
        );
        assert_eq!(
            ClientConfig::from(ClientOptions::default()),
            ClientConfig::default()
        );
    }

    #[test]
    fn client_options_with_zero_durations_are_valid() {
        let zero = Duration::ZERO;
        let options = ClientOptions {
            pause: zero,
            session_idle_max: zero,
            ..ClientOptions::default()
        };
        ClientConfig::from(options).check().unwrap();
    }
}
