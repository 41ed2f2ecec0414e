//! Snapshots on request, at a leader whose state machine the test drives.

use std::time::Duration;

use quorate::Error;
use quorate::engine::{Engine, Time};
use quorate::machine::Index;
use quorate_node::low_level::{Action, ApplyWork};

use crate::replica::stepped::{mark, member};
use crate::replica::trio::{LEADER, Trio};

/// Returns the number of snapshots that the leader has requested from its state machine.
fn snapshots_requested<E: Engine>(pair: &Trio<E>) -> usize {
    pair.applying
        .iter()
        .filter(|work| matches!(work, ApplyWork::Snapshot))
        .count()
}

/// Returns the index of the last entry that the leader has passed to its state machine.
fn last_entry_passed<E: Engine>(pair: &Trio<E>) -> Index {
    let index = |work: &ApplyWork<u8>| match work {
        ApplyWork::Entry { entry, .. } => Some(entry.index),
        _ => None,
    };
    pair.applying
        .iter()
        .filter_map(index)
        .max()
        .unwrap_or_default()
}

pub(crate) fn snapshot_request_completes_when_earlier_entries_are_covered<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.write(0);
    let first = last_entry_passed(&pair);
    pair.members[LEADER].take_snapshot(1);
    pair.run(8);
    assert_eq!(
        (snapshots_requested(&pair), &pair.snapshots[..]),
        (1, &[][..]),
        "the snapshot is in progress"
    );
    // Request snapshots again after another write. Only a single snapshot runs at a time, and the
    // first does not cover that write.
    pair.write(0);
    let second = last_entry_passed(&pair);
    assert!(second > first);
    pair.members[LEADER].take_snapshot(2);
    pair.members[LEADER].take_snapshot(3);
    pair.run(8);
    assert_eq!(snapshots_requested(&pair), 1);
    pair.members[LEADER].snapshot_taken(pair.now, Ok(mark(first.0)));
    pair.run(8);
    assert_eq!(
        (snapshots_requested(&pair), &pair.snapshots[..]),
        (2, &[(1, Ok(first))][..])
    );
    pair.members[LEADER].snapshot_taken(pair.now, Ok(mark(second.0)));
    pair.run(8);
    assert_eq!(
        pair.snapshots[1..],
        [(2, Ok(second)), (3, Ok(second))],
        "one snapshot completes both requests"
    );
    // The newest snapshot covers all entries, so the request completes without a new snapshot.
    pair.members[LEADER].take_snapshot(4);
    pair.advance(Duration::from_secs(1));
    assert_eq!(
        (snapshots_requested(&pair), &pair.snapshots[3..]),
        (2, &[(4, Ok(second))][..])
    );
}

pub(crate) fn failed_snapshot_is_reported_with_cause<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.write(0);
    pair.members[LEADER].take_snapshot(1);
    pair.run(8);
    pair.members[LEADER].snapshot_taken(pair.now, Err("the disk is on fire".to_owned()));
    pair.advance(Duration::from_secs(1));
    let reason = "a snapshot could not be taken: the disk is on fire".to_owned();
    assert_eq!(pair.snapshots, [(1, Err(Error::Refused { reason }))]);
    assert_eq!(snapshots_requested(&pair), 1, "no request is pending");
    pair.members[LEADER].take_snapshot(2);
    pair.run(8);
    assert_eq!(
        snapshots_requested(&pair),
        2,
        "a new request starts another snapshot"
    );
    pair.may_stop = true;
    pair.members[LEADER].stop("the test stopped it".to_owned());
    pair.run(1);
    assert_eq!(
        pair.snapshots[1..],
        [(
            2,
            Err(Error::Stopped {
                cause: "the test stopped it".into()
            })
        )]
    );
}

pub(crate) fn snapshot_request_on_empty_state_or_full_queue_is_refused<E: Engine>() {
    let mut alone = member::<E>(1, 3, None, Time::ZERO);
    alone.take_snapshot(1);
    let refused = |actions: &[Action], ticket: u64, why: &str| {
        matches!(actions, [Action::AnswerSnapshot(it, Err(Error::Refused { reason }))]
            if *it == ticket && reason.contains(why))
    };
    assert!(refused(&alone.outputs().actions, 1, "nothing yet"));
    let mut pair = Trio::<E>::pair();
    pair.write(0);
    (0..65).for_each(|ticket| pair.members[LEADER].take_snapshot(ticket));
    assert!(refused(
        &pair.members[LEADER].outputs().actions,
        64,
        "ask again later"
    ));
}
