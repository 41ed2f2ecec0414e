//! Membership changes, mostly under write load.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::admin::Membership;
use quorate::engine::Engine;
use quorate::local::MemoryLog;
use quorate::runtime::Role;
use quorate::{Error, Node, NodeConfig, NodeId, Status};
use quorate_testkit::protocol::voters;
use quorate_tests::nodes::wait_for_agreed_version;
use quorate_tests::wait::eventually;
use tokio::task::JoinHandle;

use crate::harness::ledger::{Ledger, led_by_node_1, ledgers, number, refusal, single_node};

/// A background task that writes consecutive numbers, round-robin on a set of nodes.
struct Load {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    task: JoinHandle<(Vec<u64>, Duration)>,
    nodes: Nodes,
}

/// The replaceable set of nodes that receive the writes.
type Nodes = Arc<Mutex<Vec<Node<Ledger>>>>;

impl Load {
    fn on(nodes: Vec<Node<Ledger>>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let written = Arc::new(AtomicU64::new(0));
        let ends = stop.clone();
        let counts = written.clone();
        let nodes = Arc::new(Mutex::new(nodes));
        let writers = nodes.clone();
        let task = tokio::spawn(async move {
            let mut acknowledged = Vec::new();
            let mut longest = Duration::ZERO;
            let mut last = tokio::time::Instant::now();
            for count in 0.. {
                if ends.load(Ordering::Relaxed) {
                    break;
                }
                let node = {
                    let nodes = writers.lock().unwrap();
                    nodes[count as usize % nodes.len()].clone()
                };
                match node.propose(number(count)).await {
                    Ok(_) => {
                        acknowledged.push(count);
                        counts.fetch_add(1, Ordering::Relaxed);
                        longest = longest.max(last.elapsed());
                        last = tokio::time::Instant::now();
                    }
                    Err(Error::Stopped { .. } | Error::OutcomeUnknown { .. }) => {}
                    Err(error) => println!("write {count}: {error}"),
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            (acknowledged, longest)
        });
        Self {
            stop,
            written,
            task,
            nodes,
        }
    }

    /// Sends all further writes to `nodes`.
    fn move_to(&self, nodes: Vec<Node<Ledger>>) {
        *self.nodes.lock().unwrap() = nodes;
    }

    /// Waits until 10 more writes are acknowledged.
    async fn wait_for_progress(&self) {
        let before = self.written.load(Ordering::Relaxed);
        eventually("writes resume", async || {
            self.written.load(Ordering::Relaxed) >= before + 10
        })
        .await;
    }

    /// Stops the writes, and returns the acknowledged numbers.
    async fn end(self) -> Vec<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let (acknowledged, longest) = self.task.await.unwrap();
        let count = acknowledged.len();
        let ms = longest.as_millis();
        println!("{count} writes, none later than {ms} ms after the one before");
        acknowledged
    }
}

/// Asserts that the ledger contains every acknowledged number, and no number twice.
async fn assert_contains_once(node: &Node<Ledger>, acknowledged: &[u64]) {
    let ledger = node.read(|ledger| ledger.0.clone()).await.unwrap();
    let mut counts = BTreeMap::<u64, usize>::new();
    ledger
        .iter()
        .for_each(|number| *counts.entry(*number).or_default() += 1);
    for number in acknowledged {
        assert_eq!(counts.get(number), Some(&1), "{number}");
    }
    assert!(
        counts.values().all(|count| *count == 1),
        "no number is applied twice"
    );
}

pub(crate) async fn cluster_under_load_grows_to_five_and_shrinks_back<E: Engine>() {
    let mut cluster = ledgers::<E>([1]).start(Ledger::default);
    (2..=5).for_each(|id| cluster.start(id));
    let load = Load::on(vec![cluster.node(1).clone()]);
    load.wait_for_progress().await;
    for (receiver, ids) in [
        (1, &[1, 2, 3][..]),
        (3, &[1, 2, 3, 4, 5]),
        (5, &[1, 3, 5]),
        (3, &[1]),
    ] {
        cluster
            .node(receiver)
            .change_membership(voters(ids.to_vec()))
            .await
            .unwrap();
        let now = cluster.node(1).members().await.unwrap();
        assert_eq!(now.voters(), voters(ids.to_vec()).voters());
        load.wait_for_progress().await;
    }
    let acknowledged = load.end().await;
    assert_contains_once(cluster.node(1), &acknowledged).await;
}

/// Writes resume after each replacement. `tests/replica/forwarded.rs` bounds the interruption in
/// virtual time.
pub(crate) async fn replacing_all_members_under_load_loses_no_write<E: Engine>() {
    let mut cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let load = Load::on(cluster.nodes().to_vec());
    load.wait_for_progress().await;
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        cluster.add_voter(new, new - 1).await;
        load.move_to((old + 1..=new).map(|id| cluster.node(id).clone()).collect());
        cluster.node(new - 1).remove(old).await.unwrap();
        load.wait_for_progress().await;
        cluster.stop(old).await;
        load.wait_for_progress().await;
    }
    let acknowledged = load.end().await;
    let now = cluster.node(5).members().await.unwrap();
    assert_eq!(now.voters(), voters([4, 5, 6]).voters());
    assert_contains_once(cluster.node(6), &acknowledged).await;
}

