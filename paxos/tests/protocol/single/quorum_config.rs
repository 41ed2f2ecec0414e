//! Quorum sizes, which must be equal on all members. In leaderless Paxos every message carries
//! them, and a member with different sizes is treated as unreachable.

use quorate_consensus_api::{Engine, Generation, Index, Setup};
use quorate_paxos::Quorums;
use quorate_paxos::single::{Body, Message, PaxosConfig, PollRound, Won};

use super::{Cluster, ClusterExt, Packet, ballot, timing, voters};

fn options(promises: usize, acceptances: usize) -> PaxosConfig {
    PaxosConfig::default()
        .phase_1_quorum(Some(promises))
        .phase_2_quorum(Some(acceptances))
}

/// Returns five members, of which nodes 4 and 5 have different quorum sizes than the rest.
fn two_that_differ() -> Cluster {
    let mut cluster = Cluster::new(5);
    for id in [4, 5] {
        cluster.options_of.insert(id, options(2, 4));
        cluster.restart(id);
    }
    cluster
}

#[test]
fn message_with_different_quorums_is_ignored() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(1, 2));
    let quorums = Quorums {
        phase_1: std::num::NonZero::new(3),
        phase_2: None,
    };
    let bodies = [
        (Body::Prepare { slot: Index(1) }, vec![]),
        (
            Body::Accept {
                won: Won::default(),
            },
            vec![entry.clone()],
        ),
        (Body::Learn { commit: Index(1) }, vec![entry]),
        (
            Body::Poll {
                round: PollRound(1),
            },
            vec![],
        ),
    ];
    for (body, entries) in bodies {
        let message = Message {
            ballot: ballot(1, 2),
            quorums,
            body,
        };
        cluster.deliver(&Packet {
            from: 2,
            to: 1,
            message,
            entries,
        });
        cluster.complete_writes(1);
        assert!(cluster.packets.is_empty(), "{body:?}");
        assert_eq!(
            (cluster.engine(1).promised(), cluster.last(1)),
            (Generation::ZERO, 0),
            "{body:?}"
        );
    }
}

/// The minority's phase 1 quorum of 2 would suffice for its own promises and reads, but it must not
/// miss what the majority decides.
#[test]
fn minority_with_different_quorums_cannot_read_or_write() {
    let mut cluster = two_that_differ();
    let apart = |from: u64, to: u64| (from > 3) == (to > 3);
    cluster.run_where(timing().heartbeat * 2, apart);
    cluster.propose(1);
    cluster.settle_where(apart);
    assert_eq!(cluster.commit(1), 1);
    cluster.read(4, 1);
    cluster.propose(4);
    cluster.run_where(timing().heartbeat * 2, apart);
    assert_eq!((cluster.answer(4, 1), cluster.last(4)), (None, 0));
}

/// The minority stops and reports the cause once it receives the majority's messages. With the
/// correct quorums, it votes again.
#[test]
fn minority_with_different_quorums_stops_and_majority_continues() {
    let mut cluster = two_that_differ();
    cluster.run(timing().heartbeat * 3);
    cluster.write(1);
    assert_eq!((cluster.commit(1), cluster.commit(4)), (1, 0));
    for id in cluster.ids() {
        let cause = cluster.member(id).fatal.clone();
        assert_eq!(cause.is_some(), id > 3, "node {id}: {cause:?}");
        assert!(cause.is_none_or(|cause| cause.contains("give all members the same")));
    }
    cluster.options_of.clear();
    [4, 5].into_iter().for_each(|id| cluster.restart(id));
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.commit(4), cluster.commit(5)), (1, 1));
}

/// Two of five members may have accepted a write, with a phase 1 quorum of 4. A phase 1 quorum of 2
/// after a restart could miss both members.
#[test]
fn restart_with_different_quorums_fails() {
    let mut cluster = Cluster::with_options(voters(1..=5), options(4, 2), 1);
    cluster.exchange_status();
    cluster.write(1);
    for id in cluster.ids() {
        let started = cluster.recover(Setup {
            options: options(2, 4),
            ..cluster.setup(id)
        });
        let problem = started.expect_err("recovery fails").to_string();
        assert!(
            problem.contains("phase_1_quorum = 4, phase_2_quorum = 2"),
            "{problem}"
        );
        cluster.restart(id);
    }
}

#[test]
fn voters_needed_with_unequal_quorums_is_the_larger_quorum() {
    for options in [options(4, 2), options(2, 4)] {
        let cluster = Cluster::with_options(voters(1..=5), options, 1);
        let engine = cluster.engine(1);
        assert_eq!((engine.voters_needed(), engine.commit_quorum()), (4, 4));
    }
}
