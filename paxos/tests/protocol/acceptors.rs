//! Acceptor rules: which responses are sent, and what must be durable first. The tests of both engines include this module.

use consensus_api::{Engine as _, Generation, Index};

use super::{ACCEPT, Ballots, Body, Cluster, PREPARE, ballot, is_accepted, is_nack, is_promise};

fn nacks(cluster: &mut Cluster) -> Vec<Generation> {
    let promised = |body| if let Body::Nack { promised } = body { promised } else { Generation::ZERO };
    cluster.take(is_nack).iter().map(|packet| promised(packet.message.body)).collect()
}

/// atlasdb #1508; omnipaxos_storage before 0.2.4: a promise is not sent before it is durable.
#[test]
fn a_promise_leaves_only_once_it_is_durable() {
    let mut cluster = Cluster::new(3);
    cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
    assert!(cluster.packets.is_empty());
    cluster.restart(1);
    assert_eq!(cluster.engine(1).promised(), Generation::ZERO);
    cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
    cluster.complete_writes(1);
    assert_eq!(cluster.take(is_promise).len(), 1);
    cluster.restart(1);
    assert_eq!(cluster.engine(1).promised(), ballot(1, 2));
    let old = cluster.placed(1, ballot(0, 3));
    cluster.inject(3, 1, ballot(0, 3), ACCEPT, &[old]);
    assert_eq!(nacks(&mut cluster), [ballot(1, 2)], "the promise outlives the crash");
}

/// A promise or an acceptance that waits for the disk is not sent once a higher ballot has been promised.
#[test]
fn an_answer_that_waits_is_dropped_when_a_higher_ballot_is_promised() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(1, 2));
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[entry]);
    cluster.inject(3, 1, ballot(2, 3), PREPARE, &[]);
    cluster.complete_writes(1);
    assert!(
        cluster.take(is_accepted).is_empty(),
        "an answer to the lower ballot was sent after the higher promise"
    );
    let promises = cluster.take(is_promise);
    assert_eq!((promises.len(), promises[0].to), (1, 3));
}

/// phxpaxos documents it for `iSyncInterval > 0`; libpaxos with `lmdb_sync=0`; CorfuDB #2482.
#[test]
fn an_acceptance_leaves_only_once_it_is_durable_and_then_survives() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(1, 2));
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, std::slice::from_ref(&entry));
    assert!(cluster.packets.is_empty());
    cluster.complete_writes(1);
    assert_eq!(cluster.take(is_accepted).len(), 1);
    cluster.restart(1);
    assert_eq!(cluster.held(1, 1), Some(&entry));
    assert_eq!(cluster.engine(1).promised(), ballot(1, 2), "what was accepted was promised");
}

/// caspaxos-kv PR #11: an acceptor must order ballots of the same round by node id.
#[test]
fn of_two_ballots_in_one_round_the_lower_is_refused() {
    let mut cluster = Cluster::new(3);
    cluster.inject(3, 1, ballot(1, 3), PREPARE, &[]);
    cluster.complete_writes(1);
    cluster.drop_all();
    cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
    assert_eq!(nacks(&mut cluster), [ballot(1, 3)]);
    let entry = cluster.placed(1, ballot(1, 2));
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[entry]);
    assert_eq!((nacks(&mut cluster), cluster.last(1)), (vec![ballot(1, 3)], 0));
}

/// scylladb #6139: accepting an older ballot than the one promised let two writes win.
#[test]
fn a_ballot_below_the_promise_is_refused_and_changes_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.inject(3, 1, ballot(5, 3), PREPARE, &[]);
    cluster.complete_writes(1);
    cluster.drop_all();
    let entry = cluster.placed(1, ballot(3, 2));
    cluster.inject(2, 1, ballot(3, 2), ACCEPT, &[entry]);
    assert_eq!((nacks(&mut cluster), cluster.last(1)), (vec![ballot(5, 3)], 0));
    cluster.inject(2, 1, ballot(4, 2), PREPARE, &[]);
    assert_eq!(nacks(&mut cluster), [ballot(5, 3)], "the refusal says what to exceed");
}

/// frankenpaxos' CASPaxos acceptor does not raise its round on an accept, so it can accept a lower ballot after a higher ballot.
#[test]
fn accepting_a_ballot_promises_it() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(7, 2));
    cluster.inject(2, 1, ballot(7, 2), ACCEPT, &[entry]);
    let lower = cluster.placed(1, ballot(6, 3));
    cluster.inject(3, 1, ballot(6, 3), ACCEPT, &[lower]);
    assert_eq!(nacks(&mut cluster), [ballot(7, 2)]);
    assert_eq!(cluster.engine(1).accepted_at(Index(1)), Some(ballot(7, 2)));
}

/// A node detects that its disk was rolled back, and stops (atlasdb #1504 ran into this with wiped nodes).
#[test]
fn a_node_that_forgot_its_own_ballot_stops() {
    let mut cluster = Cluster::new(3);
    cluster.inject(2, 1, ballot(0, 1), Body::Nack { promised: ballot(1, 1) }, &[]);
    let cause = cluster.member(1).fatal.clone().expect("it stops");
    assert!(cause.contains("has no record of it"), "{cause}");
    assert_eq!(cluster.engine(1).standing().generation, Generation::ZERO);
}
