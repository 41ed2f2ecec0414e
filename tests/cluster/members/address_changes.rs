//! Members get new addresses, all at once or while another member is down. Later starts need no peer
//! list.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::engine::Engine;
use quorate::transport::Peers;
use quorate::{Error, FileLog, Node, NodeConfig, NodeId, Raft, Tcp};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TcpNetwork, stop};
use tokio::time::timeout;

use crate::harness::ledger::{Ledger, ledgers, number};

/// Describes a cluster with the initial `members` and logs in files.
fn on_files<E>(members: impl IntoIterator<Item = u64>) -> ClusterSetup<E, FileLog> {
    // The last member to stop waits half of this timeout for a leadership transfer.
    ledgers(members)
        .config(NodeConfig::default().request_timeout(Duration::from_secs(2)))
        .on_files()
}

fn start<E: Engine>(setup: &ClusterSetup<E, FileLog>, id: u64, transport: Tcp) -> Node<Ledger> {
    setup
        .builder(id, Ledger::default())
        .transport(transport)
        .start()
        .unwrap()
}

/// Bootstraps node 1 and replaces it by nodes 2 to 4, whose addresses are therefore in the log.
async fn replace_initial_member(setup: &ClusterSetup<Raft, FileLog>) -> Vec<Node<Ledger>> {
    let network = TcpNetwork::new(1..=4);
    let initial_member = start(setup, 1, network.transport(1));
    eventually("a write", async || initial_member.propose(number(1)).await).await;
    let mut members = Vec::new();
    for id in [2, 3, 4] {
        members.push(start(setup, id, network.transport(id)));
        let address = network.address(id).to_string();
        eventually("the addition", async || {
            initial_member
                .add_learner(id, format!("tcp://{address}/"))
                .await
        })
        .await;
        let membership = initial_member.members().await.unwrap();
        assert_eq!(
            membership.address(NodeId(id)),
            Some(&*address),
            "the address is normalized"
        );
        eventually("the promotion", async || initial_member.promote(id).await).await;
    }
    let is_removed = async || match members[0].remove(1).await {
        Err(Error::Refused { reason }) if reason.contains("no member") => Ok(()),
        other => other,
    };
    eventually("the removal", is_removed).await;
    initial_member.shutdown().await;
    members
}

#[tokio::test]
async fn cluster_after_all_addresses_change_serves_again() {
    let setup = on_files([1]);
    let served = async {
        stop(replace_initial_member(&setup).await).await;
        let now = TcpNetwork::new(2..=4);
        let members = [2, 3, 4].map(|id| start(&setup, id, now.transport(id)));
        for (member, count) in members.iter().zip(2..) {
            eventually("a write", async || member.propose(number(count)).await).await;
        }
        eventually("a read", async || {
            members[0].read(|ledger| ledger.0.clone()).await
        })
        .await
    };
    let numbers = timeout(Duration::from_secs(60), served)
        .await
        .expect("the cluster serves again");
    // A write that was retried may be applied twice.
    assert_eq!(BTreeSet::from_iter(numbers), BTreeSet::from([1, 2, 3, 4]));
}

/// Starts the initial members on `network`. Returns once each log has all addresses.
async fn bootstrapped<E: Engine>(
    setup: &ClusterSetup<E, FileLog>,
    network: &TcpNetwork,
) -> [Node<Ledger>; 3] {
    let members = [1, 2, 3].map(|id| start(setup, id, network.transport(id)));
    for member in &members {
        for (id, address) in network.peers().iter() {
            let is_recorded = async || member.members().await.unwrap().address(id) == Some(address);
            eventually("the log has the address", is_recorded).await;
        }
    }
    members
}

/// No admin request has supplied the addresses of the initial members, so the members must record
/// them on their own.
async fn initial_members_need_no_list_after_their_first_start<E: Engine>() {
    let setup = on_files::<E>(1..=3);
    let served = async {
        let first = TcpNetwork::new(1..=3);
        let members = bootstrapped(&setup, &first).await;
        let refusal = members[0]
            .add_learner(4, first.address(2).to_string())
            .await
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("node 2 is found at"), "{refusal}");
        stop(members).await;
        let now = TcpNetwork::new(1..=3);
        stop(bootstrapped(&setup, &now).await).await;
        let members =
            [1, 2, 3].map(|id| start(&setup, id, now.listen(id).with_peers(id, Peers::default())));
        for (member, count) in members.iter().zip(1..) {
            eventually("a write", async || member.propose(number(count)).await).await;
        }
    };
    timeout(Duration::from_secs(60), served)
        .await
        .expect("the cluster serves again");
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

/// The log of node 3 has the former address of the leader, and gets no entry until node 3 has
/// responded to the leader.
#[tokio::test]
async fn member_that_missed_the_move_of_the_leader_catches_up() {
    let setup = on_files::<Raft>(1..=3);
    let network = TcpNetwork::new(1..=3);
    let [first, second, third] = bootstrapped(&setup, &network).await;
    third.shutdown().await;
    let moved = TcpNetwork::new([1]);
    let address = moved.address(1).to_string();
    eventually("the move", async || second.set_address(1, &address).await).await;
    first.shutdown().await;
    let first = start(&setup, 1, moved.listen(1).with_peers(1, Peers::default()));
    eventually("a write", async || first.propose(number(1)).await).await;
    eventually("the transfer", async || {
        first.transfer_leadership(Some(NodeId(1))).await
    })
    .await;

    let third = start(&setup, 3, network.listen(3).with_peers(3, Peers::default()));
    eventually("a write", async || third.propose(number(2)).await).await;
    let members = third.members().await.unwrap();
    assert_eq!(members.address(NodeId(1)), Some(&*address));
}
