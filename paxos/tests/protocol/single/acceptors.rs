//! Acceptor rules that are specific to leaderless Paxos.

use quorate_consensus_api::{Generation, Index};
use quorate_paxos::single::Body;

use super::{ACCEPT, Cluster, ClusterExt, PREPARE, ballot, is_promise};

/// frankenpaxos stored the promised round as the accepted one; Sutra 2019 (arXiv 1906.10917) on
/// EPaxos' single ballot.
#[test]
fn promise_carries_accepted_ballot_not_promised_ballot() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(7, 2));
    cluster.inject(2, 1, ballot(7, 2), ACCEPT, std::slice::from_ref(&entry));
    cluster.complete_writes(1);
    cluster.drop_all();
    cluster.inject(3, 1, ballot(8, 3), PREPARE, &[]);
    cluster.complete_writes(1);
    let promise = cluster.take(is_promise).remove(0).message.body;
    assert_eq!(
        promise,
        Body::Promise {
            slot: Index(1),
            accepted: ballot(7, 2),
            last: Index(1)
        }
    );
    cluster.inject(
        3,
        1,
        ballot(8, 3),
        Body::Fetch {
            slot: Index(1),
            accepted: ballot(7, 2),
        },
        &[],
    );
    assert_eq!(cluster.packets.remove(0).entries, [entry]);
}

/// A lagging proposer would only disrupt the other proposers, so the acceptor responds with its
/// commit index instead of a promise.
#[test]
fn prepare_for_chosen_slot_gets_no_promise() {
    let mut cluster = Cluster::connected(3);
    cluster.write(1);
    let promised = cluster.engine(2).promised();
    cluster.inject(3, 2, ballot(9, 3), PREPARE, &[]);
    assert_eq!(cluster.engine(2).promised(), promised);
    let response = cluster.packets.remove(0).message.body;
    assert_eq!(response, Body::Status { commit: Index(1) });
    let late = cluster.placed(1, ballot(9, 3));
    cluster.inject(3, 2, ballot(9, 3), ACCEPT, &[late]);
    assert_eq!(
        cluster.engine(2).accepted_at(Index(1)),
        Some(promised),
        "a chosen slot is not overwritten"
    );
}

/// An acceptor ignores messages whose ballot belongs to a node other than the sender, entries of
/// another ballot, and entries that no log can hold.
#[test]
fn message_with_foreign_ballot_or_invalid_entry_is_ignored() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(1, 2));
    cluster.inject(3, 1, ballot(1, 2), ACCEPT, std::slice::from_ref(&entry));
    cluster.inject(3, 1, ballot(1, 2), PREPARE, &[]);
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[]);
    cluster.inject(2, 1, ballot(2, 2), ACCEPT, std::slice::from_ref(&entry));
    let mut invalid_entry = entry;
    invalid_entry.index = Index::ZERO;
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[invalid_entry]);
    assert_eq!(
        (cluster.engine(1).promised(), cluster.last(1)),
        (Generation::ZERO, 0)
    );
}
