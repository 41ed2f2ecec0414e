//! Tests of a tablet's history holds, and of the impediments that it reports.

use quorate_consensus_api::{LogTime, NodeId, Queryable};
use quorate_partitions::{Impediment, KeyRange, Partition};

use super::{LIMITS, Log, NOON, YEAR_MS, at, bytes, put};
use crate::protocol::{Answer, HoldScope, Keys, LoadAction, Query, Refusal, Reply, Step};
use crate::time::HybridTime;

fn scoped_hold(id: u64, moment: HybridTime, range: KeyRange, is_backup: bool) -> Step {
    let keys = Keys::from([range.start.0.clone()]);
    Step::ScopedHold {
        keys,
        id,
        moment,
        lease_ms: YEAR_MS,
        scope: HoldScope { range, is_backup },
    }
}

/// Returns a tablet whose keys `a` and `b` were replaced and collected after the returned
/// timestamp, which `b` is held at.
fn with_hold_of_b(is_backup: bool) -> (Log, HybridTime) {
    let mut log = Log::new();
    log.write(&[put("a", "1"), put("b", "1")]);
    let held = log.tablet.clock.last();
    assert_eq!(
        log.step(scoped_hold(7, held, KeyRange::new("b", "c"), is_backup)),
        Reply::Done
    );
    log.write(&[put("a", "2"), put("b", "2")]);
    log.advance_time(LIMITS.history_ms);
    (log, held)
}

#[test]
fn hold_keeps_and_serves_only_its_range() {
    let (mut log, held) = with_hold_of_b(false);
    let is_readable = |key| {
        matches!(
            log.tablet.query(Query::Read {
                keys: vec![bytes(key)],
                moment: Some(held)
            }),
            Answer::Rows { .. }
        )
    };
    assert_eq!(["a", "b"].map(is_readable), [false, true]);
    assert_eq!(log.tablet.status(LogTime(NOON)).held_bytes, 162);
    for id in [7, 8] {
        let wider = log.step(scoped_hold(id, held, KeyRange::all(), false));
        assert!(
            matches!(wider, Reply::Refused(Refusal::Collected(_))),
            "{wider:?}"
        );
    }
}

#[test]
fn eviction_ends_only_holds_of_readers() {
    for (is_backup, held_bytes) in [(false, 0), (true, 162)] {
        let (mut log, _) = with_hold_of_b(is_backup);
        log.step(Step::EvictHolds(bytes("a")));
        assert_eq!(log.tablet.status(LogTime(NOON)).held_bytes, held_bytes);
    }
}

#[test]
fn impediments_name_load_alarm_and_exhausted_holds_until_they_expire() {
    let mut log = Log::new();
    (0..18).for_each(|id| _ = log.step(scoped_hold(id, at(NOON), KeyRange::all(), id >= 16)));
    log.step(Step::Alarm {
        key: bytes("a"),
        host: NodeId(3),
        lease_ms: 9000,
    });
    log.step(Step::Load {
        keys: Keys::from([bytes("a")]),
        id: 5,
        action: LoadAction::Begin(at(NOON)),
    });
    assert_eq!(
        log.tablet.impediments(LogTime(NOON)),
        [
            Impediment::Full(NodeId(3)),
            Impediment::Restoring,
            Impediment::HoldsExhausted
        ]
    );
    assert_eq!(
        log.tablet.impediments(LogTime(NOON + 2 * YEAR_MS)),
        [Impediment::Restoring]
    );
}
