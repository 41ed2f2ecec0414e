//! Three nodes in memory whose every wire is a proxy.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate::local::MemoryLog;
use quorate::transport::PeerConnection;
use quorate::{ApplyContext, Error, Node, NodeId, StateMachine, Tcp, TcpOptions, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use tests::proxy::{Fault, Wire};
use tests::selected;

/// Remembers every number it was given, with how often.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Heard(BTreeMap<u64, u64>);

impl StateMachine for Heard {
    type Command = (u64, Vec<u8>);
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, (number, _padding): (u64, Vec<u8>)) {
        *self.0.entry(number).or_default() += 1;
    }

    snapshot_with_serde!();
}

pub(crate) struct Cluster {
    nodes: Vec<Node<Heard>>,
    wires: BTreeMap<(u64, u64), Wire>,
    next: u64,
    answered: Vec<u64>,
}

const MEMBERS: [u64; 3] = [1, 2, 3];

impl Cluster {
    pub(crate) async fn start() -> Self {
        let mut listeners = BTreeMap::new();
        for id in MEMBERS {
            listeners.insert(id, Tcp::listen("127.0.0.1:0").await.expect("a free port"));
        }
        let mut wires = BTreeMap::new();
        let mut peers: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for (from, to) in MEMBERS.iter().flat_map(|from| MEMBERS.map(|to| (*from, to))) {
            let wire = Wire::to(listeners[&to].local_addr());
            peers.entry(from).or_default().push((to, wire.address()));
            wires.insert((from, to), wire);
        }
        // A dead peer is found within a second.
        let options = TcpOptions { silence_max: Duration::from_secs(1), ..TcpOptions::default() };
        let start = |(id, listener): (u64, quorate::transport::TcpListener)| {
            Node::builder("chaos", id, MEMBERS, Heard::default())
                .storage(MemoryLog::new())
                .transport(listener.with_peers(id, &peers[&id]).with_options(options.clone()))
                .engine::<selected::Selected>()
                .start()
                .expect("a node starts")
        };
        let nodes: Vec<_> = listeners.into_iter().map(start).collect();
        println!("engine {}", selected::name());
        nodes.iter().for_each(|node| assert_eq!(node.status().engine, selected::name()));
        let mut cluster = Self { nodes, wires, next: 0, answered: Vec::new() };
        cluster.write(1).await;
        cluster
    }

    fn node(&self, id: u64) -> &Node<Heard> {
        &self.nodes[id as usize - 1]
    }

    pub(crate) async fn leader(&self) -> u64 {
        loop {
            if let Ok(NodeId(leader)) = self.nodes[0].wait_for_leader().await {
                return leader;
            }
        }
    }

    pub(crate) fn wire(&self, from: u64, to: u64) -> &Wire {
        &self.wires[&(from, to)]
    }

    pub(crate) fn connections(&self, id: u64) -> Vec<PeerConnection> {
        self.node(id).status().connections
    }

    /// Every wire to and from a node.
    pub(crate) fn afflict(&self, victim: u64, fault: Fault) {
        let wires = self.wires.iter().filter(|((from, to), _)| *from == victim || *to == victim);
        wires.for_each(|(_, wire)| wire.set(fault));
    }

    pub(crate) fn heal(&self) {
        self.wires.values().for_each(|wire| wire.set(Fault::None));
    }

    /// So many writes that are answered, at whichever node does.
    pub(crate) async fn write(&mut self, count: usize) {
        for at in 0..count {
            let mut node = at as u64 % 3 + 1;
            while !self.try_write(node).await {
                node = node % 3 + 1;
            }
        }
    }

    /// Writes at one node after the other, for so long and until one is answered.
    pub(crate) async fn write_for(&mut self, time: Duration) {
        let (begun, answered) = (Instant::now(), self.answered.len());
        for node in MEMBERS.into_iter().cycle() {
            self.try_write(node).await;
            if begun.elapsed() >= time && self.answered.len() > answered {
                return;
            }
        }
    }

    /// So many writes that are answered at one node.
    pub(crate) async fn write_at(&mut self, node: u64, count: usize) {
        for _ in 0..count {
            while !self.try_write(node).await {}
        }
    }

    /// One write of which nothing is asked but its end.
    pub(crate) async fn propose(&self, node: u64) -> Result<(), Error> {
        self.node(node).propose((0, Vec::new())).await
    }

    /// A write of a new number: one that was not answered is not written again under its number.
    async fn try_write(&mut self, node: u64) -> bool {
        self.next += 1;
        let write = self.node(node).propose((self.next, vec![7; 100]));
        // A client that is not patient: it asks another node.
        let is_answered = matches!(timeout(Duration::from_millis(500), write).await, Ok(Ok(())));
        if is_answered {
            self.answered.push(self.next);
        }
        is_answered
    }

    /// All that was answered is on all nodes, once, and all nodes hold the same.
    pub(crate) async fn assert_converged(&mut self) {
        self.write(1).await;
        let mut contents = Vec::new();
        for node in &self.nodes {
            let heard = loop {
                match node.read(Heard::clone).await {
                    Ok(heard) => break heard,
                    Err(_) => sleep(Duration::from_millis(50)).await,
                }
            };
            contents.push(heard);
        }
        assert!(contents[0].0.values().all(|times| *times == 1), "something was written twice: {contents:?}");
        let missing = self.answered.iter().find(|number| !contents[0].0.contains_key(number));
        assert_eq!(missing, None, "answered, and lost");
        // An abandoned write may still be committed between two reads, but then on all nodes.
        let last = &contents[2].0;
        assert!(contents[0].0.keys().all(|number| last.contains_key(number)), "two nodes differ");
    }
}

/// Runs a test on a new cluster, with its leader and a follower. Then the wires are repaired, and all answered writes must be on all nodes.
pub(crate) fn on_a_cluster(test: impl AsyncFnOnce(&mut Cluster, u64, u64)) {
    tests::in_time(180, async {
        let mut cluster = Cluster::start().await;
        let leader = cluster.leader().await;
        test(&mut cluster, leader, leader % 3 + 1).await;
        cluster.heal();
        cluster.assert_converged().await;
    });
}
