//! Settings that must be equal on all members: the window, which determines the voters of a slot,
//! and the quorum sizes, which must intersect. A member with different settings cannot vote, and
//! reports the reason.

use quorate_consensus_api::{Engine, Generation, Index, LogSummary, Setup};
use quorate_paxos::{Body, MultiPaxos, MultiPaxosConfig};

use crate::multi::{Cluster, ClusterExt, ballot, leader_info, sizes, timing, voters};

/// Returns a configuration with majority quorums and a window of 16 slots.
fn default_config() -> MultiPaxosConfig {
    MultiPaxosConfig::default().window_entries_max(16)
}

/// Returns a configuration with these quorum sizes and a window of 16 slots.
fn flexible(promises: usize, acceptances: usize) -> MultiPaxosConfig {
    default_config()
        .phase_1_quorum(Some(promises))
        .phase_2_quorum(Some(acceptances))
}

fn cluster_of_five(options: MultiPaxosConfig) -> Cluster {
    Cluster::with_options(voters(1..=5), options, 1)
}

/// Returns the error with which member `id` fails to restart under `options`.
fn restart_error(cluster: &Cluster, id: u64, options: MultiPaxosConfig) -> String {
    let started = cluster.recover(Setup {
        options,
        ..cluster.setup(id)
    });
    started.expect_err("recovery fails").to_string()
}

/// A member with a different window or different quorums grants no pre-vote and no promise, and
/// stops on a leader's heartbeat.
#[test]
fn member_with_different_config_does_not_vote() {
    let mut other_quorums = sizes(16);
    other_quorums.quorums.phase_1 = std::num::NonZero::new(4);
    for (sizes, expected_setting) in [
        (sizes(8), "window_entries_max = 8"),
        (other_quorums, "phase_1_quorum = 4"),
    ] {
        let mut cluster = cluster_of_five(default_config());
        cluster.inject(
            2,
            1,
            ballot(1, 2),
            Body::PreElect {
                commit: Index(0),
                sizes,
            },
            &[],
        );
        let prepare = Body::Prepare {
            from: Index(1),
            after: Generation::ZERO,
            sizes,
        };
        cluster.inject(2, 1, ballot(1, 2), prepare, &[]);
        cluster.complete_writes(1);
        assert!(cluster.packets.is_empty());
        assert_eq!(
            (cluster.engine(1).promised(), &cluster.member(1).fatal),
            (Generation::ZERO, &None)
        );
        cluster.inject(2, 1, ballot(1, 2), Body::Heartbeat(leader_info(sizes)), &[]);
        let cause = cluster.member(1).fatal.clone().expect("the engine stops");
        assert!(
            cause.contains(expected_setting) && cause.contains("give all members the same"),
            "{cause}"
        );
        assert_eq!(cluster.engine(1).promised(), Generation::ZERO);
    }
}

/// Two of five members have accepted a write, with a phase 1 quorum of 4. A phase 1 quorum of 2
/// after a restart could miss both members. Each pair of sizes intersects, but the old phase 2
/// quorum and the new phase 1 quorum do not.
#[test]
fn restart_with_different_quorums_fails() {
    let mut cluster = cluster_of_five(flexible(4, 2));
    cluster.elect(1);
    cluster.write_without(1, 1, &[3, 4, 5]);
    assert_eq!(
        (cluster.commit(1), cluster.last(3)),
        (2, 1),
        "two of five members have accepted the write"
    );
    for id in 1..=5 {
        let problem = restart_error(&cluster, id, flexible(2, 4));
        assert!(
            problem.contains("phase_1_quorum = 4, phase_2_quorum = 2"),
            "{problem}"
        );
        assert!(problem.contains("restore the former"), "{problem}");
        assert!(
            restart_error(&cluster, id, flexible(4, 2).window_entries_max(8))
                .contains("window_entries_max = 16")
        );
        cluster.restart(id);
    }
}

/// The first release accepted any window, and the window of an existing cluster cannot change.
#[test]
fn restart_with_persisted_window_above_limit_succeeds() {
    const LARGE: u64 = 2_000_000;
    let mut cluster = cluster_of_five(default_config());
    cluster.elect(1);
    let mut summary = cluster.member(1).disk.durable().outline().clone();
    let mut promise = summary
        .hard_state
        .clone()
        .expect("the leader has persisted a promise")
        .to_vec();
    let at = promise
        .windows(8)
        .position(|bytes| bytes == 16_u64.to_le_bytes())
        .expect("the window");
    promise[at..at + 8].copy_from_slice(&LARGE.to_le_bytes());
    summary.hard_state = Some(promise.into());
    let start = |window, summary: &LogSummary| {
        let options = default_config().window_entries_max(window);
        MultiPaxos::recover(
            Setup {
                options,
                ..cluster.setup(1)
            },
            summary,
        )
    };
    start(LARGE, &summary).expect("the persisted window is accepted");
    assert!(start(LARGE + 1, &summary).is_err());
    assert!(
        start(LARGE, &LogSummary::default()).is_err(),
        "a new cluster's window is at most 1,000,000"
    );
}

/// Two of five members were started with a phase 1 quorum of 2. They start no ballot and stop,
/// while the other members continue. After a restart with the correct quorums, they vote again.
#[test]
fn minority_with_different_quorums_stops_and_majority_continues() {
    let mut cluster = cluster_of_five(default_config());
    for id in [4, 5] {
        cluster.options_of.insert(id, flexible(2, 4));
        cluster.restart(id);
    }
    cluster.wait_long();
    [4, 5].into_iter().for_each(|id| cluster.fire_timer(id));
    cluster.settle();
    assert!((1..=5).all(|id| cluster.engine(id).promised() == Generation::ZERO));
    cluster.run(timing().election_timeout_max * 3);
    let stopped = |id: &u64| cluster.member(*id).fatal.is_some();
    assert_eq!(
        cluster
            .ids()
            .into_iter()
            .filter(stopped)
            .collect::<Vec<_>>(),
        [4, 5]
    );
    assert!(cluster.leader().is_some_and(|leader| leader < 4));
    cluster.options_of.clear();
    [4, 5].into_iter().for_each(|id| cluster.restart(id));
    cluster.run(timing().heartbeat * 3);
    assert!([4, 5].into_iter().all(|id| cluster.commit(id) > 0));
}

/// If no majority has the same settings, there is no leader, and the nodes have to report the
/// cause.
#[test]
fn config_without_majority_stops_member_with_error() {
    let mut cluster = Cluster::new(2);
    cluster.options_of.insert(2, default_config());
    cluster.restart(2);
    cluster.campaign(1);
    cluster.settle();
    let cause = cluster.member(2).fatal.clone().expect("the engine stops");
    assert!(
        cause.contains("= 1024") && cause.contains("= 16"),
        "{cause}"
    );
}
