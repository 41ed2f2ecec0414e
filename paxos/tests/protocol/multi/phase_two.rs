//! Phase 2: values are chosen per slot, by a quorum of members, at one ballot.

use quorate_consensus_api::{FlowLimits, Generation, Index, Outcome, Refusal, Role};
use quorate_engine::ReadRound;
use quorate_paxos::Body;

use crate::multi::{ACCEPT, Cluster, ClusterExt, Packet, ballot, is_accept, is_accepted, timing};

fn slots(packet: &Packet) -> (u64, u64) {
    if let Body::Accepted { first, last, .. } = packet.message.body {
        (first.0, last.0)
    } else {
        (0, 0)
    }
}

/// Lamport 2001, section 3: the leader may propose in slot 4 before slot 3 is chosen. Slot 4 is
/// chosen out of order, and applied in order.
#[test]
fn slot_chosen_out_of_order_is_applied_in_order() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write(1);
    assert_eq!(cluster.commit(1), 2);
    cluster.propose(1);
    let third = cluster.take(is_accept);
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_only(|packet| is_accept(packet) && packet.to == 2);
    cluster.complete_writes(2);
    let accepted = cluster.deliver_only(is_accepted);
    assert_eq!(accepted.iter().map(slots).collect::<Vec<_>>(), [(4, 4)]);
    assert!(cluster.engine(1).is_chosen(Index(4)));
    assert!(!cluster.engine(1).is_chosen(Index(3)));
    assert_eq!(
        (cluster.commit(1), cluster.member(1).applied),
        (2, Index(2))
    );
    cluster.deliver(&third[1]);
    cluster.complete_all_writes();
    cluster.deliver_only(is_accepted);
    assert_eq!(
        (cluster.commit(1), cluster.member(1).applied),
        (4, Index(4))
    );
}

/// oxia #1239, iggy #4073: the acknowledgement of the second message was also counted for the first
/// message.
#[test]
fn acknowledgement_does_not_cover_slots_below_gap() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.drop_all();
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_round_where(is_accept);
    let accepted = cluster.deliver_only(is_accepted);
    assert!(
        accepted.iter().all(|packet| slots(packet) == (3, 3)),
        "{accepted:?}"
    );
    assert_eq!(cluster.commit(1), 1, "slot 2 is held by the leader alone");
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.commit(1), 3, "the lost entry is retransmitted");
}

/// The leader's own vote is part of the quorum, and like every vote it counts only once it is
/// durable.
#[test]
fn leader_vote_counts_only_once_durable() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    assert_eq!(
        cluster
            .packets
            .iter()
            .filter(|packet| is_accept(packet))
            .count(),
        2,
        "sent at once"
    );
    cluster.deliver_only(|packet| is_accept(packet) && packet.to == 2);
    cluster.complete_writes(2);
    cluster.deliver_only(is_accepted);
    assert_eq!(
        cluster.commit(1),
        1,
        "one durable vote is no quorum of three"
    );
    cluster.complete_writes(1);
    assert_eq!(cluster.commit(1), 2);
}

/// Duplicate acknowledgements and acknowledgements of another ballot do not count.
#[test]
fn duplicate_and_stale_acknowledgements_do_not_count() {
    let mut cluster = Cluster::with_leader(5);
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_only(|packet| is_accept(packet) && packet.to == 2);
    cluster.drop_all();
    cluster.complete_writes(2);
    let accepted = cluster.take(is_accepted).remove(0);
    for _ in 0..5 {
        cluster.deliver(&accepted);
    }
    let own_ballot = cluster.engine(1).promised();
    let body = Body::Accepted {
        first: Index(2),
        last: Index(2),
        commit: Index(0),
        round: ReadRound(0),
    };
    cluster.inject(3, 1, ballot(own_ballot.round - 1, 1), body, &[]);
    cluster.inject(4, 1, ballot(own_ballot.round + 1, 4), body, &[]);
    cluster.inject(9, 1, own_ballot, body, &[]);
    assert_eq!(cluster.commit(1), 1);
    let body = Body::Accepted {
        first: Index(1),
        last: Index(9),
        commit: Index(0),
        round: ReadRound(0),
    };
    cluster.inject(5, 1, own_ballot, body, &[]);
    assert_eq!(
        cluster.commit(1),
        1,
        "an acknowledgement of unproposed slots is ignored"
    );
}

/// A bug that trex fixed: a follower holds the old leader's value in a slot in which the new
/// leader's value was chosen.
#[test]
fn follower_does_not_commit_value_of_earlier_ballot() {
    let mut cluster = Cluster::with_leader(3);
    // Node 3 alone accepts what node 1 proposes in slot 2.
    cluster.propose(1);
    cluster.deliver_only(|packet| is_accept(packet) && packet.to == 3);
    cluster.complete_writes(3);
    cluster.drop_all();
    cluster.crash(1);
    // Node 1 restarts without slot 2 and promises node 2's ballot, so a different value is chosen
    // in that slot.
    cluster.restart(1);
    assert_eq!(cluster.last(1), 1);
    cluster.elect_without(2, &[3]);
    cluster.write_without(2, 1, &[3]);
    assert_eq!((cluster.shape(2).as_str(), cluster.commit(2)), ("nnC", 3));
    // Node 3 missed all of that, and receives only the commit index.
    cluster.fire_timer(2);
    cluster
        .deliver_only(|packet| matches!(packet.message.body, Body::Heartbeat(_)) && packet.to == 3);
    assert_eq!((cluster.commit(3), cluster.shape(3).as_str()), (1, "nC"));
    cluster.drop_all();
    cluster.run(timing().heartbeat * 4);
    assert_eq!((cluster.commit(3), cluster.shape(3).as_str()), (3, "nnC"));
}

