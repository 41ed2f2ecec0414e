//! Acceptor rules that are specific to Multi-Paxos: phase 1 reports, and the durability of a
//! member's own ballots.

use quorate_consensus_api::Generation;
use quorate_paxos::Body;
use quorate_testkit::protocol::properties::Subject as _;

use crate::multi::{
    ACCEPT, Cluster, ClusterExt, MultiPaxosSubject, PREPARE, ballot, is_prepare, is_promise,
    timing, voters,
};

/// frankenpaxos stored the promised round as the accepted one; Sutra 2019 (arXiv 1906.10917) on
/// EPaxos' single ballot.
#[test]
fn report_carries_accepted_ballot_not_promised_ballot() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(7, 2));
    cluster.inject(2, 1, ballot(7, 2), ACCEPT, std::slice::from_ref(&entry));
    cluster.complete_writes(1);
    cluster.drop_all();
    cluster.inject(3, 1, ballot(8, 3), PREPARE, &[]);
    cluster.complete_writes(1);
    assert!(
        cluster.take(is_promise)[0].entries.is_empty(),
        "entries cannot wait for the promise"
    );
    cluster.inject(3, 1, ballot(8, 3), PREPARE, &[]);
    let report = cluster.take(is_promise).remove(0);
    assert_eq!(report.entries, [entry]);
    assert!(
        matches!(report.message.body, Body::Promise { accepted, .. } if accepted == ballot(7, 2))
    );
}

/// phxpaxos #145; libpaxos always gives every proposer the same first ballot. A ballot is not sent
/// before its owner's promise is durable, so a crash cannot make a member start the same ballot
/// twice.
#[test]
fn ballot_after_restart_is_not_reused() {
    let mut cluster = Cluster::new(3);
    let first = cluster.begin_ballot(1);
    let asked = cluster.take(is_prepare);
    assert_eq!(asked.len(), 2);
    asked.iter().for_each(|packet| cluster.deliver(packet));
    cluster.complete_all_writes();
    let late = cluster.take(is_promise);
    cluster.restart(1);
    let second = cluster.begin_ballot(1);
    assert!(second > first);
    cluster.drop_all();
    late.iter().for_each(|packet| cluster.deliver(packet));
    assert!(
        cluster.packets.is_empty(),
        "promises of the earlier ballot elect no leader"
    );
}

/// Until a proposer's own promise is durable, the proposer sends nothing at that ballot, not even
/// the commit index.
#[test]
fn own_ballot_is_sent_only_once_durable() {
    let mut cluster = Cluster::new(3);
    cluster.elect(2);
    cluster.write(2);
    cluster.run(timing().heartbeat * 2);
    cluster.hung.insert(1);
    cluster.campaign(1);
    cluster.deliver_only(|_| true);
    cluster.deliver_only(|_| true);
    cluster.fire_timer(1);
    assert_eq!(
        (cluster.engine(1).promised(), cluster.commit(1)),
        (ballot(2, 1), 2)
    );
    assert!(cluster.packets.is_empty(), "{:?}", cluster.packets);
    cluster.restart(1);
    assert_eq!(
        cluster.engine(1).promised(),
        ballot(1, 2),
        "the ballot that was never sent is lost"
    );
}

/// Only the owner of a ballot may send messages at that ballot.
#[test]
fn ballot_of_other_member_is_ignored() {
    for body in [PREPARE, ACCEPT] {
        let mut cluster = Cluster::new(3);
        cluster.inject(2, 1, ballot(7, 3), body, &[]);
        assert_eq!(cluster.engine(1).promised(), Generation::ZERO);
        cluster.inject(3, 1, ballot(7, 3), body, &[]);
        assert_eq!(cluster.engine(1).promised(), ballot(7, 3));
    }
}

#[test]
fn own_ballot_overtaken_before_it_is_durable_is_not_sent() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    cluster.deliver_only(|_| true);
    cluster.deliver_only(|_| true);
    assert_eq!(cluster.engine(1).promised(), ballot(1, 1));
    cluster.inject(3, 1, ballot(2, 3), PREPARE, &[]);
    cluster.complete_writes(1);
    assert!(cluster.take(is_prepare).is_empty());
}

/// A restarted member makes no new promise while a lease may be valid, but keeps an old promise.
#[test]
fn promised_ballot_gets_report_during_lease_after_restart() {
    let options = MultiPaxosSubject::with_leases(1000);
    let mut cluster = Cluster::with_options(voters(1..=3), options, 1);
    cluster.wait_long();
    for _ in 0..2 {
        cluster.inject(3, 1, ballot(1, 3), PREPARE, &[]);
        cluster.complete_writes(1);
        assert_eq!(cluster.take(is_promise).len(), 1);
        cluster.restart(1);
    }
}
