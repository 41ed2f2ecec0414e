//! Catch-up: members learn which values are chosen.

use quorate_consensus_api::{Engine, Generation, Index};
use quorate_paxos::single::{Body, Won};

use super::{
    ACCEPT, Cluster, ClusterExt, PREPARE, ballot, is_accept, is_ask, is_chosen, is_learn, timing,
};

/// The proposer's announcement is lost. The lagging member gets the commit index from another
/// member, and requests the entries.
#[test]
fn member_missing_announcement_catches_up_from_any_peer() {
    let mut cluster = Cluster::connected(3);
    cluster.write_without(1, 1, &[3]);
    cluster.crash(1);
    assert_eq!((cluster.commit(2), cluster.commit(3)), (1, 0));
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.commit(3), cluster.shape(3).as_str()), (1, "C"));
}

/// After a crash of all members, no member knows the commit index. One member recovers slot after
/// slot, without a backoff between slots.
#[test]
fn entries_after_full_restart_are_recovered_without_backoff() {
    let mut cluster = Cluster::connected(3);
    cluster.write_many(1, 20);
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    assert_eq!(cluster.commit(1), 0);
    cluster.run(timing().election_timeout_max * 2);
    assert!(cluster.ids().iter().all(|id| cluster.commit(*id) == 20));
}

/// A member that was down receives the missing entries in frames of bounded size.
#[test]
fn restarted_member_catches_up_in_bounded_frames() {
    let mut cluster = Cluster::connected(3);
    cluster.limits.frame_bytes_max = 300;
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    cluster.exchange_status();
    cluster.crash(3);
    cluster.write_many(1, 20);
    cluster.restart(3);
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.commit(3), cluster.shape(3)), (20, "C".repeat(20)));
}

/// The value of an earlier ballot may differ from the value that a later ballot chose. Only the
/// same or a higher ballot counts.
#[test]
fn announcement_does_not_commit_value_of_earlier_ballot() {
    let mut cluster = Cluster::new(3);
    let old = cluster.placed(1, ballot(1, 2));
    cluster.inject(
        2,
        1,
        ballot(1, 2),
        Body::Accept {
            won: Won::default(),
        },
        &[old],
    );
    cluster.complete_writes(1);
    let won = Won {
        first: Index(1),
        last: Index(1),
    };
    cluster.inject(3, 1, ballot(2, 3), Body::Chosen { won }, &[]);
    assert_eq!(cluster.commit(1), 0);
    cluster.inject(3, 1, ballot(1, 2), Body::Chosen { won }, &[]);
    assert_eq!(
        cluster.commit(1),
        0,
        "a message in another member's name does not count"
    );
    cluster.inject(2, 1, ballot(1, 2), Body::Chosen { won }, &[]);
    assert_eq!(cluster.commit(1), 1);
}

/// An announcement covers all slots that its ballot has won, so the next announcement replaces a
/// lost announcement.
#[test]
fn lost_announcement_is_covered_by_next_accept() {
    let mut cluster = Cluster::connected(3);
    for _ in 0..3 {
        cluster.propose(1);
        cluster.settle_where(|_, to| to != 3);
    }
    assert_eq!((cluster.commit(1), cluster.commit(3)), (3, 0));
    let mut cluster = Cluster::connected(3);
    for _ in 0..3 {
        cluster.propose(1);
        while cluster.commit(1) < cluster.last(1) || cluster.last(1) == 0 {
            cluster.complete_all_writes();
            cluster.deliver_only(|packet| !(is_chosen(packet) && packet.to == 3));
        }
        cluster.take(|packet| is_chosen(packet) && packet.to == 3);
        cluster.settle();
    }
    cluster.propose(1);
    cluster.deliver_only(is_accept);
    assert_eq!(
        cluster.commit(3),
        3,
        "the next `Accept` carries the announcement"
    );
    assert!(!cluster.packets.iter().any(is_learn));
}

