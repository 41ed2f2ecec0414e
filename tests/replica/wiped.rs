//! Nodes that restart with their old ID on an empty disk, and the bootstrap rules that make this
//! safe.

use std::time::Duration;

use quorate::admin::Membership;
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::{Error, NodeConfig, NodeId};
use quorate_node::AdminRequest;

use crate::replica::trio::{STEP, Trio};

const LONG: Duration = Duration::from_secs(60);

/// Returns a cluster in which command 1 is acknowledged and stored only on nodes 1 and 2. The
/// callers then replace the disk of node 1, and connect it only to node 3.
fn one_disk_of_two_is_lost<E: Engine>() -> Trio<E> {
    let mut trio = Trio::<E>::new(0);
    trio.decide(1, 100);
    trio.connect(&[1, 2]);
    trio.decide(1, 1);
    trio
}

/// Asserts that nodes 1 and 3 commit nothing without node 2, and that command 1 survives once node
/// 2 is back.
fn assert_nothing_is_lost<E: Engine>(trio: &mut Trio<E>) {
    for id in [1, 3] {
        trio.propose(id, 2);
    }
    trio.advance(LONG);
    assert!(
        !trio.is_answered(2),
        "{}: two nodes that lack command 1 have committed",
        E::NAME
    );
    trio.connect(&[1, 2, 3]);
    trio.decide(3, 3);
    for id in [2, 3] {
        let applied = trio.applied(id);
        assert!(
            applied.contains(&1) && applied.contains(&3),
            "{}: node {id} has {applied:?}",
            E::NAME
        );
    }
}

pub(crate) fn wiped_node_cannot_vote_and_warns<E: Engine>() {
    let mut trio = one_disk_of_two_is_lost::<E>();
    trio.start_on_new_disk(1);
    trio.connect(&[1, 3]);
    trio.advance(LONG);
    let refused = trio.replica(1).refused_stores();
    assert!(
        refused.iter().any(|refused| refused.node == NodeId(1)),
        "{}: {refused:?}",
        E::NAME
    );
    let warnings = trio.replica(1).warnings().join("\n");
    assert!(
        warnings.contains("run `quorate remove 1` and `quorate add 1 ADDRESS`"),
        "{warnings}"
    );
    trio.connect(&[1, 2, 3]);
    trio.advance(LONG);
    assert!(
        !trio.disk(1).is_bootstrapped(),
        "{}: the wiped node has bootstrapped, and can vote",
        E::NAME
    );
    trio.connect(&[1, 3]);
    assert_nothing_is_lost(&mut trio);
}

/// The kernel still delivers what a killed process has sent, for example after a network fault.
pub(crate) fn late_frames_of_lost_disk_do_not_block_its_successor<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let wiped = leader % 3 + 1;
    let node = NodeId(wiped);
    trio.recorded = Some(Vec::new());
    trio.decide(leader, 2);
    let mut late = trio.recorded.take().unwrap();
    late.retain(|(from, ..)| *from == wiped);
    assert_ne!(late, []);

    trio.connect(&[leader, wiped % 3 + 1]);
    trio.start_on_new_disk(wiped);
    trio.execute(leader, AdminRequest::Remove { node });
    let address = String::new();
    trio.execute(leader, AdminRequest::AddLearner { node, address });
    for (from, to, frame) in late {
        trio.arrive(from, to, frame);
    }
    trio.advance(STEP);
    let members = trio.replica(leader).engine().membership();
    assert_eq!(members.store(node), None);
    trio.connect(&[1, 2, 3]);
    trio.advance_until(|trio| trio.applied(wiped).contains(&2));
    trio.execute(leader, AdminRequest::Promote { node });
}

/// The new disk belongs to another bootstrap, of a cluster of the same name and members.
pub(crate) fn disk_of_another_bootstrap_is_refused<E: Engine>() {
    let mut other = Trio::<E>::new(1000);
    other.decide(1, 200);
    let foreign = other.disk(1).clone();
    let mut trio = one_disk_of_two_is_lost::<E>();
    trio.start(1, foreign);
    trio.connect(&[1, 3]);
    trio.advance(LONG);
    assert_nothing_is_lost(&mut trio);
    let refused = trio.replica(3).refused_stores();
    assert!(
        refused.iter().any(|refused| refused.node == NodeId(1)),
        "{}: {refused:?}",
        E::NAME
    );
}

