//! Functions that start clusters with [`Ledger`], the state machine of this suite.

use std::time::Duration;

use quorate::engine::Engine;
use quorate::storage::LogStorage;
use quorate::{Error, Node, NodeConfig, NodeId};
use quorate_tests::ClusterSetup;
pub(crate) use quorate_tests::ledger::{FATAL, Ledger, SLOW};

/// Returns a command that appends `number`.
pub(crate) fn number(number: u64) -> (u64, Vec<u8>) {
    (number, Vec::new())
}

/// Returns the reason of an [`Error::Refused`]. Panics on any other result.
#[track_caller]
pub(crate) fn refusal(answer: Result<(), Error>) -> String {
    match answer {
        Err(Error::Refused { reason }) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

/// Describes a cluster of [`Ledger`] nodes with the initial `members`.
pub(crate) fn ledgers<E>(members: impl IntoIterator<Item = u64>) -> ClusterSetup<E> {
    ClusterSetup::new("ledger", members)
}

/// Starts three nodes with in-memory logs.
pub(crate) fn in_memory<E: Engine>(config: &NodeConfig) -> [Node<Ledger>; 3] {
    ledgers::<E>(1..=3)
        .config(config.clone())
        .start(Ledger::default)
        .into_nodes()
}

/// Starts three nodes with in-memory logs, and waits until node 1 leads. Nodes 2 and 3 have
/// election and request timeouts of 1 hour.
pub(crate) async fn led_by_node_1<E: Engine>() -> [Node<Ledger>; 3] {
    let mut setup = ledgers::<E>(1..=3);
    let one = setup.start_node(1, Ledger::default());
    let hour = Duration::from_secs(3600);
    setup.config = setup
        .config
        .election_timeout_min(hour)
        .election_timeout_max(hour)
        .request_timeout(hour);
    let [two, three] = [2, 3].map(|id| setup.start_node(id, Ledger::default()));
    // The first election needs no timeout, so another node wins it if the machine is busy.
    while one.wait_for_leader().await.unwrap() != NodeId(1) {
        let _ = one.transfer_leadership(Some(NodeId(1))).await;
    }
    [one, two, three]
}

/// Starts a single-node cluster.
pub(crate) fn single_node<E: Engine>(log: impl LogStorage, config: &NodeConfig) -> Node<Ledger> {
    ledgers::<E>([1])
        .config(config.clone())
        .builder_on(1, Ledger::default(), log)
        .start()
        .unwrap()
}

/// Returns the leader among `nodes`, after it has committed the number 0.
pub(crate) async fn leader(nodes: &[Node<Ledger>]) -> Node<Ledger> {
    let id = nodes[0].wait_for_leader().await.unwrap();
    let leader = nodes.iter().find(|node| node.id() == id).unwrap().clone();
    leader.propose(number(0)).await.unwrap();
    leader
}
