//! Lease reads, beyond the properties that all leader-based engines share. A member that grants a
//! lease promises nothing to other members until the lease expires.

use std::time::Duration;

use quorate_consensus_api::{Engine, EntryKind, Generation, Index, Role};
use quorate_paxos::Body;
use quorate_testkit::protocol::properties::Subject as _;

use crate::multi::{
    Cluster, ClusterExt, MultiPaxosSubject, Packet, ballot, is_accepted, is_promise, is_take_over,
    leader_info, sizes, timing, voters, with_learners,
};

/// Returns three voters with leases for a clock drift of 10%. Node 1 leads, and has just received
/// responses from all voters.
fn leased() -> Cluster {
    let mut cluster =
        Cluster::with_options(voters(1..=3), MultiPaxosSubject::with_leases(100_000), 1);
    cluster.elect(1);
    cluster.run(timing().heartbeat * 2);
    cluster
}

/// Returns voters `1..=count` with leases and a window of eight slots.
fn with_small_window(count: u64) -> Cluster {
    Cluster::with_options(
        voters(1..=count),
        MultiPaxosSubject::with_leases(1000).window_entries_max(8),
        1,
    )
}

/// Returns a `Prepare` that follows a leadership transfer from ballot `after`.
fn prepare(after: Generation) -> Body {
    Body::Prepare {
        from: Index(1),
        after,
        sizes: sizes(1024),
    }
}

/// A member that granted a lease promises nothing to others, and refuses pre-votes, until the lease
/// has expired.
#[test]
fn lease_grantor_promises_nothing_to_other_proposers() {
    let mut cluster = leased();
    cluster.fire_timer(1);
    cluster.settle();
    cluster.inject(3, 2, ballot(9, 3), prepare(Generation::ZERO), &[]);
    cluster.inject(
        3,
        2,
        ballot(9, 3),
        Body::PreElect {
            commit: Index(1),
            sizes: sizes(1024),
        },
        &[],
    );
    cluster.settle();
    assert_eq!(cluster.engine(2).promised(), ballot(1, 1));
    cluster.advance(2, timing().election_timeout_min);
    cluster.inject(3, 2, ballot(9, 3), prepare(Generation::ZERO), &[]);
    assert_eq!(
        cluster.engine(2).promised(),
        ballot(9, 3),
        "the lease has expired"
    );
}

/// yugabyte #16: a restart must not forget a grant. The member does not know what it granted
/// before, so it promises nothing for the duration of a grant, even during a leadership transfer.
#[test]
fn lease_grant_survives_restart() {
    let mut cluster = leased();
    cluster.restart(2);
    for after in [Generation::ZERO, ballot(1, 1)] {
        cluster.inject(3, 2, ballot(9, 3), prepare(after), &[]);
        cluster.inject(
            3,
            2,
            ballot(9, 3),
            Body::PreElect {
                commit: Index(1),
                sizes: sizes(1024),
            },
            &[],
        );
    }
    cluster.complete_writes(2);
    assert_eq!(cluster.engine(2).promised(), ballot(1, 1));
    assert!(cluster.take(is_promise).is_empty());
    assert!(
        cluster
            .take(|packet| matches!(packet.message.body, Body::PreElectAck { agreed: true, .. }))
            .is_empty()
    );
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(1)));
}

/// A ballot starts with the proposer's own promise, so a grant from before a restart also delays a
/// transfer to the restarted member.
#[test]
fn transfer_to_restarted_member_waits_for_earlier_grant() {
    let mut cluster = leased();
    cluster.restart(2);
    let request_take_over = |cluster: &mut Cluster| {
        cluster.inject(
            1,
            2,
            ballot(1, 1),
            Body::Heartbeat(leader_info(sizes(1024))),
            &[],
        );
        cluster.inject(1, 2, ballot(1, 1), Body::TakeOver, &[]);
        cluster.engine(2).promised()
    };
    assert_eq!(request_take_over(&mut cluster), ballot(1, 1));
    cluster.advance(2, timing().election_timeout_min);
    assert_eq!(request_take_over(&mut cluster), ballot(2, 2));
}

/// A new leader does not know the commit index until its barrier is chosen, so heartbeat responses
/// alone give it no lease.
#[test]
fn leader_before_barrier_is_chosen_has_no_lease() {
    let mut cluster = leased();
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_only(|packet| packet.to == 3);
    cluster.complete_writes(3);
    cluster.deliver_only(is_accepted);
    cluster.drop_all();
    cluster.campaign(2);
    for _ in 0..20 {
        cluster.deliver_round_where(|packet| {
            packet.from != 1 && packet.to != 1 && !is_accepted(packet)
        });
        cluster.pass(Duration::from_millis(10));
    }
    assert_eq!(
        (cluster.role(2), cluster.commit(2), cluster.commit(1)),
        (Role::Leader, 1, 2)
    );
    assert_eq!(cluster.lease_read(2, 1), None);
}