pub(crate) fn refused_disk_has_no_progress_and_is_forgotten_at_removal<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let id = leader % 3 + 1;
    let node = NodeId(id);
    let mut other = Trio::<E>::new(1000);
    other.decide(id, 200);
    trio.advance(LONG);
    trio.start(id, other.disk(id).clone());
    trio.connect(&[1, 2, 3]);
    trio.advance_until(|trio| !trio.replica(leader).refused_stores().is_empty());
    let mut peers = Vec::new();
    trio.replica(leader).progress(&mut peers);
    assert_eq!(peers.is_empty(), !E::CAPABILITIES.leader);
    for peer in peers {
        assert_eq!(peer.matched == Index::ZERO, peer.peer == node, "{peer:?}");
    }

    trio.execute(leader, AdminRequest::Remove { node });
    assert_eq!(trio.replica(leader).refused_stores(), []);
}

/// The learner has the whole log, and the quorum does not need it.
pub(crate) fn failed_learner_of_idle_cluster_is_not_promoted<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let node = NodeId(4);
    trio.start_fourth(false);
    trio.connect(&[1, 2, 3, 4]);
    let address = String::new();
    trio.execute(leader, AdminRequest::AddLearner { node, address });
    trio.advance_until(|trio| trio.applied(4).contains(&1));
    trio.connect(&[1, 2, 3]);
    trio.advance(LONG);
    trio.ask(leader, AdminRequest::Promote { node });
    trio.advance(LONG);
    let outcome = trio.last_administered();
    assert!(matches!(outcome, Some(Err(_))), "{outcome:?}");
    assert!(!trio.replica(leader).engine().membership().is_voter(node));

    trio.connect(&[1, 2, 3, 4]);
    trio.execute(leader, AdminRequest::Promote { node });
}

/// Node 3 has responded to the others, so that they could bootstrap, and stopped before its first
/// write. To node 3 and the wiped node 1, this looks like a new cluster whose node 2 has not
/// started yet.
pub(crate) fn initial_member_does_not_bootstrap_with_wiped_peer<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.stall(3);
    trio.decide(1, 1);
    trio.start(3, trio.disk(3).clone());
    trio.resume_disks();
    assert!(!trio.disk(3).is_bootstrapped());
    trio.start_on_new_disk(1);
    trio.connect(&[1, 3]);
    assert_nothing_is_lost(&mut trio);
}

pub(crate) fn bootstrap_waits_for_all_initial_members<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.connect(&[1, 2]);
    trio.propose(1, 1);
    trio.advance(LONG);
    assert!(!trio.is_answered(1) && !trio.disk(1).is_bootstrapped());
    let warnings = trio.replica(1).warnings().join("\n");
    assert!(
        warnings.contains("node 3 has not answered; start it"),
        "{warnings}"
    );
    trio.connect(&[1, 2, 3]);
    trio.decide(1, 2);
    let warnings = trio.replica(1).warnings().join("\n");
    assert!(!warnings.contains("bootstrap with fewer"), "{warnings}");
}

/// The initial members were started with different member lists. A node that waits for a member
/// unknown to the others must report that.
pub(crate) fn initial_member_with_different_list_warns<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.start_among(1, &[1, 2, 3, 4]);
    trio.advance(LONG);
    let warnings = trio.replica(1).warnings().join("\n");
    let remedy = "node 4 has not answered this node, which was given the members 1, 2, 3, 4: if the others were given another \
                  list, start this node with theirs";
    assert!(warnings.contains(remedy), "{warnings}");

    let mut trio = Trio::<E>::new(0);
    trio.start_among(1, &[1, 2]);
    trio.advance(LONG);
    let warnings = trio.replica(3).warnings().join("\n");
    // Node 3 knows either the cluster that the others bootstrapped without it, or only their list.
    let causes = [
        "the others were started with another list",
        "start all of them with the same list",
    ];
    assert!(
        causes.iter().any(|cause| warnings.contains(cause)),
        "{warnings}"
    );
}

