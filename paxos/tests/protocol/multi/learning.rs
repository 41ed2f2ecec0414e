//! Catch-up: members learn which values are chosen.

use quorate_consensus_api::{Engine, Index, Role};
use quorate_paxos::Body;

use crate::multi::{
    Cluster, ClusterExt, Packet, ballot, is_accept, is_accepted, is_ask, is_learn, is_prepare,
    is_promise, sizes, timing,
};

/// A follower requests the entries that it missed, and receives them in several frames.
#[test]
fn restarted_follower_requests_missed_entries() {
    let mut cluster = Cluster::new(3);
    cluster.limits.frame_bytes_max = 300;
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    cluster.elect(1);
    cluster.propose_many(1, 20);
    cluster.crash(3);
    cluster.run(timing().heartbeat * 3);
    cluster.restart(3);
    cluster.run(timing().heartbeat * 10);
    assert_eq!(
        (cluster.commit(3), cluster.shape(3)),
        (21, cluster.shape(1))
    );
}

/// Members catch up from each other even without a leader.
#[test]
fn lagging_member_without_leader_catches_up() {
    let mut cluster = Cluster::with_leader(5);
    cluster.write_without(1, 5, &[4, 5]);
    cluster.run_without(timing().heartbeat * 2, &[4, 5]);
    assert_eq!((cluster.commit(2), cluster.commit(4)), (6, 1));
    for id in [1, 3, 5] {
        cluster.crash(id);
    }
    cluster.run(timing().election_timeout_max * 3);
    assert_eq!((cluster.leader(), cluster.commit(4)), (None, 6));
}

/// A learner waits for its leader's entries only while that leader is active. Otherwise a sole
/// voter that does not yet know of its vote would wait for ever.
#[test]
fn learner_with_crashed_leader_catches_up_from_follower() {
    let mut cluster = Cluster::new(3);
    cluster.join(4);
    cluster.elect(1);
    cluster.change(1, &[1, 2, 3], &[4]);
    cluster.run(timing().heartbeat * 4);
    let before = cluster.commit(4);
    cluster.write_without(1, 5, &[4]);
    cluster.run_without(timing().heartbeat * 2, &[4]);
    assert_eq!((cluster.commit(3), cluster.commit(4)), (before + 5, before));
    [1, 2].into_iter().for_each(|id| cluster.crash(id));
    cluster.run(timing().election_timeout_max * 3);
    assert_eq!((cluster.leader(), cluster.commit(4)), (None, before + 5));
}

/// The source of a catch-up may lose its commit index in a crash. The lagging member then asks
/// other members.
#[test]
fn catch_up_source_losing_commit_index_is_replaced() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 9, &[3]);
    cluster.run_without(timing().heartbeat * 2, &[3]);
    assert_eq!(
        (cluster.commit(1), cluster.commit(2), cluster.commit(3)),
        (10, 10, 1)
    );
    cluster.restart(1);
    assert_eq!(cluster.commit(1), 0, "no watermark was written yet");
    cluster.run(timing().election_timeout_max * 4);
    assert!(cluster.leader().is_some());
    assert_eq!((cluster.commit(1), cluster.commit(3)), (11, 11));
}

/// A follower does not request entries that are in flight. It requests them only if they are still
/// missing at the next heartbeat.
#[test]
fn commit_overtaking_entries_causes_no_catch_up_request() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    let late = cluster.take(|packet| is_accept(packet) && packet.to == 3);
    cluster.settle();
    assert_eq!(cluster.commit(1), 2);
    assert!(cluster.packets.iter().all(|packet| !is_ask(packet)));
    late.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(
        cluster.commit(3),
        2,
        "the announcement counts once the entry is there"
    );
}

/// Chosen entries of a higher ballot prove to a leader that it has been replaced.
#[test]
fn leader_learning_entries_of_higher_ballot_steps_down() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.drop_all();
    cluster.elect_without(2, &[1]);
    cluster.write_without(2, 1, &[1]);
    cluster.inject(
        1,
        2,
        cluster.engine(1).promised(),
        Body::Ask { from: Index(2) },
        &[],
    );
    let learn = cluster.take(is_learn).remove(0);
    cluster.deliver(&learn);
    assert_ne!(cluster.leader(), Some(1));
    assert_eq!(cluster.engine(1).promised(), cluster.engine(2).promised());
    assert_eq!((cluster.commit(1), cluster.shape(1).as_str()), (3, "nnC"));
}

