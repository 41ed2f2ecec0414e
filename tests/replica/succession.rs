//! The choice of a successor, and leaders that hand over because they cannot do their job.

use std::time::Duration;

use quorate::engine::{Engine, Generation};
use quorate::health::{Findings, ProblemKind};
use quorate::machine::{Index, LogTime};
use quorate::storage::DiskSpace;
use quorate::{Error, NodeConfig, NodeId, ReadLevel, Status};
use quorate_node::AdminRequest;

use crate::replica::trio::{STEP, Trio};

const SECOND: Duration = Duration::from_secs(1);

/// The IDs of the members of a trio.
#[derive(Clone, Copy)]
struct Roles {
    /// The leader, or node 1 on an engine without a leader.
    leader: u64,
    /// The follower with the lower ID, which succeeds the leader if nothing else decides.
    first: u64,
    second: u64,
}

/// Starts a trio that compacts its logs often.
fn start<E: Engine>() -> (Trio<E>, Roles) {
    let config = NodeConfig::default()
        .snapshot_every_entries(20)
        .keep_bytes(1000);
    let mut trio = Trio::<E>::with_config(0, config);
    trio.decide(1, 1);
    let leader = trio.leader_of(1);
    let first = if leader == 1 { 2 } else { 1 };
    let roles = Roles {
        leader,
        first,
        second: 6 - leader - first,
    };
    (trio, roles)
}

/// Proposes a command at node `writer` in each step, for `time`.
fn write_for<E: Engine>(trio: &mut Trio<E>, writer: u64, time: Duration) {
    let end = trio.now + time;
    while trio.now < end {
        trio.propose(writer, 2);
        trio.advance(STEP);
    }
}

fn generation<E: Engine>(trio: &Trio<E>) -> Generation {
    trio.replica(1).standing().generation
}

/// Lets the first follower miss entries until it needs a snapshot.
fn leave_first_behind<E: Engine>(trio: &mut Trio<E>, roles: Roles) {
    trio.connect(&[roles.leader, roles.second]);
    write_for(trio, roles.leader, 4 * SECOND);
    trio.connect(&[1, 2, 3]);
}

/// Gives the first follower the whole log, and a restore that does not end.
fn make_first_restore<E: Engine>(trio: &mut Trio<E>, roles: Roles) {
    leave_first_behind(trio, roles);
    trio.replica_mut(roles.first).is_apply_stuck = true;
    trio.advance_until(|trio| {
        trio.replica(roles.first).standing().commit == trio.replica(roles.leader).standing().commit
    });
    trio.advance(SECOND);
}

/// Stops the state machine of node `id`, and commits a command that it does not apply.
fn stick<E: Engine>(trio: &mut Trio<E>, id: u64) {
    trio.replica_mut(id).is_apply_stuck = true;
    trio.propose(id, 3);
}

/// Asserts that `hand_over` passes over the first follower, whatever its impairment is.
fn assert_skips_impaired_voter<E: Engine>(hand_over: impl Fn(&mut Trio<E>, u64)) {
    let impairments: [fn(&mut Trio<E>, Roles); 3] = [
        make_first_restore,
        |trio, roles| stick(trio, roles.first),
        |trio, roles| trio.replica_mut(roles.first).set_room(DiskSpace::Low),
    ];
    for (case, impair) in impairments.into_iter().enumerate() {
        let (mut trio, roles) = start::<E>();
        impair(&mut trio, roles);
        trio.advance(2 * SECOND);
        let before = generation(&trio);
        hand_over(&mut trio, roles.leader);
        trio.advance_until(|trio| ![0, roles.leader].contains(&trio.leader_of(roles.second)));
        let after = trio.replica(roles.second).standing().generation;
        assert_eq!(
            (after.node.0, after.round),
            (roles.second, before.round + 1),
            "case {case}"
        );
    }
}

fn stop<E: Engine>(trio: &mut Trio<E>, id: u64) {
    let now = trio.now;
    trio.replica_mut(id).hand_over(now);
}

pub(crate) fn stopping_leader_skips_impaired_voter<E: Engine>() {
    assert_skips_impaired_voter::<E>(stop);
}

pub(crate) fn transfer_without_target_skips_impaired_voter<E: Engine>() {
    assert_skips_impaired_voter::<E>(|trio, leader| {
        trio.ask(leader, AdminRequest::Transfer { to: None });
    });
}

pub(crate) fn removed_leader_skips_impaired_voter<E: Engine>() {
    assert_skips_impaired_voter::<E>(|trio, leader| {
        let node = NodeId(leader);
        trio.ask(leader, AdminRequest::Remove { node });
    });
}

pub(crate) fn leader_with_full_disk_skips_impaired_voter<E: Engine>() {
    assert_skips_impaired_voter::<E>(|trio, leader| {
        trio.replica_mut(leader).set_room(DiskSpace::Low);
    });
}