/// With flexible quorums, only a phase 2 quorum intersects every phase 1 quorum. Here nodes 4 and 5
/// could elect a leader.
#[test]
fn read_confirmed_by_phase_1_quorum_is_not_served() {
    let options = MultiPaxosSubject::with_leases(400_000)
        .phase_1_quorum(Some(2))
        .phase_2_quorum(Some(4));
    let mut cluster = Cluster::with_options(voters(1..=5), options, 1);
    cluster.elect(1);
    // The lease expires, but the leader does not step down yet.
    cluster.advance(1, timing().election_timeout_min * 6 / 10);
    cluster.read(1, 1);
    cluster.settle_without(&[4, 5]);
    assert_eq!(
        (cluster.answer(1, 1), cluster.lease_read(1, 2)),
        (None, None)
    );
    cluster.run_without(timing().heartbeat * 2, &[5]);
    assert_eq!(
        (cluster.answer(1, 1), cluster.lease_read(1, 3)),
        (Some(Ok(1)), Some(Ok(1)))
    );
}

/// The old voters govern all open slots until a change takes effect. Until then, the leader needs
/// their grants for a lease.
#[test]
fn lease_before_change_takes_effect_needs_old_voters() {
    let mut cluster = with_learners(with_small_window(3));
    let slot = cluster.commit(1) + 1;
    cluster.change_to(1, voters([1, 4, 5]));
    while cluster.commit(1) < slot {
        cluster.deliver_round();
    }
    cluster.advance(1, timing().election_timeout_min);
    cluster.read(1, 1);
    cluster.settle_without(&[2, 3]);
    assert_eq!((cluster.role(1), cluster.commit(1)), (Role::Leader, slot));
    assert_eq!(cluster.lease_read(1, 2), None);
}

/// A leader that transfers leadership gives up its lease, and the grants for its ballot do not
/// delay its successor.
#[test]
fn leadership_transfer_ends_lease() {
    let mut cluster = leased();
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(1)));
    cluster.transfer(1, Some(3));
    assert_eq!(cluster.lease_read(1, 2), None);
    cluster.settle();
    assert_eq!((cluster.leader(), cluster.round(3)), (Some(3), 2));
    cluster.transfer(3, Some(2));
    cluster.settle();
    assert_eq!(
        (cluster.leader(), cluster.round(2)),
        (Some(2), 3),
        "a second transfer is not delayed either"
    );
}

/// The ballot of a leadership transfer arrives late, after another leader was elected. The ballot
/// does not end that leader's lease, even though it is higher.
#[test]
fn late_transfer_does_not_end_lease_of_other_ballot() {
    let mut cluster = leased();
    cluster.transfer(1, Some(3));
    cluster.deliver_only(is_take_over);
    cluster.complete_writes(3);
    assert_eq!(cluster.engine(3).promised(), ballot(2, 3));
    let late = cluster.take(|packet| packet.from == 3);
    cluster.drop_all();
    cluster.campaign(2);
    cluster.settle_without(&[3]);
    cluster.run_without(timing().heartbeat * 2, &[3]);
    assert_eq!(
        (cluster.leader(), cluster.round(2)),
        (Some(2), 2),
        "node 2 knows of no higher ballot"
    );
    assert!(late.iter().any(|packet| packet.to == 1));
    late.iter()
        .filter(|packet| packet.to == 1)
        .for_each(|packet| cluster.deliver(packet));
    cluster.settle_without(&[3]);
    assert_eq!(cluster.engine(1).promised(), ballot(2, 2));
    assert!(matches!(cluster.lease_read(2, 7), Some(Ok(_))));
}

/// Returns the commit index in a leader's message.
fn announced(packet: &Packet) -> Option<Index> {
    match packet.message.body {
        Body::Accept(info)
        | Body::Heartbeat(info)
        | Body::Commit(info)
        | Body::AcceptNoops { tidings: info, .. } => Some(info.commit),
        _ => None,
    }
}

/// Replaces voters 2 and 3 by 4 and 5 without their knowledge. Node 3 is partitioned at once. Node
/// 2 accepts all slots of the old voters, but never learns that the membership entry is chosen.
fn with_unaware_removed_voters() -> Cluster {
    let mut cluster = with_learners(with_small_window(3));
    let newest = |cluster: &Cluster| {
        let entries = cluster.member(1).disk.view().entries();
        entries
            .values()
            .rev()
            .find(|entry| entry.kind == EntryKind::Membership)
            .expect("the log has a membership entry")
            .index
    };
    let before = newest(&cluster);
    let change = cluster.change_to(1, voters([1, 4, 5]));
    // These proposals fill the window. No-ops would follow only after the membership entry is
    // chosen, and would tell node 2 so.
    cluster.propose_many(1, 7);
    while !cluster.is_completed(1, change) {
        cluster.pass(Duration::from_millis(5));
        for packet in cluster.take(|_| true) {
            let slot = newest(&cluster);
            let reveals_change =
                packet.to == 2 && slot > before && announced(&packet) >= Some(slot);
            if !reveals_change && packet.from != 3 && packet.to != 3 {
                cluster.deliver(&packet);
            }
        }
        cluster.complete_all_writes();
    }
    cluster
}

