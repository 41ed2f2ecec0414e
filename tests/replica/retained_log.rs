//! The log behind a snapshot: it costs no healthy member its room, and it survives a crash.

use std::time::Duration;

use quorate::NodeConfig;
use quorate::engine::Engine;
use quorate::health::{DiskUsage, Findings};
use quorate::machine::Index;
use quorate::storage::DiskSpace;

use super::slow_snapshots::{with_one_behind, write};
use super::succession::problem_kinds;
use super::trio::{STEP, Trio};

/// More entries than a log has in these tests, unless it is retained for a member.
const USUAL_ENTRIES_MAX: usize = 100;

fn entries_of<E: Engine>(trio: &Trio<E>, id: u64) -> usize {
    trio.disk(id).entries(Index(u64::MAX)).count()
}

/// The full member drops all entries, but takes snapshot after snapshot.
pub(crate) fn member_with_full_disk_holds_no_log<E: Engine>() {
    // The entries that the member lacks must not fit into one frame.
    let config = NodeConfig::default()
        .snapshot_every_entries(20)
        .inflight_frame_bytes_max(16 << 10)
        .keep_bytes(64 << 10);
    let mut trio = Trio::<E>::with_config(0, config);
    trio.decide(1, 1);
    let writer = trio.leader_of(1).max(1);
    let full = writer % 3 + 1;
    trio.replica_mut(full).set_room(DiskSpace::Exhausted);
    for count in 0..600 {
        trio.members[writer as usize - 1].propose(trio.now, vec![2; 4 << 10].into(), 2);
        trio.advance(STEP * 5);
        for healthy in [writer, full % 3 + 1] {
            let entries = entries_of(&trio, healthy);
            assert!(
                entries <= USUAL_ENTRIES_MAX,
                "{}: node {healthy} has {entries} entries after {count} writes",
                E::NAME
            );
        }
    }
    assert!(trio.applied(writer).len() > 500, "{}", E::NAME);

    trio.replica_mut(full).set_room(DiskSpace::Enough);
    trio.decide(writer, 3);
    trio.advance_until(|trio| trio.applied(full) == trio.applied(writer));
}

/// The member's log has room, so it reports no full disk. The snapshot does not fit.
pub(crate) fn stalled_transfer_holds_no_log_and_catches_up_later<E: Engine>() {
    let (mut trio, writer, behind) = with_one_behind::<E>();
    trio.replica_mut(behind).snapshot_room = 0;
    write(&mut trio, writer, 2500);
    let entries = entries_of(&trio, writer);
    assert!(entries <= USUAL_ENTRIES_MAX, "{}: {entries}", E::NAME);

    trio.replica_mut(behind).snapshot_room = usize::MAX;
    write(&mut trio, writer, 3000);
    let lag = trio.applied(writer).len() - trio.applied(behind).len();
    assert!(lag < 20, "{}: {lag}", E::NAME);
}

pub(crate) fn retained_log_is_released_before_disk_is_full<E: Engine>() {
    let (mut trio, writer, _) = with_one_behind::<E>();
    write(&mut trio, writer, 100);
    assert!(entries_of(&trio, writer) >= 80, "{}", E::NAME);
    let mut findings = Findings::default();
    findings.disk = Some(DiskUsage {
        data_bytes: 40 << 20,
        free_bytes: 8 << 20,
        capacity_bytes: 48 << 20,
    });
    problem_kinds(&mut trio, writer, findings);
    trio.advance(STEP);
    let entries = entries_of(&trio, writer);
    assert!(entries <= 50, "{}: {entries}", E::NAME);
}

pub(crate) fn crash_before_log_records_own_snapshot_keeps_log<E: Engine>() {
    let (mut trio, _) = Trio::<E>::with_leader();
    for id in 1..=3 {
        // Without a leader, the entries of each writer have another ballot.
        trio.decide(id, 10 + id as u8);
    }
    for id in 1..=3 {
        // No time passes, so the log does not record the commit of this entry by itself.
        let command = 30 + id as u8;
        trio.propose(id, command);
        trio.round_until(Duration::ZERO, |trio| trio.applied(id).contains(&command));
        let last = trio.replica(id).applied_index();
        let before = trio.disk(id).entries(last).count();
        assert!(before >= 4, "{}: node {id}", E::NAME);
        trio.replica_mut(id).store_at_snapshot = None;
        trio.replica_mut(id).take_snapshot(0);
        trio.round_until(Duration::ZERO, |trio| {
            trio.replica(id).store_at_snapshot.is_some()
        });
        let crashed = trio.replica(id).store_at_snapshot.clone().unwrap();
        trio.start(id, crashed);
        trio.decide(id, 20 + id as u8);
        let after = trio.disk(id).entries(last).count();
        assert_eq!(after, before, "{}: node {id}", E::NAME);
    }
    trio.advance_until(|trio| (2..=3).all(|id| trio.applied(id) == trio.applied(1)));
}

/// The log of a former leader may reach the snapshot's index, with entries that were never committed.
pub(crate) fn crash_before_log_records_received_snapshot_drops_stale_entries<E: Engine>() {
    let (mut trio, former) = Trio::<E>::with_leader();
    let other = former % 3 + 1;
    trio.connect(&[other, other % 3 + 1]);
    write(&mut trio, former, 30);
    trio.advance(Duration::from_secs(10));
    trio.decide(other, 3);
    trio.replica_mut(other).take_snapshot(0);
    trio.advance(STEP * 5);
    let snapshot = trio.disk(other).snapshot.clone().unwrap();
    let index = snapshot.0.index;
    let mut crashed = trio.disk(former).clone();
    crashed.snapshot = Some(snapshot);
    trio.start(former, crashed);
    trio.advance(STEP);
    assert_eq!(trio.disk(former).entries(index).count(), 0, "{}", E::NAME);

    trio.connect(&[1, 2, 3]);
    trio.decide(other, 4);
    trio.advance_until(|trio| trio.applied(former) == trio.applied(other));
}