pub(crate) async fn removed_node_causes_no_election<E: Engine>() {
    let cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let [leader, removed] = cluster.roles().await;
    let remaining = cluster.node(leader);
    remaining.propose(number(1)).await.unwrap();
    cluster.node(removed).remove(removed).await.unwrap();
    let mut status = cluster.node(removed).watch();
    let is_removed =
        |status: &Status| status.role == Role::Learner && status.membership.voters().len() == 2;
    status.wait_for(is_removed).await.unwrap();
    let generation = remaining.status().generation;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(
        remaining.status().generation,
        generation,
        "there was no election"
    );
    remaining.propose(number(2)).await.unwrap();
}

pub(crate) async fn removed_leader_transfers_leadership<E: Engine>() {
    let cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let [leader, remaining @ ..] = cluster.roles::<3>().await;
    cluster.node(remaining[0]).propose(number(1)).await.unwrap();
    cluster.node(leader).remove(leader).await.unwrap();
    cluster.node(remaining[0]).propose(number(2)).await.unwrap();
    let next = cluster
        .node(remaining[0])
        .wait_for_leader()
        .await
        .unwrap()
        .0;
    assert!(remaining.contains(&next), "{next}");
    let now = cluster.node(remaining[1]).members().await.unwrap();
    assert_eq!(now.voters(), voters(remaining).voters());
}

pub(crate) async fn invalid_change_is_refused_without_effect<E: Engine>() {
    let cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let node = cluster.node(2);
    node.propose(number(1)).await.unwrap();
    assert!(refusal(node.promote(9).await).contains("no member"));
    assert!(refusal(node.remove(9).await).contains("no member"));
    let no_voters = Membership::new([], [], [NodeId(1)]).unwrap();
    assert!(refusal(node.change_membership(no_voters.clone()).await).contains("without voters"));
    assert!(refusal(node.force_membership(no_voters).await).contains("without voters"));
    assert!(refusal(node.force_remove(9).await).contains("no member"));
    assert!(
        refusal(node.add_learner(1, "").await)
            .contains("is a voter already; to change its address")
    );
    assert!(
        node.members()
            .await
            .unwrap()
            .has_same_members(&voters([1, 2, 3]))
    );
}

/// A node loses its disk and restarts with the same ID. The node is refused, reports the refusal,
/// and causes no election. Then it is removed and added again while it runs.
pub(crate) async fn wiped_node_is_refused_and_rejoins_as_learner<E: Engine>() {
    let mut cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let [leader, wiped, other] = cluster.roles().await;
    let remaining = cluster.node(leader).clone();
    remaining.propose(number(1)).await.unwrap();
    let known = remaining
        .members()
        .await
        .unwrap()
        .store(NodeId(wiped))
        .expect("initial members are known by their stores");
    wait_for_agreed_version(cluster.nodes()).await;
    cluster.stop(wiped).await;
    cluster.start(wiped);
    let mut status = cluster.node(wiped).watch();
    let refused = |status: &Status| !status.refused_stores.is_empty();
    let refused = status.wait_for(refused).await.unwrap().clone();
    let refusal = refused.refused_stores[0];
    assert_eq!((refusal.node, refusal.known), (NodeId(wiped), known));
    assert!(
        refused
            .warnings
            .iter()
            .any(|note| note.contains(&format!("`quorate remove {wiped}` and `quorate add")))
    );
    let generation = remaining.status().generation;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(
        remaining.status().generation,
        generation,
        "there was no election"
    );
    remaining.propose(number(2)).await.unwrap();
    remaining.remove(wiped).await.unwrap();
    remaining.add_learner(wiped, "").await.unwrap();
    remaining.promote(wiped).await.unwrap();
    let again = remaining.members().await.unwrap().store(NodeId(wiped));
    assert_eq!(
        again,
        Some(refusal.found),
        "the membership records the store of a voter"
    );
    // With another node stopped, the quorum needs the node that was added again.
    cluster.stop(other).await;
    cluster.node(wiped).propose(number(3)).await.unwrap();
    assert_contains_once(cluster.node(wiped), &[1, 2, 3]).await;
    assert_eq!(cluster.node(wiped).status().refused_stores, []);
}

