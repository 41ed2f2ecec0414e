//! What the engine and its messages tell the node.

use quorate_consensus_api::{DurableState, Engine, Event, Index, Lane, Message as _, NodeId, Time};
use quorate_paxos::{Body, MultiPaxosConfig};

use crate::multi::{
    Cluster, ClusterExt, Packet, ballot, idle, is_accept, is_accepted, is_prepare, is_promise,
    timing, voters, windowed,
};

/// Elects node 1 and commits an entry. Returns all packets that were delivered.
fn elect_and_write(cluster: &mut Cluster) -> Vec<Packet> {
    cluster.campaign(1);
    let mut packets: Vec<Packet> = (0..8).flat_map(|_| cluster.deliver_round()).collect();
    cluster.propose(1);
    packets.extend((0..3).flat_map(|_| cluster.deliver_round()));
    assert_eq!(cluster.commit(3), 2);
    packets
}

#[test]
fn messages_that_may_carry_entries_use_data_lane() {
    for packet in elect_and_write(&mut Cluster::new(3)) {
        let is_data = is_accept(&packet) || is_promise(&packet);
        let lane = if is_data { Lane::Data } else { Lane::Control };
        assert_eq!(packet.message.lane(), lane, "{packet:?}");
    }
}

/// The node compares both to detect a disk that was rolled back.
#[test]
fn recovered_state_equals_highest_asserted_state() {
    let mut cluster = Cluster::new(3);
    let packets = elect_and_write(&mut cluster);
    let asserted = |which: fn(&Packet) -> bool| {
        let packets = packets.iter().filter(|packet| which(packet));
        packets.filter_map(|packet| packet.message.asserts()).max()
    };
    let state = |index| Some(DurableState::new(ballot(1, 1), Index(index)));
    assert_eq!(asserted(is_prepare), state(0));
    assert_eq!(asserted(is_promise), state(0));
    assert_eq!(asserted(is_accept), state(0), "sent before the write");
    assert_eq!(asserted(is_accepted), state(2));
    cluster.restart(2);
    assert_eq!(cluster.engine(2).recovered_state(), state(2));
}

#[test]
fn voter_counts_with_flexible_quorums_follow_configured_sizes() {
    for (promises, acceptances) in [(4, 2), (2, 4)] {
        let options = MultiPaxosConfig::default()
            .phase_1_quorum(Some(promises))
            .phase_2_quorum(Some(acceptances));
        let cluster = Cluster::with_options(voters(1..=5), options, 1);
        assert_eq!(cluster.engine(1).voters_needed(), 4);
        assert_eq!(cluster.engine(1).commit_quorum(), acceptances);
    }
}

#[test]
fn member_is_reachable_from_promise_until_silent_for_timeout() {
    let mut cluster = Cluster::new(3);
    let heard = |cluster: &Cluster| [1, 2, 3].map(|id| cluster.engine(1).is_reachable(NodeId(id)));
    cluster.begin_ballot(1);
    cluster.advance(1, timing().heartbeat);
    cluster.deliver_round_where(|packet| packet.to == 2);
    cluster.deliver_only(is_promise);
    assert_eq!(heard(&cluster), [Some(true), Some(true), None]);
    cluster.run_without(timing().election_timeout_min, &[3]);
    assert_eq!(heard(&cluster), [Some(true), Some(true), Some(false)]);
    assert_eq!(
        cluster.engine(2).is_reachable(NodeId(1)),
        None,
        "not the leader"
    );
}

/// The node would forward proposals to a proposer that still rejects them.
#[test]
fn follower_of_recovering_proposer_reports_no_leader() {
    let mut cluster = Cluster::new(3);
    cluster.begin_ballot(1);
    cluster.deliver_round_where(is_prepare);
    assert_eq!(cluster.engine(2).standing().leader, None);
    cluster.settle();
    assert_eq!(cluster.engine(2).standing().leader, Some(NodeId(1)));
}

#[test]
fn progress_of_member_behind_compacted_log_needs_snapshot() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 2, &[3]);
    cluster.run_without(timing().heartbeat * 2, &[3]);
    cluster.snapshot(1, 0);
    assert!(cluster.progress(1, 3).needs_snapshot);
    assert!(!cluster.progress(1, 2).needs_snapshot);
}

#[test]
fn node_waiting_to_be_added_needs_no_tick() {
    let mut cluster = Cluster::new(3);
    cluster.join(4);
    assert_eq!(cluster.engine(4).deadline(), Time::MAX);
}

#[test]
fn only_member_campaigns_without_delay() {
    let cluster = Cluster::new(1);
    assert_eq!(cluster.engine(1).deadline(), cluster.member(1).now);
}

#[test]
fn leader_after_heartbeat_needs_tick_one_interval_later() {
    let mut cluster = idle();
    cluster.fire_timer(1);
    let next = cluster.member(1).now + timing().heartbeat;
    assert_eq!(cluster.engine(1).deadline(), next);
}

#[test]
fn candidate_after_pre_vote_request_waits_for_whole_timeout() {
    let mut cluster = idle();
    cluster.campaign(2);
    let is_pre_vote = |packet: &Packet| matches!(packet.message.body, Body::PreElect { .. });
    assert!(cluster.packets.iter().any(is_pre_vote));
    let earliest = cluster.member(2).now + timing().election_timeout_min;
    assert!(cluster.engine(2).deadline() >= earliest);
}

/// The node forwards the proposals, or rejects them, instead of holding them back.
#[test]
fn member_that_does_not_lead_takes_proposals() {
    let mut cluster = Cluster::new(3);
    cluster.begin_ballot(1);
    assert!(cluster.engine(1).takes_proposals());
    assert!(cluster.engine(2).takes_proposals());
}

#[test]
fn leader_during_transfer_takes_no_proposals() {
    let mut cluster = idle();
    assert!(cluster.engine(1).takes_proposals());
    cluster.transfer(1, Some(2));
    assert!(!cluster.engine(1).takes_proposals());
}

#[test]
fn leader_with_waiting_membership_takes_no_proposals() {
    let mut cluster = idle();
    cluster.propose(1);
    cluster.meet_store(1, 2, 7);
    assert!(!cluster.engine(1).takes_proposals());
    cluster.settle();
    assert!(cluster.engine(1).takes_proposals());
}

/// Forwarded entries could otherwise keep the leader's own clients waiting forever.
#[test]
fn leader_with_full_window_queues_one_entry_behind_forwarded_ones() {
    let mut cluster = windowed(3, 2);
    cluster.elect(1);
    cluster.propose_many(1, 2);
    assert!(!cluster.engine(1).takes_proposals());
    let forwarded = cluster.entry(2);
    cluster.step(1, Event::Propose(forwarded));
    assert!(cluster.engine(1).takes_proposals());
    cluster.propose(1);
    assert!(!cluster.engine(1).takes_proposals());
}