/// The cluster has bootstrapped and grown, while an initial member still waits for the response of
/// another. A response from a member that was added later must not count.
pub(crate) fn message_from_new_node_does_not_affect_bootstrap<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.connect(&[1, 2]);
    trio.advance(LONG);
    trio.connect_to_node_4(1);
    trio.advance(LONG);
    assert!(
        !trio.disk(1).is_bootstrapped(),
        "{}: node 3 has not answered",
        E::NAME
    );
    trio.connect(&[1, 2, 3]);
    trio.decide(1, 1);
    assert!(trio.disk(1).is_bootstrapped());
}

/// The learner node 3 is away while node 1 gets a new disk, is added again and becomes leader. Node
/// 3 still has the old disk on record, and must follow node 1 to reach the entry that records the
/// new disk.
pub(crate) fn lagging_learner_follows_leader_with_new_disk<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.decide(1, 1);
    let membership = Membership::new([1, 2].map(NodeId), [], [NodeId(3)]).unwrap();
    trio.execute(2, AdminRequest::Replace { membership });
    trio.connect(&[1, 2]);
    trio.execute(2, AdminRequest::Remove { node: NodeId(1) });
    trio.start_on_new_disk(1);
    trio.execute(
        2,
        AdminRequest::AddLearner {
            node: NodeId(1),
            address: String::new(),
        },
    );
    trio.execute(2, AdminRequest::Promote { node: NodeId(1) });
    if E::CAPABILITIES.leadership_transfer {
        let to = Some(NodeId(1));
        trio.execute(2, AdminRequest::Transfer { to });
    }
    trio.decide(1, 2);
    trio.connect(&[1, 2, 3]);
    trio.advance(Duration::from_secs(10));
    assert_eq!(
        trio.leader_of(3),
        if E::CAPABILITIES.leader { 1 } else { 3 },
        "{}",
        E::NAME
    );
    assert!(
        trio.applied(3).contains(&2),
        "{}: {:?}",
        E::NAME,
        trio.replica(3).warnings()
    );
    assert_eq!(trio.replica(3).refused_stores(), []);
}

/// Of the quorum that stored command 1, one disk is damaged and the other is unreachable. The
/// damaged node is readmitted only after the other node is back, so nothing is lost.
pub(crate) fn quarantined_node_is_readmitted_before_it_votes<E: Engine>() {
    let mut trio = one_disk_of_two_is_lost::<E>();
    trio.start_in_quarantine(1);
    trio.connect(&[1, 3]);
    assert_nothing_is_lost(&mut trio);
    trio.advance(LONG);
    let new_store = trio.replica(1).identity().store;
    let members = trio.replica(2).engine().membership().clone();
    assert!(
        members.store(NodeId(1)) == Some(new_store) && members.is_voter(NodeId(1)),
        "{members:?}"
    );
    assert_eq!(trio.applied(1), trio.applied(2), "{}", E::NAME);
    trio.connect(&[1, 2]);
    trio.decide(2, 4);
}

/// Returns a cluster whose nodes have had `rejoin_if_empty` since their first start, with command 1.
fn rejoining_trio<E: Engine>() -> Trio<E> {
    let mut trio = Trio::with_config(0, NodeConfig::default().rejoin_if_empty(true));
    trio.decide(1, 1);
    trio
}

/// Returns whether node `at` knows node `id` as a voter with its current disk.
fn votes<E: Engine>(trio: &Trio<E>, at: u64, id: u64) -> bool {
    let members = trio.replica(at).engine().membership();
    members.is_voter(NodeId(id)) && members.store(NodeId(id)) == Some(trio.disk(id).id)
}

/// Waits until the emptied node `id` votes, which it must not do without command 1.
fn assert_rejoins<E: Engine>(trio: &mut Trio<E>, id: u64) {
    trio.advance_until(|trio| (1..=3).any(|at| votes(trio, at, id)));
    trio.advance(STEP);
    assert!(trio.applied(id).contains(&1), "{}", E::NAME);
    trio.advance_until(|trio| (1..=3).all(|at| votes(trio, at, id)));
}