pub(crate) fn stopping_leader_without_ready_voter_picks_least_impaired<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.replica_mut(roles.first).set_room(DiskSpace::Low);
    stick(&mut trio, roles.second);
    trio.advance(2 * SECOND);
    let before = generation(&trio);
    stop(&mut trio, roles.leader);
    trio.advance(STEP);
    assert_eq!(
        generation(&trio),
        Generation::new(before.round + 1, NodeId(roles.second))
    );
}

pub(crate) fn leader_with_stuck_apply_hands_over_once<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    let before = generation(&trio);
    stick(&mut trio, roles.leader);
    trio.advance(SECOND * 3 / 2);
    assert_eq!(generation(&trio), before, "a short pause moves nothing");
    trio.advance(2 * SECOND);
    let after = generation(&trio);
    assert_eq!(after.node.0, roles.first);
    write_for(&mut trio, roles.second, 20 * SECOND);
    assert_eq!(generation(&trio), after);
}

/// Each command takes 3 s on every member.
pub(crate) fn equally_slow_members_keep_their_leader<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    let before = generation(&trio);
    for _ in 0..4 {
        (1..=3).for_each(|id| stick(&mut trio, id));
        trio.advance(3 * SECOND);
        // The leader is the last to finish.
        for id in [roles.first, roles.second, roles.leader] {
            trio.replica_mut(id).is_apply_stuck = false;
            trio.advance(10 * STEP);
        }
    }
    assert_eq!(generation(&trio), before);
}

pub(crate) fn members_with_full_disks_keep_their_leader<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.replica_mut(roles.first).set_room(DiskSpace::Low);
    trio.replica_mut(roles.second).set_room(DiskSpace::Low);
    trio.advance(SECOND);
    let before = generation(&trio);
    trio.replica_mut(roles.leader).set_room(DiskSpace::Low);
    trio.advance(10 * SECOND);
    assert_eq!(generation(&trio), before);
}

/// Only the state machine of the leader is slow, whichever member leads.
pub(crate) fn slowness_that_follows_leadership_does_not_move_it_back<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.connect(&[roles.leader, roles.first]);
    stick(&mut trio, roles.leader);
    trio.advance_until(|trio| trio.leader_of(roles.first) == roles.first);
    trio.replica_mut(roles.leader).is_apply_stuck = false;
    stick(&mut trio, roles.first);
    let before = trio.replica(roles.first).standing().generation;
    trio.advance(9 * SECOND);
    assert_eq!(trio.replica(roles.first).standing().generation, before);
}

pub(crate) fn preferred_member_with_stuck_apply_leads_only_after_recovery<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.config = NodeConfig::default().leader_priority(1);
    assert_leads_only_after_recovery(trio, roles.first);
}

/// Restarts node `preferred` with the options of `trio`, and stops its state machine once it leads.
fn assert_leads_only_after_recovery<E: Engine>(mut trio: Trio<E>, preferred: u64) {
    trio.start(preferred, trio.disk(preferred).clone());
    trio.advance_until(|trio| trio.leader_of(preferred) == preferred);
    stick(&mut trio, preferred);
    trio.advance_until(|trio| ![0, preferred].contains(&trio.leader_of(preferred)));
    let before = trio.replica(preferred).standing().generation;
    trio.advance(30 * SECOND);
    assert_eq!(generation(&trio), before);
    trio.replica_mut(preferred).is_apply_stuck = false;
    trio.advance_until(|trio| trio.leader_of(preferred) == preferred);
}

#[cfg(feature = "raft")]
#[test]
fn raft_priority_does_not_return_leadership_to_stuck_member() {
    let (mut trio, roles) = start::<quorate::Raft>();
    trio.engine = quorate::config::RaftConfig::default().priority(1);
    assert_leads_only_after_recovery(trio, roles.first);
}

/// Returns whether node `id` reports that it cannot read a snapshot.
fn reports_unavailable_snapshot<E: Engine>(trio: &mut Trio<E>, id: u64) -> bool {
    problem_kinds(trio, id, Findings::default()).contains(&ProblemKind::SnapshotUnavailable)
}

/// Returns the problems that node `id` reports, if its storage has these `findings`.
pub(super) fn problem_kinds<E: Engine>(
    trio: &mut Trio<E>,
    id: u64,
    findings: Findings,
) -> Vec<ProblemKind> {
    let now = trio.now;
    let replica = trio.replica_mut(id);
    let standing = replica.standing();
    let status = Status {
        node: NodeId(id),
        engine: E::NAME,
        role: standing.role,
        generation: standing.generation,
        leader: standing.leader,
        last: standing.last,
        commit: standing.commit,
        applied: replica.applied_index(),
        snapshot: replica.snapshot_index(),
        membership: replica.engine().membership().clone(),
        peers: Vec::new(),
        connections: Vec::new(),
        refused_stores: Vec::new(),
        removed: None,
        warnings: Vec::new(),
        snapshot_failure: None,
        stopped: None,
    };
    let report = replica.health_report(now, LogTime::ZERO, &status, findings);
    report.problems.iter().map(|problem| problem.kind).collect()
}

