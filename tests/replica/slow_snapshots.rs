//! Snapshot transfer over a slow link: the receiver catches up, and the sender retains its log only
//! as long as necessary.

use std::time::Duration;

use quorate::NodeConfig;
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::storage::DiskSpace;

use super::trio::{STEP, Trio};

/// Starts three members, one of which lags and is receiving a snapshot. The transfer outlasts the
/// next two snapshots of the other members. Also returns the IDs of the leader (node 1 without a
/// leader) and of the lagging member.
pub(super) fn with_one_behind<E: Engine>() -> (Trio<E>, u64, u64) {
    let mut trio = Trio::<E>::with_config(
        0,
        NodeConfig::default()
            .snapshot_every_entries(20)
            .keep_bytes(1000),
    );
    trio.decide(1, 1);
    let writer = trio.leader_of(1).max(1);
    let behind = writer % 3 + 1;
    trio.connect(&[writer, behind % 3 + 1]);
    write(&mut trio, writer, 200);
    trio.slow_down_snapshots(Duration::from_secs(1));
    trio.connect(&[1, 2, 3]);
    (trio, writer, behind)
}

/// Proposes `count` commands at node `writer`, one per step.
pub(super) fn write<E: Engine>(trio: &mut Trio<E>, writer: u64, count: usize) {
    for _ in 0..count {
        trio.propose(writer, 2);
        trio.advance(STEP);
    }
}

pub(crate) fn follower_on_slow_link_catches_up_under_load<E: Engine>() {
    let (mut trio, writer, behind) = with_one_behind::<E>();
    write(&mut trio, writer, 1000);
    let [writer_applied, lagging_applied] = [writer, behind].map(|id| trio.applied(id).len());
    let restored = trio.replica(behind).restored;
    assert!(
        writer_applied > 1000 && writer_applied - lagging_applied < 20,
        "{}: {lagging_applied} of {writer_applied}, {restored} snapshots",
        E::NAME
    );
    assert_eq!(restored, 1, "{}", E::NAME);
}

pub(crate) fn retained_log_is_released_on_catch_up_or_full_disk<E: Engine>() {
    for is_full in [false, true] {
        let (mut trio, writer, _) = with_one_behind::<E>();
        write(&mut trio, writer, 100);
        let retained = |trio: &Trio<E>| trio.disk(writer).entries(Index(u64::MAX)).count();
        assert!(
            retained(&trio) >= 80,
            "{}: {} are kept",
            E::NAME,
            retained(&trio)
        );
        if is_full {
            trio.replica_mut(writer).set_room(DiskSpace::Low);
            trio.advance(STEP);
        } else {
            trio.advance(Duration::from_secs(60));
        }
        assert!(
            retained(&trio) <= 50,
            "{}: {} are kept, full: {is_full}",
            E::NAME,
            retained(&trio)
        );
    }
}

pub(crate) fn compaction_of_retained_log_repeats_no_snapshot<E: Engine>() {
    let (mut trio, writer, _) = with_one_behind::<E>();
    write(&mut trio, writer, 50);
    trio.advance(STEP * 5);
    trio.replica_mut(writer).request_compaction();
    trio.advance(STEP * 5);
    trio.replica_mut(writer).request_compaction();
    assert!(trio.replica(writer).has_applied_all(), "{}", E::NAME);
}

pub(crate) fn compaction_frees_entries_from_before_restart<E: Engine>() {
    let mut trio = Trio::<E>::with_config(0, NodeConfig::default().snapshot_every_entries(20));
    trio.decide(1, 1);
    write(&mut trio, 1, 70);
    trio.start(2, trio.disk(2).clone());
    trio.decide(2, 3);
    trio.replica_mut(2).take_snapshot(0);
    trio.advance(STEP * 5);
    let retained = |trio: &Trio<E>| trio.disk(2).entries(Index(u64::MAX)).count();
    assert!(retained(&trio) > 40, "{}", E::NAME);

    trio.replica_mut(2).request_compaction();
    trio.advance(STEP * 5);
    assert_eq!(retained(&trio), 0, "{}", E::NAME);
}
