//! Recovery from the disk, and the detection of a disk that was rolled back.

use quorate_consensus_api::{DurableState, Engine, Index, Message as _};

use super::{Cluster, ClusterExt, ballot, is_accepted, is_prepare, is_promise};

#[test]
fn votes_assert_the_state_that_a_restart_recovers() {
    let mut cluster = Cluster::connected(3);
    let state = |index| Some(DurableState::new(ballot(1, 1), Index(index)));
    cluster.propose(1);
    for packet in (0..6).flat_map(|_| cluster.deliver_round()) {
        let expected = if is_prepare(&packet) || is_promise(&packet) {
            state(0)
        } else if is_accepted(&packet) {
            state(1)
        } else {
            None
        };
        assert_eq!(packet.message.asserts(), expected, "{packet:?}");
    }
    cluster.restart(2);
    assert_eq!(cluster.engine(2).recovered_state(), state(1));
}

#[test]
fn log_may_overlap_its_snapshot_but_not_begin_after_it() {
    let mut cluster = Cluster::connected(3);
    cluster.write_many(1, 3);
    cluster.snapshot(1, 1);
    cluster.complete_writes(1);
    cluster.restart(1);
    assert_eq!((cluster.commit(1), cluster.shape(1).as_str()), (3, "..C"));
    let mut summary = cluster.member(1).disk.durable().outline().clone();
    summary.snapshot = None;
    let started = quorate_paxos::Paxos::recover(cluster.setup(1), &summary);
    let problem = started.expect_err("recovery fails").to_string();
    assert!(problem.contains("are compacted"), "{problem}");
}
