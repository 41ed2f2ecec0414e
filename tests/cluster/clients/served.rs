//! [`Cluster`]: 3 members with file logs and client listeners, on a network that can be partitioned.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::client::Remote;
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::{
    ApplyContext, Client, ClientListener, FileLog, Node, Queryable, StateMachine, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tests::nodes::local_node;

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
pub(crate) struct Cluster {
    pub(crate) network: LocalNetwork,
    pub(crate) members: Vec<Option<(Node<Counter>, ClientListener)>>,
    addresses: Vec<SocketAddr>,
    config: ClientListenerConfig,
    dir: TempDir,
}

impl Cluster {
    pub(crate) async fn start<E: Engine>(config: ClientListenerConfig) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (network, dir) = (LocalNetwork::new(), tempfile::tempdir().unwrap());
        let members = [const { None }; MEMBERS_MAX].into();
        let mut cluster = Self { network, members, addresses: vec![any; MEMBERS_MAX], config, dir };
        for id in 1..=3 {
            cluster.start_member::<E>(id).await;
        }
        cluster
    }

    /// Starts member `id`. A member with an ID above 3 waits to be added.
    pub(crate) async fn start_member<E: Engine>(&mut self, id: u64) {
        let at = id as usize - 1;
        let log = FileLog::open(self.dir.path().join(id.to_string())).unwrap();
        let node = local_node(&self.network, "counters", id, &[1, 2, 3], Counter::default());
        let node = node.storage(log).engine::<E>().start().unwrap();
        assert_eq!(node.status().engine, E::NAME);
        let listener = open(self.addresses[at], &node, &self.config).await;
        self.addresses[at] = listener.local_addr();
        self.members[at] = Some((node, listener));
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        if let Some((node, listener)) = self.members[id as usize - 1].take() {
            drop(listener);
            node.shutdown().await;
        }
    }

    /// Closes a member's client listener with all its connections, and reopens the listener.
    pub(crate) async fn reopen(&mut self, id: u64) {
        let at = id as usize - 1;
        let (node, listener) = self.members[at].take().expect("the member runs");
        drop(listener);
        let listener = open(self.addresses[at], &node, &self.config).await;
        self.members[at] = Some((node, listener));
    }

    pub(crate) fn node(&self, id: u64) -> &Node<Counter> {
        &self.members[id as usize - 1].as_ref().expect("the member runs").0
    }

    pub(crate) fn address(&self, id: u64) -> SocketAddr {
        self.addresses[id as usize - 1]
    }

    pub(crate) fn client(&self, config: ClientConfig) -> Client<Counter> {
        let members = (1..=3_u64).map(|id| (id, self.address(id).to_string()));
        Client::with_config(Remote::members("counters", members), config)
    }
}

/// Opens a client listener. Retries, because a dropped listener releases its address asynchronously.
async fn open(address: SocketAddr, node: &Node<Counter>, config: &ClientListenerConfig) -> ClientListener {
    loop {
        match config.clone().open(address, node.clone()).await {
            Ok(listener) => return listener,
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}