/// Partitions node 1, lets any new leader write, and asserts that node 1 serves no stale lease
/// read.
fn assert_no_stale_lease_reads(cluster: &mut Cluster) {
    for read in 0..90 {
        cluster.pass(Duration::from_millis(10));
        cluster.settle_without(&[1]);
        if let Some(leader) = cluster.leader().filter(|leader| *leader != 1) {
            cluster.write_without(leader, 1, &[1]);
        }
        let chosen = cluster
            .committed
            .keys()
            .next_back()
            .map_or(0, |index| index.0);
        if let Some(Ok(seen)) = cluster.lease_read(1, read) {
            assert!(
                seen >= chosen,
                "read up to {seen} out of a lease, and {chosen} is chosen"
            );
        }
    }
}

/// Voters that missed their removal elect a leader among themselves. That leader's first messages
/// must not end the lease that the new voters granted, because they have not promised its ballot.
#[test]
fn election_by_removed_voters_does_not_end_lease() {
    let mut cluster = with_unaware_removed_voters();
    // Isolate nodes 2 and 3 until node 3 is about to start an election.
    let mut waited = 0;
    while waited < 55
        || cluster.engine(3).deadline() > cluster.member(3).now + Duration::from_millis(20)
    {
        cluster.pass(Duration::from_millis(20));
        cluster.settle_without(&[2, 3]);
        waited += 1;
    }
    let commit = cluster.commit(2).max(cluster.commit(3));
    assert_no_stale_lease_reads(&mut cluster);
    assert_eq!(
        cluster.engine(2).promised(),
        ballot(2, 3),
        "node 3 was elected"
    );
    assert!(
        cluster.commit(3) > commit,
        "node 3 chose the slots of the old voters"
    );
}

/// A member stores chosen entries of a higher ballot only once its lease grant has expired, because
/// storing them promises that ballot.
#[test]
fn chosen_entry_of_higher_ballot_does_not_end_lease() {
    let mut cluster = leased();
    cluster.propose(1);
    cluster.settle_without(&[2]);
    let commit = Index(cluster.commit(1));
    let mut entry = cluster.member(1).disk.view().entries()[&commit].clone();
    entry.generation = ballot(9, 3);
    let entries = [entry];
    cluster.inject(3, 2, ballot(9, 3), Body::Learn { commit }, &entries);
    assert_eq!(
        (cluster.commit(2), cluster.engine(2).promised()),
        (commit.0 - 1, ballot(1, 1))
    );
    cluster.advance(2, timing().election_timeout_min);
    cluster.inject(3, 2, ballot(9, 3), Body::Learn { commit }, &entries);
    assert_eq!(
        (cluster.commit(2), cluster.engine(2).promised()),
        (commit.0, ballot(9, 3))
    );
}

/// A member installs a snapshot of a higher ballot, but promises that ballot only once its lease
/// grant has expired.
#[test]
fn snapshot_of_higher_ballot_does_not_end_lease() {
    let mut cluster = leased();
    // Slots can be chosen without node 1 only after a member has promised a higher ballot. The
    // invariants check this.
    cluster.advance(3, timing().election_timeout_min);
    cluster.inject(2, 3, ballot(9, 2), prepare(Generation::ZERO), &[]);
    cluster.receive_snapshot((3, 2), 10, ballot(9, 3), &voters(1..=3));
    assert_eq!(
        (cluster.commit(2), cluster.engine(2).promised()),
        (10, ballot(1, 1))
    );
    cluster.advance(2, timing().election_timeout_min);
    cluster.receive_snapshot((3, 2), 20, ballot(9, 3), &voters(1..=3));
    assert_eq!(
        (cluster.commit(2), cluster.engine(2).promised()),
        (20, ballot(9, 3))
    );
}

/// In a cluster of two, node 1 removes itself, and misses that the removal is chosen. Node 2 alone
/// is a quorum from then on.
#[test]
fn lease_grant_of_sole_voter_survives_restart() {
    let mut cluster = with_small_window(2);
    cluster.elect(1);
    cluster.run(timing().heartbeat * 2);
    cluster.change_to(1, voters([2]));
    while *cluster.engine(2).membership() != voters([2]) {
        cluster.pass(Duration::from_millis(5));
        for packet in cluster.take(|_| true) {
            let reports = matches!(packet.message.body, Body::Heard { remembered, .. } if remembered > Index::ZERO);
            if !reports {
                cluster.deliver(&packet);
            }
        }
        cluster.complete_all_writes();
    }
    cluster.drop_all();
    cluster.restart(2);
    assert_no_stale_lease_reads(&mut cluster);
}
