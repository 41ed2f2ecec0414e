//! [`Served`]: three members with file logs and client listeners, on a network that can be
//! partitioned.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate::client::Remote;
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::{
    ApplyContext, Client, ClientListener, Node, Queryable, StateMachine, snapshot_with_serde,
};
use quorate_tests::ports::free_ports;
use quorate_tests::{ClusterSetup, TestCluster};
use serde::{Deserialize, Serialize};

/// A counter whose query returns its value.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counter(pub u64);

/// A command whose response has 2 MiB, which is more than a session caches.
pub(crate) const LONG: u64 = 1_000_000;

impl StateMachine for Counter {
    type Command = u64;
    type Response = (u64, String);

    fn apply(&mut self, _at: ApplyContext, add: u64) -> (u64, String) {
        self.0 += add;
        (self.0, "x".repeat(if add == LONG { 2 << 20 } else { 0 }))
    }

    snapshot_with_serde!();
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// The number of initial members plus their replacements.
const MEMBERS_MAX: usize = 6;

/// A cluster of [`Counter`] nodes, each with a client listener.
pub(crate) struct Served {
    pub(crate) members: TestCluster<Counter>,
    listeners: BTreeMap<u64, ClientListener>,
    ports: [u16; MEMBERS_MAX],
    config: ClientListenerConfig,
}

impl Served {
    pub(crate) async fn start<E: Engine>(config: ClientListenerConfig) -> Self {
        let members = ClusterSetup::<E>::new("counters", 1..=3)
            .on_files()
            .start(Counter::default);
        let mut served = Self {
            members,
            listeners: BTreeMap::new(),
            ports: free_ports(),
            config,
        };
        for id in 1..=3 {
            served.reopen(id).await;
        }
        served
    }

    /// Starts member `id`. A member with an ID above 3 waits to be added.
    pub(crate) async fn start_member(&mut self, id: u64) {
        self.members.start(id);
        self.reopen(id).await;
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        self.listeners.remove(&id);
        self.members.stop(id).await;
    }

    /// Closes a member's client listener with all its connections, if it is open, and opens the
    /// listener.
    pub(crate) async fn reopen(&mut self, id: u64) {
        if let Some(listener) = self.listeners.remove(&id) {
            listener.close().await;
        }
        let config = self.config.clone();
        let listener = config.open(self.address(id), self.node(id).clone());
        let listener = listener.await.unwrap();
        self.listeners.insert(id, listener);
    }

    pub(crate) fn node(&self, id: u64) -> &Node<Counter> {
        self.members.node(id)
    }

    pub(crate) fn address(&self, id: u64) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.ports[id as usize - 1]))
    }

    pub(crate) fn client(&self, config: ClientConfig) -> Client<Counter> {
        let members = (1..=3_u64).map(|id| (id, self.address(id).to_string()));
        Client::with_config(Remote::members("counters", members), config)
    }
}
