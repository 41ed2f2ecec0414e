//! Quiescence weakens neither leases nor votes: an exhaustive search over bounded sequences of
//! actions, with real engines, leases and time.
//!
//! The host heartbeats here are as misleading as possible: each reports that a host is alive now,
//! even if that host is partitioned.

use std::time::Duration;

use quorate::NodeId;
use quorate::engine::Engine;
use quorate::runtime::Role;
use quorate_testkit::protocol::{Cluster, Packet, timing, voters};

#[derive(Clone, Copy, Debug)]
enum Move {
    /// Time advances, and no engine gets a tick.
    Idle,
    /// This member receives host heartbeats from all other members.
    HostHeartbeats(u64),
    /// Time advances to the deadline of the first member, and only that member gets a tick. The
    /// second member is partitioned.
    Wake(u64, Option<u64>),
    /// Node 3 restarts, and gets the heartbeat with which node 1 quiesced, as in a full resync.
    FullResync,
}

const MOVES: [Move; 8] = [
    Move::Idle,
    Move::HostHeartbeats(1),
    Move::HostHeartbeats(3),
    Move::Wake(1, None),
    Move::Wake(1, Some(2)),
    Move::Wake(2, Some(1)),
    Move::Wake(3, Some(1)),
    Move::FullResync,
];

fn execute_move<E: Engine>(cluster: &mut Cluster<E>, heartbeat: &Packet<E::Message>, action: Move) {
    let pass = |cluster: &mut Cluster<E>, time| (1..=3).for_each(|id| cluster.advance(id, time));
    match action {
        Move::Idle => pass(cluster, timing().election_timeout_min * 11 / 20),
        Move::HostHeartbeats(id) => {
            let member = cluster.member_mut(id);
            let now = member.now;
            let engine = member.engine.as_mut().expect("the member runs");
            (1..=3)
                .filter(|other| *other != id)
                .for_each(|other| engine.record_host_heartbeat(NodeId(other), now));
        }
        Move::Wake(id, cut_off) => {
            let wait: Duration = cluster.engine(id).deadline().since(cluster.member(id).now);
            pass(cluster, wait);
            cluster.step(id, quorate::engine::Event::Tick);
            cluster.settle_without(cut_off.as_slice());
        }
        Move::FullResync => {
            cluster.restart(3);
            cluster.deliver(heartbeat);
        }
    }
    cluster.drop_all();
}

/// Asserts that only the newest leader serves lease reads. Returns the number of members that serve
/// them.
fn check_leases<E: Engine>(cluster: &Cluster<E>, moves: &[Move]) -> usize {
    let leaders = (1..=3).filter(|id| cluster.role(*id) == Role::Leader);
    let leased: Vec<u64> = leaders
        .filter(|id| {
            cluster
                .clone()
                .lease_read(*id, 1)
                .is_some_and(|read| read.is_ok())
        })
        .collect();
    assert!(
        leased.iter().all(|id| cluster.leader() == Some(*id)),
        "a lease outlasts its leader after {moves:?}"
    );
    leased.len()
}

/// Explores all sequences of up to `left` further actions. Returns the numbers of all states, of
/// states with a lease, and of states with two leaders.
fn visit<E: Engine>(
    cluster: &Cluster<E>,
    heartbeat: &Packet<E::Message>,
    moves: &mut Vec<Move>,
    left: u32,
) -> [usize; 3] {
    let has_rivals = (1..=3)
        .filter(|id| cluster.role(*id) == Role::Leader)
        .count()
        > 1;
    let mut seen = [1, check_leases(cluster, moves), has_rivals.into()];
    for action in MOVES.into_iter().filter(|_| left > 0) {
        let mut after = cluster.clone();
        execute_move(&mut after, heartbeat, action);
        moves.push(action);
        let below = visit(&after, heartbeat, moves, left - 1);
        moves.pop();
        seen.iter_mut()
            .zip(below)
            .for_each(|(all, more)| *all += more);
    }
    seen
}

pub(crate) fn search<E: Engine>(with_leases: E::Options, moves: u32) {
    let mut cluster = Cluster::<E>::with_options(voters(1..=3), with_leases, 1);
    cluster.elect(1);
    cluster.run(timing().election_timeout_max);
    assert!((1..=3).all(|id| cluster.engine(id).may_quiesce()));
    let message = cluster
        .engine(1)
        .heartbeat(NodeId(3))
        .expect("node 1 is the leader");
    let heartbeat = Packet {
        from: 1,
        to: 3,
        message,
        entries: Vec::new(),
    };
    let [states, leased, rivals] = visit(&cluster, &heartbeat, &mut Vec::new(), moves);
    println!(
        "engine {}, quiescence: {states} states within {moves} moves, {leased} with a lease, {rivals} with two leaders",
        E::NAME
    );
    assert!(
        leased > 0 && rivals > 0,
        "the search visited no state with a lease or with two leaders"
    );
}

/// Returns the search depth, which `QUORATE_MOVES` overrides.
fn moves() -> u32 {
    std::env::var("QUORATE_MOVES")
        .ok()
        .and_then(|moves| moves.parse().ok())
        .unwrap_or(4)
}

#[cfg(feature = "raft")]
pub(crate) fn on_raft(moves: u32) {
    search::<quorate::Raft>(
        quorate::config::RaftConfig::default().lease_drift_ppm_max(Some(0)),
        moves,
    );
}

#[cfg(feature = "raft")]
#[test]
fn raft_lease_under_quiescence_is_safe() {
    on_raft(moves());
}

#[cfg(feature = "multi-paxos")]
#[test]
fn multi_paxos_lease_under_quiescence_is_safe() {
    search::<quorate::MultiPaxos>(
        quorate::config::MultiPaxosConfig::default().lease_drift_ppm_max(Some(0)),
        moves(),
    );
}