pub(crate) fn leader_with_unreadable_snapshot_delegates_and_reports_it<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    let before = generation(&trio);
    trio.replica_mut(roles.leader).is_snapshot_unreadable = true;
    leave_first_behind(&mut trio, roles);
    trio.advance_until(|trio| trio.replica(roles.first).restored == 1);
    assert_eq!(
        [roles.leader, roles.first, roles.second]
            .map(|id| reports_unavailable_snapshot(&mut trio, id)),
        [true, false, false]
    );
    trio.advance(11 * SECOND);
    assert!(!reports_unavailable_snapshot(&mut trio, roles.leader));
    assert_eq!(generation(&trio), before);
}

/// The second follower takes no snapshots, but it has the whole log.
pub(crate) fn leader_with_unreadable_snapshot_hands_over_if_delegation_fails<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.config = NodeConfig::default().snapshot_every_bytes(0);
    trio.start(roles.second, trio.disk(roles.second).clone());
    trio.replica_mut(roles.leader).is_snapshot_unreadable = true;
    leave_first_behind(&mut trio, roles);
    trio.advance_until(|trio| trio.leader_of(roles.first) == roles.second);
    let applied = trio.replica(roles.leader).applied_index();
    trio.advance_until(|trio| trio.replica(roles.first).applied_index() >= applied);
}

pub(crate) fn unreadable_snapshots_on_all_members_keep_their_leader<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    let before = generation(&trio);
    trio.replica_mut(roles.leader).is_snapshot_unreadable = true;
    trio.replica_mut(roles.second).is_snapshot_unreadable = true;
    leave_first_behind(&mut trio, roles);
    // The last backoff is longer than the time for which a failure alone is a problem.
    trio.advance(30 * SECOND);
    assert_eq!(generation(&trio), before);
    assert!(reports_unavailable_snapshot(&mut trio, roles.leader));
    trio.replica_mut(roles.leader).is_snapshot_unreadable = false;
    trio.advance_until(|trio| trio.replica(roles.first).restored == 1);
    trio.advance(SECOND);
    assert!(!reports_unavailable_snapshot(&mut trio, roles.leader));
}

/// Returns whether a write and a read at node `id` both fail with `Lagging`, and no time passes.
fn answers_lagging<E: Engine>(trio: &mut Trio<E>, id: u64) -> bool {
    trio.failed.clear();
    trio.failed_reads.clear();
    let now = trio.now;
    trio.replica_mut(id).read(now, 7);
    trio.propose(id, 9);
    trio.round();
    let lagging = Error::Lagging {
        waited: Duration::ZERO,
    };
    trio.failure(9) == Some(&lagging) && trio.failed_reads == [(7, lagging)]
}

pub(crate) fn member_that_receives_snapshot_answers_lagging_at_once<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.slow_down_snapshots(SECOND);
    leave_first_behind(&mut trio, roles);
    trio.advance(3 * SECOND);
    assert_eq!(trio.replica(roles.first).restored, 0);
    assert!(answers_lagging(&mut trio, roles.first));
    let now = trio.now;
    let applied = ReadLevel::AtLeast(Index(1));
    trio.replica_mut(roles.first).read_at(now, applied, 6);
    trio.round();
    assert_eq!(std::mem::take(&mut trio.reads), [6]);
    trio.advance_until(|trio| trio.replica(roles.first).restored == 1);
    assert!(!answers_lagging(&mut trio, roles.first));
    trio.advance_until(|trio| trio.is_answered(9) && trio.reads == [7]);
}

pub(crate) fn member_that_waits_long_for_its_state_answers_lagging<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    trio.replica_mut(roles.first).fetch_state(Index(1000));
    trio.advance(SECOND);
    assert!(!answers_lagging(&mut trio, roles.first));
    trio.advance(2 * SECOND);
    assert!(answers_lagging(&mut trio, roles.first));
}

pub(crate) fn restoring_member_answers_lagging_at_once<E: Engine>() {
    let (mut trio, roles) = start::<E>();
    make_first_restore(&mut trio, roles);
    let ask = |trio: &mut Trio<E>| {
        let now = trio.now;
        let replica = trio.replica_mut(roles.first);
        replica.read(now, 7);
        replica.read_at(now, ReadLevel::AtLeast(Index(1)), 8);
        trio.propose(roles.first, 9);
    };
    ask(&mut trio);
    // A read of this node's own state waits for the restore.
    let now = trio.now;
    trio.replica_mut(roles.first)
        .read_at(now, ReadLevel::AtLeast(Index::ZERO), 6);
    trio.round();
    let lagging = Error::Lagging {
        waited: Duration::ZERO,
    };
    assert_eq!(trio.failure(9), Some(&lagging));
    assert_eq!(trio.failed_reads, [(7, lagging.clone()), (8, lagging)]);
    trio.replica_mut(roles.first).is_apply_stuck = false;
    trio.advance(STEP);
    ask(&mut trio);
    trio.advance_until(|trio| trio.is_answered(9) && trio.reads.len() == 3);
}
