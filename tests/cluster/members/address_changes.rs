//! All members get new addresses at once, and restart with the new peer list. Later starts need no peer list.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::engine::Engine;
use quorate::{
    ApplyContext, Error, FileLog, Node, NodeConfig, NodeId, Raft, StateMachine, Tcp, snapshot_with_serde,
};
use tests::ports::free_ports;
use tests::stop;
use tokio::time::{sleep, timeout};

/// A set of numbers, so that a retried command is harmless.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Numbers(BTreeSet<u64>);

impl StateMachine for Numbers {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, number: u64) {
        self.0.insert(number);
    }

    snapshot_with_serde!();
}

type Addresses = BTreeMap<u64, String>;

fn addresses<const N: usize>(members: [u64; N]) -> Addresses {
    members.into_iter().zip(free_ports::<N>().map(|port| format!("127.0.0.1:{port}"))).collect()
}

/// Starts a member with these peer addresses. Node 1 bootstraps the cluster.
async fn start(dir: &Path, id: u64, peers: &Addresses) -> Node<Numbers> {
    start_node::<Raft>(dir, id, &[1], Tcp::bind(id, peers).await.unwrap())
}

fn start_node<E: Engine>(dir: &Path, id: u64, initial_members: &[u64], transport: Tcp) -> Node<Numbers> {
    let node = Node::builder("numbers", id, initial_members.iter().copied(), Numbers::default());
    let node = if initial_members.contains(&id) { node } else { node.join() };
    let log = FileLogConfig::default().segment_bytes(1 << 20);
    node.storage(FileLog::open_with_config(dir.join(id.to_string()), log).unwrap())
        .transport(transport)
        .engine::<E>()
        // The last member to stop waits half of this timeout for a leadership transfer.
        .config(NodeConfig::default().request_deadline(Duration::from_secs(2)))
        .start()
        .unwrap()
}

/// Retries `request` until it succeeds. On a loaded machine a request may time out.
async fn retry<T>(request: impl AsyncFn() -> Result<T, Error>) -> T {
    loop {
        match request().await {
            Ok(response) => return response,
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Bootstraps node 1 and replaces it by nodes 2 to 4, whose addresses are therefore in the log.
async fn replace_initial_member(dir: &Path, peer_addresses: &Addresses) -> Vec<Node<Numbers>> {
    let initial_member = start(dir, 1, peer_addresses).await;
    retry(async || initial_member.propose(1).await).await;
    let mut members = Vec::new();
    for id in [2, 3, 4] {
        members.push(start(dir, id, peer_addresses).await);
        retry(async || initial_member.add_learner(id, format!("tcp://{}/", peer_addresses[&id])).await).await;
        let membership = initial_member.members().await.unwrap();
        assert_eq!(
            membership.address(NodeId(id)),
            Some(peer_addresses[&id].as_str()),
            "the address is normalized"
        );
        retry(async || initial_member.promote(id).await).await;
    }
    let is_removed = async || match members[0].remove(1).await {
        Err(Error::Refused { reason }) if reason.contains("no member") => Ok(()),
        other => other,
    };
    retry(is_removed).await;
    initial_member.shutdown().await;
    members
}

#[tokio::test]
async fn cluster_after_all_addresses_change_serves_again() {
    let dir = tempfile::tempdir().unwrap();
    let served = async {
        stop(replace_initial_member(dir.path(), &addresses([1, 2, 3, 4])).await).await;
        let now = addresses([2, 3, 4]);
        let mut members = Vec::new();
        for id in now.keys() {
            members.push(start(dir.path(), *id, &now).await);
        }
        for (member, number) in members.iter().zip(2..) {
            retry(async || member.propose(number).await).await;
        }
        retry(async || members[0].read(|numbers| numbers.0.clone()).await).await
    };
    let numbers = timeout(Duration::from_secs(60), served).await.expect("the cluster serves again");
    assert_eq!(numbers, BTreeSet::from([1, 2, 3, 4]));
}

/// Starts the initial members with these addresses. Returns once each log has all addresses.
async fn bootstrapped<E: Engine>(dir: &Path, peer_addresses: &Addresses) -> Vec<Node<Numbers>> {
    let mut members = Vec::new();
    for id in peer_addresses.keys() {
        members.push(start_node::<E>(dir, *id, &[1, 2, 3], Tcp::bind(*id, peer_addresses).await.unwrap()));
    }
    for member in &members {
        let is_found = async |id: u64| {
            member.members().await.unwrap().address(NodeId(id)) == Some(&*peer_addresses[&id])
        };
        for id in peer_addresses.keys() {
            while !is_found(*id).await {
                sleep(Duration::from_millis(10)).await;
            }
        }
    }
    members
}

/// No admin request has supplied the addresses of the initial members, so the members must record them on their own.
async fn initial_members_need_no_list_after_their_first_start<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    let served = async {
        let first = addresses([1, 2, 3]);
        let members = bootstrapped::<E>(dir.path(), &first).await;
        let refusal = members[0].add_learner(4, first[&2].clone()).await.unwrap_err().to_string();
        assert!(refusal.contains("node 2 is found at"), "{refusal}");
        stop(members).await;
        let now = addresses([1, 2, 3]);
        stop(bootstrapped::<E>(dir.path(), &now).await).await;
        let mut members = Vec::new();
        for (id, address) in &now {
            let no_peers: [(u64, String); 0] = [];
            let transport = Tcp::listen(address).await.unwrap().with_peers(*id, no_peers);
            members.push(start_node::<E>(dir.path(), *id, &[1, 2, 3], transport));
        }
        for (member, number) in members.iter().zip(1..) {
            retry(async || member.propose(number).await).await;
        }
    };
    timeout(Duration::from_secs(60), served).await.expect("the cluster serves again");
}

#[tokio::test]
async fn initial_members_on_raft_need_no_list_after_their_first_start() {
    initial_members_need_no_list_after_their_first_start::<Raft>().await;
}

#[cfg(feature = "multi-paxos")]
#[tokio::test]
async fn initial_members_on_multi_paxos_need_no_list_after_their_first_start() {
    initial_members_need_no_list_after_their_first_start::<quorate::MultiPaxos>().await;
}