/// A slot that is known to be chosen is not rewritten. The proposer gets the commit index instead.
#[test]
fn accept_for_chosen_slot_returns_commit_index() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write(1);
    cluster.run(timing().heartbeat * 2);
    let held = cluster.held(2, 2).cloned();
    let again = cluster.placed(2, ballot(9, 3));
    cluster.inject(3, 2, ballot(9, 3), ACCEPT, &[again]);
    cluster.complete_writes(2);
    assert!(cluster.packets.iter().all(|packet| !is_accepted(packet)));
    let is_heartbeat_response = |packet: &Packet| matches!(packet.message.body, Body::Heard { commit, .. } if commit == Index(2));
    assert!(cluster.packets.iter().any(is_heartbeat_response));
    assert_eq!(cluster.held(2, 2), held.as_ref());
}

/// The frames and bytes in flight to an unresponsive member stay within their limits, and a lost
/// frame delays no member for long.
#[test]
fn in_flight_frames_are_bounded_and_lost_frames_retransmitted() {
    let mut cluster = Cluster::new(3);
    cluster.limits = FlowLimits {
        inflight_frames_max: 2,
        inflight_bytes_max: 400,
        frame_bytes_max: 200,
    };
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    cluster.elect(1);
    cluster.propose_many(1, 20);
    let sent = cluster.take(|packet| is_accept(packet) && packet.to == 2);
    assert_eq!(sent.len(), 2, "flow control holds back the rest");
    cluster.run_without(timing().heartbeat * 2, &[2]);
    assert_eq!((cluster.commit(1), cluster.commit(3)), (21, 21));
    cluster.run(timing().heartbeat * 10);
    assert_eq!(cluster.commit(2), 21);
    assert_eq!(cluster.shape(2), cluster.shape(1));
}

/// An earlier leader's proposals may or may not be chosen. Once the new barrier is chosen, both
/// leaders report their outcome as unknown.
#[test]
fn earlier_proposals_become_unknown_once_barrier_is_chosen() {
    let mut cluster = Cluster::with_leader(3);
    let proposal = cluster.propose(1);
    cluster.drop_all();
    cluster.propose(3);
    assert_eq!(
        cluster.member(3).proposals[0].1,
        Outcome::Refused(Refusal::NotLeader)
    );
    assert_eq!(
        cluster.member(1).proposals,
        [(proposal, Outcome::Accepted(ballot(1, 1)))]
    );
    cluster.elect_without(2, &[1]);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.role(1), Role::Follower);
    for id in 1..=3 {
        assert_eq!(
            cluster.member(id).forgotten_below,
            ballot(2, 2),
            "node {id}"
        );
    }
}

/// Until then, the new leader may still choose the proposals, and report them as committed.
#[test]
fn earlier_proposals_stay_pending_until_barrier_is_chosen() {
    let mut cluster = Cluster::new(3);
    cluster.begin_ballot(1);
    cluster.deliver_round();
    cluster.deliver_round();
    cluster.deliver_only(is_accept);
    assert_eq!((cluster.shape(2).as_str(), cluster.commit(2)), ("n", 0));
    assert_eq!(cluster.member(2).forgotten_below, Generation::ZERO);
    cluster.settle();
    assert_eq!(cluster.member(2).forgotten_below, ballot(1, 1));
}

#[test]
fn leader_vote_does_not_cover_slots_of_later_write() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose_many(1, 2);
    cluster.deliver_only(|packet| packet.to == 2);
    cluster.complete_writes(2);
    cluster.deliver_only(is_accepted);
    for commit in [2, 3] {
        cluster.complete_write(1);
        assert_eq!(cluster.commit(1), commit);
    }
}

#[test]
fn repeated_accept_for_chosen_slot_is_acknowledged_again() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    let accept = cluster.packets[0].clone();
    cluster.settle();
    assert_eq!(cluster.commit(accept.to), 2);
    cluster.deliver(&accept);
    assert_eq!(
        cluster.packets.iter().map(slots).collect::<Vec<_>>(),
        [(2, 2)]
    );
}

/// A new leader would wait for the same disks.
#[test]
fn leader_waiting_for_disks_of_responsive_followers_stays() {
    let mut cluster = Cluster::with_leader(3);
    cluster.hung.extend([2, 3]);
    cluster.propose(1);
    cluster.run(timing().election_timeout_max);
    assert_eq!((cluster.role(1), cluster.commit(1)), (Role::Leader, 1));
}