/// A member cannot know whether a snapshot contains its own value, so it does not propose the value
/// again.
#[test]
fn own_value_after_snapshot_is_not_proposed_again() {
    let mut cluster = Cluster::connected(3);
    let own_proposal = cluster.propose(3);
    cluster.complete_writes(3);
    cluster.drop_all();
    for _ in 0..5 {
        cluster.write_without(1, 1, &[3]);
    }
    cluster.snapshot(1, 0);
    cluster.complete_writes(1);
    cluster.crash(2);
    cluster.run(timing().heartbeat * 3);
    assert!(cluster.member(1).snapshots_needed.contains(&3));
    cluster.carry_snapshot(1, 3);
    assert_eq!(
        (cluster.commit(3), cluster.engine(3).takes_proposals()),
        (5, true)
    );
    cluster.run(timing().election_timeout_max * 2);
    assert!(
        cluster
            .committed
            .values()
            .all(|entry| entry.proposal != own_proposal)
    );
}

/// TigerBeetle PR #364 truncated a suffix that may have been chosen. A snapshot replaces only the
/// slots that it covers.
#[test]
fn snapshot_keeps_values_accepted_above_its_index() {
    let mut cluster = Cluster::connected(3);
    for _ in 0..4 {
        cluster.write_without(1, 1, &[3]);
    }
    cluster.snapshot(1, 0);
    cluster.complete_writes(1);
    let above = cluster.placed(5, ballot(7, 2));
    cluster.inject(
        2,
        3,
        ballot(7, 2),
        Body::Accept {
            won: Won::default(),
        },
        &[above],
    );
    cluster.complete_writes(3);
    cluster.carry_snapshot(1, 3);
    cluster.complete_writes(3);
    cluster.restart(3);
    assert_eq!(
        (cluster.commit(3), cluster.engine(3).accepted_at(Index(5))),
        (4, Some(ballot(7, 2)))
    );
    assert_eq!(
        cluster.engine(3).promised(),
        ballot(7, 2),
        "the promise is kept too"
    );
}

#[test]
fn announcement_of_impossible_slots_is_ignored() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(1, 2));
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[entry]);
    cluster.read(1, 1);
    for (first, last) in [(2, 1), (1, u64::MAX)] {
        let won = Won {
            first: Index(first),
            last: Index(last),
        };
        cluster.inject(2, 1, ballot(1, 2), Body::Chosen { won }, &[]);
        assert_eq!((cluster.commit(1), cluster.take(is_ask).len()), (0, 0));
    }
}

/// An idle member waits for the entries that may be in flight.
#[test]
fn lagging_member_asks_at_once_only_if_it_has_work_or_joins() {
    let mut cluster = Cluster::connected(4);
    cluster.join(5);
    cluster.read(3, 1);
    cluster.propose(4);
    cluster.inject(1, 4, ballot(2, 1), PREPARE, &[]); // node 4 backs off
    for to in [2, 3, 4, 5, 2, 3, 4, 5] {
        let status = Body::Status { commit: Index(1) };
        cluster.inject(1, to, Generation::ZERO, status, &[]);
    }
    let askers: Vec<u64> = cluster.take(is_ask).iter().map(|ask| ask.from).collect();
    assert_eq!(askers, [3, 4, 5]);
}

#[test]
fn request_for_slot_that_is_not_chosen_gets_no_response() {
    let mut cluster = Cluster::connected(3);
    cluster.write(1);
    cluster.propose(1);
    cluster.drop_all();
    for from in [Index::ZERO, Index(2)] {
        cluster.inject(3, 1, Generation::ZERO, Body::Ask { from }, &[]);
        assert!(cluster.packets.is_empty() && cluster.member(1).snapshots_needed.is_empty());
    }
}

#[test]
fn request_for_entries_compacted_while_loading_is_dropped() {
    let mut cluster = Cluster::connected(3);
    cluster.write_many(1, 3);
    cluster.slow_readers.insert(1);
    cluster.inject(3, 1, Generation::ZERO, Body::Ask { from: Index(1) }, &[]);
    cluster.snapshot(1, 1);
    cluster.complete_writes(1);
    assert_eq!(cluster.shape(1), "..C");
    cluster.load(1);
    assert!(cluster.packets.is_empty());
}