/// A node learns of its removal from its own log or, if it was unreachable, from another member.
/// Its requests then fail with that cause.
pub(crate) async fn removed_node_reports_removal<E: Engine>() {
    assert_removed_member_fails_requests_at_once::<E>().await;
    let cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let [remaining, removed_node] = cluster.roles().await.map(|id| cluster.node(id));
    let wait_for_removal = async |by_others: Option<bool>| {
        let mut status = removed_node.watch();
        let knows_removal = |status: &Status| {
            status
                .removed
                .is_some_and(|it| by_others.is_none_or(|expected| it.told_by.is_some() == expected))
        };
        let status = status.wait_for(knows_removal).await.unwrap().clone();
        assert!(
            status
                .warnings
                .iter()
                .any(|note| note.contains("was removed")),
            "{:?}",
            status.warnings
        );
        let refused = removed_node.propose(number(1)).await.unwrap_err();
        assert!(
            matches!(
                refused,
                Error::NoLeader {
                    removed: Some(_),
                    ..
                }
            ),
            "{refused:?}"
        );
        assert!(
            refused
                .to_string()
                .contains("this node was removed from the cluster"),
            "{refused}"
        );
        assert!(matches!(
            removed_node.read(|_| ()).await,
            Err(Error::NoLeader {
                removed: Some(_),
                ..
            })
        ));
    };
    remaining.remove(removed_node.id()).await.unwrap();
    wait_for_removal(Some(false)).await;
    remaining.add_learner(removed_node.id(), "").await.unwrap();
    remaining.promote(removed_node.id()).await.unwrap();
    while removed_node.propose(number(2)).await.is_err() {}
    removed_node
        .watch()
        .wait_for(|status| status.removed.is_none())
        .await
        .unwrap();
    // The node is isolated during its second removal.
    cluster.network.isolate(removed_node.id());
    remaining.force_remove(removed_node.id()).await.unwrap();
    // After a timeout the leader stops replicating to a removed member that is unreachable.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(
        removed_node.status().removed,
        None,
        "the isolated node cannot know of its removal"
    );
    cluster.network.heal();
    // Another member reports the removal. With Paxos any member sends chosen entries, so the
    // log entry may arrive first.
    wait_for_removal((!E::CAPABILITIES.holes).then_some(true)).await;
    remaining.shutdown().await;
}

pub(crate) async fn request_without_engine_capability_is_refused<E: Engine>() {
    let cluster = ledgers::<E>([1]).start(Ledger::default);
    let node = cluster.node(1);
    node.propose(number(1)).await.unwrap();
    if !E::CAPABILITIES.leadership_transfer {
        assert!(refusal(node.transfer_leadership(None).await).contains("does not support"));
    }
}

/// The leader fails before it completes a change. The request at a follower ends with an unknown
/// outcome, long before the timeout of membership changes (15 min; a test times out after 3 min).
pub(crate) async fn change_after_leader_loss_ends_with_unknown_outcome<E: Engine>() {
    let cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let [leader, follower] = cluster.roles().await.map(|id| cluster.node(id));
    follower.add_learner(4, "").await.unwrap(); // node 4 does not run, so it never catches up
    let change = tokio::spawn({
        let follower = follower.clone();
        async move { follower.promote(4).await }
    });
    tokio::time::sleep(Duration::from_millis(300)).await; // let the request reach the leader
    cluster.network.isolate(leader.id());
    let begun = tokio::time::Instant::now();
    let ended = change.await.unwrap();
    println!(
        "the change ended {} ms after the leader was isolated",
        begun.elapsed().as_millis()
    );
    assert!(
        matches!(ended, Err(Error::OutcomeUnknown { reason, .. }) if reason.contains("check the current members")),
        "{ended:?}"
    );
    assert_eq!(
        follower.members().await.unwrap().learners(),
        [NodeId(4)],
        "the membership shows the outcome"
    );
}

pub(crate) async fn membership_larger_than_entry_is_refused<E: Engine>() {
    let config = NodeConfig::default()
        .command_bytes_max(2_000)
        .entry_bytes_max(2_000);
    let node = single_node::<E>(MemoryLog::new(), &config);
    let address = "a".repeat(Membership::ADDRESS_BYTES_MAX - 3);
    let mut added = 0;
    let refused = loop {
        match node
            .add_learner(2 + added, format!("{address}{added:03}"))
            .await
        {
            Ok(()) => added += 1,
            refused => break refusal(refused),
        }
    };
    assert!(refused.contains("an entry has room for 2000"), "{refused}");
    assert_eq!(node.members().await.unwrap().learners().len() as u64, added);
    let many = Membership::new([NodeId(1)], [], (2..300).map(NodeId)).unwrap();
    let refused = refusal(node.change_membership(many).await);
    assert!(refused.contains("an entry has room for 2000"), "{refused}");
}

/// Nodes 2 and 3 have timeouts of 1 hour. So a write at the removed member either fails at once, or
/// waits until the test times out.
async fn assert_removed_member_fails_requests_at_once<E: Engine>() {
    let [one, _two, three] = led_by_node_1::<E>().await;
    three.propose(number(0)).await.unwrap();
    one.remove(3).await.unwrap();
    let upto = one.status().commit;
    let knows_removal =
        |status: &Status| status.commit >= upto && !status.membership.contains(NodeId(3));
    three.watch().wait_for(knows_removal).await.unwrap();
    let refused = three.propose(number(1)).await.unwrap_err();
    assert!(
        matches!(
            refused,
            Error::NoLeader {
                removed: Some(_),
                ..
            }
        ),
        "{refused:?}"
    );
    assert!(matches!(
        three.read(|_| ()).await,
        Err(Error::NoLeader {
            removed: Some(_),
            ..
        })
    ));
    assert_eq!(
        three.status().removed,
        None,
        "the node may still be added again"
    );
}