/// The commit index is kept in memory. If all members that knew it have crashed, a leader that
/// received it must not wait for the entries for ever. A new phase 1 finds the accepted values.
#[test]
fn commit_index_lost_by_all_is_recovered_by_new_ballot() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 3, &[3]);
    assert_eq!((cluster.commit(1), cluster.commit(3)), (4, 1));
    cluster.restart(2);
    cluster.campaign(3);
    // Node 1 promises and reports its commit index, but crashes before it sends the entries.
    let carried = |packet: &Packet| packet.to != 2 && !is_ask(packet);
    for _ in 0..5 {
        cluster.deliver_only(carried);
        cluster.complete_writes(1);
        cluster.complete_writes(3);
    }
    cluster.drop_all();
    cluster.restart(1);
    assert_eq!(
        (
            cluster.commit(1),
            cluster.commit(2),
            cluster.shape(3).as_str()
        ),
        (0, 0, "n...n")
    );
    cluster.run(timing().election_timeout_max * 6);
    let leader = cluster.leader().expect("there is a leader again");
    assert_eq!(&cluster.shape(leader)[..4], "nCCC");
    assert_eq!(cluster.commit(3), cluster.last(leader));
}

/// A leader does not send a slot that its follower reports as chosen. If that follower crashes and
/// no other member knows that the slot is chosen, the current ballot would wait for ever, although
/// it proposed the value itself. The next ballot finds the value again.
#[test]
fn commit_index_lost_by_follower_causes_new_proposal() {
    let mut cluster = Cluster::new(3);
    cluster.elect(3);
    cluster.propose(3);
    cluster.deliver_round_where(|packet| is_accept(packet) && packet.to == 1);
    cluster.deliver_only(is_accepted);
    cluster.drop_all();
    cluster.inject(
        2,
        3,
        cluster.engine(3).promised(),
        Body::Ask { from: Index(2) },
        &[],
    );
    let learn = cluster.take(is_learn).remove(0);
    cluster.crash(3);

    cluster.begin_ballot(1);
    cluster.deliver_only(is_prepare);
    cluster.complete_writes(2);
    cluster.deliver_only(is_promise);
    cluster.deliver(&learn);
    for _ in 0..4 {
        cluster.complete_all_writes();
        cluster.deliver_only(|packet| !is_ask(packet));
    }
    assert_eq!(
        (cluster.commit(1), cluster.commit(2)),
        (1, 2),
        "only node 2 knows, and has not sent the value"
    );
    cluster.drop_all();
    cluster.restart(2);
    assert_eq!(
        cluster.commit(2),
        0,
        "the commit index is lost in the crash"
    );
    cluster.run(timing().election_timeout_max * 6);
    assert_eq!(cluster.commit(1), cluster.last(1));
}

/// A response may overtake an earlier response. An entry above the sender's commit index is not
/// chosen.
#[test]
fn entry_after_gap_or_above_commit_index_is_not_learned() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 2, &[3]);
    let learn = |cluster: &mut Cluster, slot, commit| {
        let entry = cluster
            .held(1, slot)
            .expect("the leader has the entry")
            .clone();
        cluster.inject(
            1,
            3,
            ballot(1, 1),
            Body::Learn {
                commit: Index(commit),
            },
            &[entry],
        );
        cluster.commit(3)
    };
    assert_eq!(learn(&mut cluster, 3, 3), 1);
    assert_eq!(learn(&mut cluster, 2, 1), 1);
    assert_eq!(learn(&mut cluster, 2, 3), 2);
}

#[test]
fn member_without_leader_has_one_request_in_flight() {
    let mut cluster = Cluster::new(3);
    let body = Body::PreElect {
        commit: Index(5),
        sizes: sizes(1024),
    };
    for id in [2, 3] {
        cluster.inject(id, 1, ballot(1, id), body, &[]);
    }
    assert_eq!(cluster.take(is_ask).len(), 1);
}

#[test]
fn learnt_entry_that_closes_gap_commits_entries_after_it() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 1, &[3]);
    cluster.write(1);
    assert_eq!((cluster.shape(3).as_str(), cluster.commit(3)), ("n.C", 1));
    let missing = cluster.held(1, 2).unwrap().clone();
    cluster.inject(
        2,
        3,
        ballot(1, 1),
        Body::Learn { commit: Index(2) },
        &[missing],
    );
    assert_eq!(cluster.commit(3), 3);
}

#[test]
fn new_leader_ahead_of_all_members_sends_chosen_entries_at_once() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 1, &[3]);
    cluster.crash(1);
    cluster.elect_without(2, &[1]);
    assert_eq!((cluster.shape(3).as_str(), cluster.commit(3)), ("nCn", 3));
}

/// The leader needs a snapshot that never arrives. The member that has the slots must lead.
#[test]
fn leader_stuck_on_chosen_slot_steps_down_and_campaigns_last() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 4, &[3]);
    cluster.snapshot(2, 0);
    cluster.crash(1);
    cluster.elect_without(3, &[1]);
    cluster.run(timing().election_timeout_min + timing().heartbeat * 3);
    assert_eq!(cluster.role(3), Role::Follower);
    assert!(cluster.engine(3).deadline() > cluster.member(3).now + timing().election_timeout_max);
    cluster.run(timing().election_timeout_max);
    assert_eq!(cluster.leader(), Some(2));
}