pub(crate) fn emptied_node_is_readmitted_before_it_votes<E: Engine>() {
    let mut trio = one_disk_of_two_is_lost::<E>();
    trio.config.rejoin_if_empty = true;
    trio.start_on_new_disk(1);
    trio.connect(&[1, 3]);
    assert_nothing_is_lost(&mut trio);
    assert_rejoins(&mut trio, 1);
    trio.connect(&[1, 2]);
    trio.decide(2, 4);
    let warnings = [1, 2].map(|id| trio.replica(id).warnings().join("\n"));
    assert!(!warnings.concat().contains("remove 1"), "{warnings:?}");
}

/// The two volumes have only failed to mount, so the cluster continues once they are back.
pub(crate) fn emptied_majority_forms_no_cluster<E: Engine>() {
    for connected in [&[1, 2, 3][..], &[1, 2]] {
        let mut trio = rejoining_trio::<E>();
        let disks = [1, 2].map(|id| (id, trio.disk(id).clone()));
        (1..=2).for_each(|id| trio.start_on_new_disk(id));
        trio.connect(connected);
        for _ in 0..2 {
            (1..=3).for_each(|id| trio.propose(id, 2));
            trio.advance(LONG);
            assert!(!trio.is_answered(2), "{}", E::NAME);
            for id in 1..=2 {
                assert!(trio.applied(id).is_empty() && !votes(&trio, id, id));
                trio.start(id, trio.disk(id).clone());
            }
        }
        for (id, disk) in disks {
            trio.start(id, disk);
        }
        trio.connect(&[1, 2, 3]);
        trio.decide(1, 3);
        assert!(trio.applied(1).contains(&1), "{}", E::NAME);
    }
}

pub(crate) fn emptied_node_rejoins_after_interruption_at_any_step<E: Engine>() {
    for is_emptied_again in [false, true] {
        for rounds in 0.. {
            let mut trio = rejoining_trio::<E>();
            let id = trio.leader_of(1) % 3 + 1;
            trio.start_on_new_disk(id);
            for _ in 0..rounds {
                trio.now = trio.now + STEP * 3;
                trio.round();
            }
            if (1..=3).any(|at| votes(&trio, at, id)) {
                assert!(rounds > 10, "{}: only {rounds} rounds", E::NAME);
                break;
            }
            assert!(rounds < 500, "{}: the node does not rejoin", E::NAME);
            if is_emptied_again {
                trio.start_on_new_disk(id);
            } else {
                trio.start(id, trio.disk(id).clone());
            }
            assert_rejoins(&mut trio, id);
        }
    }
}

/// If the cluster recorded the store, the restarted node would take itself for an initial voter.
pub(crate) fn emptied_node_is_not_recorded_before_its_first_write<E: Engine>() {
    let mut trio = rejoining_trio::<E>();
    let lost = trio.disk(1).id;
    trio.start_on_new_disk(1);
    trio.stall(1);
    trio.advance(LONG);
    let members = trio.replica(2).engine().membership();
    assert_eq!(members.store(NodeId(1)), Some(lost), "{}", E::NAME);
    trio.start(1, trio.disk(1).clone());
    trio.resume_disks();
    assert_rejoins(&mut trio, 1);
}

/// The volume had failed to mount, and returns after its node has rejoined on another disk.
pub(crate) fn replaced_disk_is_not_readmitted<E: Engine>() {
    let mut trio = rejoining_trio::<E>();
    let replaced = trio.disk(1).clone();
    trio.start_on_new_disk(1);
    assert_rejoins(&mut trio, 1);
    let current = trio.disk(1).id;
    trio.start(1, replaced);
    trio.advance(LONG);
    let members = trio.replica(2).engine().membership();
    assert_eq!(members.store(NodeId(1)), Some(current), "{}", E::NAME);
}

/// A leader without a quorum has a full queue of admin requests. The quarantined node retries, and
/// is readmitted once the queue has space.
pub(crate) fn quarantined_node_retries_while_admin_queue_is_full<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.decide(1, 1);
    let leader = trio.leader_of(1);
    let damaged = leader % 3 + 1;
    trio.start_in_quarantine(damaged);
    trio.connect(&[leader, damaged]);
    for port in 1..=100 {
        let address = format!("there:{port}");
        trio.ask(
            leader,
            AdminRequest::SetAddress {
                node: NodeId(leader),
                address,
            },
        );
    }
    trio.advance(STEP);
    let last = trio.last_administered();
    let is_full = matches!(last, Some(Err(Error::Refused { reason })) if reason.contains("too many admin requests"));
    assert!(is_full, "{}: {last:?}", E::NAME);
    trio.advance(STEP * 10);
    assert_eq!(
        trio.leader_of(leader),
        leader,
        "{}: only a leader admits disks",
        E::NAME
    );
    trio.connect(&[1, 2, 3]);
    trio.advance(LONG);
    let new_store = trio.replica(damaged).identity().store;
    let members = trio.replica(leader).engine().membership();
    assert!(
        members.store(NodeId(damaged)) == Some(new_store) && members.is_voter(NodeId(damaged)),
        "{members:?}"
    );
}

/// Only node 4 and a partitioned leader have recorded the new disk of node 4. The next leader lacks
/// that entry, so node 4 must ask again.
pub(crate) fn node_readmitted_by_deposed_leader_asks_next_leader<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.start_fourth(false);
    trio.decide(1, 1);
    trio.execute(
        1,
        AdminRequest::AddLearner {
            node: NodeId(4),
            address: String::new(),
        },
    );
    trio.advance(LONG);
    let leader = trio
        .replica(1)
        .standing()
        .leader
        .expect("there is a leader")
        .0;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    trio.start_fourth(true);
    let store = trio.replica(4).identity().store;
    // The follower confirms the leader, but crashes before it has stored the new membership.
    trio.connect(&[leader, others[0], 4]);
    trio.stall(others[0]);
    trio.advance(Duration::from_millis(300));
    let known = trio.replica(4).engine().membership().store(NodeId(4));
    // Raft uses the newest membership in its log, committed or not.
    assert_eq!(known == Some(store), !E::CAPABILITIES.holes, "{}", E::NAME);
    trio.connect(&others);
    trio.start(others[0], trio.disk(others[0]).clone());
    trio.resume_disks();
    trio.decide(others[0], 2);
    trio.connect(&[others[0], others[1], 4]);
    trio.advance(LONG);
    assert!(
        trio.applied(4).contains(&2),
        "{}: {:?}",
        E::NAME,
        trio.replica(4).warnings()
    );
}

/// All disks were damaged at once. Their data may still be recoverable, and a new cluster of the
/// same name would hide the loss.
pub(crate) fn replacement_disks_do_not_bootstrap<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.decide(1, 1);
    (1..=3).for_each(|id| trio.start_in_quarantine(id));
    trio.propose(1, 2);
    trio.advance(LONG);
    assert!(
        !trio.is_answered(2) && (1..=3).all(|id| !trio.disk(id).is_bootstrapped()),
        "{}",
        E::NAME
    );
}

#[cfg(feature = "raft")]
#[test]
fn joining_node_refuses_no_initial_member() {
    let mut trio = Trio::<quorate::Raft>::new(0);
    trio.connect(&[1, 2, 4]);
    trio.connect_joining_node(1);
    trio.advance(LONG);
    assert_eq!(trio.replica(1).refused_stores(), []);
    let warnings = trio.replica(1).warnings().join("\n");
    assert!(
        warnings.contains("node 3 has not answered; start it"),
        "{warnings}"
    );
}

/// Node 3 starts last, and the transport reports no connections. The other nodes have queried node
/// 3 in vain, and retry at different times.
pub(crate) fn two_nodes_commit_if_third_stops_right_after_bootstrap<E: Engine>() {
    let mut trio = Trio::<E>::new(0);
    trio.connect(&[1, 2]);
    trio.advance(2 * STEP);
    trio.start_on_new_disk(2);
    trio.advance(STEP);
    trio.start_on_new_disk(3);
    trio.connect(&[1, 2, 3]);
    trio.advance_until(|trio| trio.disk(1).is_bootstrapped());
    trio.connect(&[1, 2]);
    trio.decide(2, 1);
}
