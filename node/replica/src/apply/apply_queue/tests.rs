//! Tests of [`ApplyQueue`]: flow control, the snapshot schedule and log retention.

use super::*;
use crate::apply::retention::NO_INDEX;

const DURABLE: Index = Index(u64::MAX);

fn queue(config: NodeConfig, apply_bytes_max: usize, applied: Index) -> ApplyQueue {
    let config = NodeConfig {
        apply_bytes_max,
        apply_ahead_bytes_max: 100,
        ..config
    };
    ApplyQueue::new(&Arc::new(config), applied)
}

#[test]
fn snapshot_after_byte_limit_is_due_and_retains_tail() {
    let config = NodeConfig {
        snapshot_every_bytes: 8 << 20,
        snapshot_every_entries: u64::MAX,
        keep_bytes: 2 << 20,
        keep_bytes_max: 5 << 20,
        ..NodeConfig::default()
    };
    let mut queue = queue(config, usize::MAX, Index::ZERO);
    (1..=7).for_each(|_| queue.dispatch(1 << 20, DURABLE, None));
    assert!(!queue.begin_snapshot_if_due());
    queue.dispatch(1 << 20, DURABLE, None);
    assert!(queue.begin_snapshot_if_due());
    assert!(
        !queue.begin_snapshot_if_due(),
        "only one snapshot is in progress at a time"
    );
    assert_eq!(queue.keep_from(Index(8), NO_INDEX), Index(6));
    assert_eq!(
        queue.keep_from(Index(8), Index(7)),
        Index(4),
        "a lagging member needs entry 7, and earlier entries in flight may be lost"
    );
    assert_eq!(
        queue.keep_from(Index(8), Index(2)),
        Index(3),
        "`keep_bytes_max` limits the retention"
    );
    queue.end_snapshot();
    assert!(
        !queue.begin_snapshot_if_due(),
        "a snapshot resets the counters"
    );
}

#[test]
fn snapshot_every_entries_zero_disables_entry_trigger() {
    let config = NodeConfig {
        snapshot_every_entries: 0,
        ..NodeConfig::default()
    };
    let mut queue = queue(config, usize::MAX, Index::ZERO);
    assert!(!queue.begin_snapshot_if_due(), "nothing has happened yet");
    queue.dispatch(1 << 20, DURABLE, None);
    assert!(!queue.begin_snapshot_if_due());
    queue.dispatch(64 << 20, DURABLE, None);
    assert!(queue.begin_snapshot_if_due(), "bytes still count");
}

#[test]
fn log_offsets_entry_triggered_snapshots_stay_bounded() {
    let config = NodeConfig {
        snapshot_every_bytes: u64::MAX,
        snapshot_every_entries: 100,
        keep_bytes: 10_000,
        keep_bytes_max: 50_000,
        ..NodeConfig::default()
    };
    let mut queue = queue(config, usize::MAX, Index::ZERO);
    for index in (100..=100_000).step_by(100) {
        (0..100).for_each(|_| queue.dispatch(1_000, DURABLE, None));
        assert!(queue.begin_snapshot_if_due());
        assert_eq!(queue.keep_from(Index(index), NO_INDEX), Index(index - 10));
        assert_eq!(
            queue.keep_from(Index(index), Index(index - 20)),
            Index(index - 31)
        );
        assert_eq!(queue.keep_from(Index(index), Index(1)), Index(index - 50));
        queue.end_snapshot();
        assert!(queue.usual_offsets.count() + queue.lagging_offsets.count() <= 11 + 51);
    }
}

#[test]
fn dispatch_over_budget_waits_for_apply() {
    let mut queue = queue(NodeConfig::default(), 100, Index(4));
    assert_eq!(queue.next(), Index(5));
    queue.dispatch(60, DURABLE, None);
    assert!(queue.has_capacity());
    queue.dispatch(60, DURABLE, None);
    assert!(!queue.has_capacity());
    queue.mark_applied_upto(Index(5));
    assert!(queue.has_capacity());
    assert_eq!(queue.applied(), Index(5));
}

#[test]
fn dispatch_during_restore_waits() {
    let mut queue = queue(NodeConfig::default(), 100, Index(4));
    queue.dispatch(60, DURABLE, None);
    queue.skip_to(Index(90));
    queue.mark_applied_upto(Index(5));
    assert!(!queue.has_capacity());
    queue.mark_applied_upto(Index(90));
    assert!(queue.has_capacity());
    assert_eq!(queue.next(), Index(91));
    queue.skip_to(Index(90));
    assert!(
        queue.has_capacity(),
        "entry 90 is already applied, so no restore will be reported"
    );
}

#[test]
fn run_ahead_over_budget_or_snapshot_due_waits() {
    let config = NodeConfig {
        snapshot_every_entries: 4,
        ..NodeConfig::default()
    };
    let mut queue = queue(config, usize::MAX, Index::ZERO);
    queue.dispatch(60, Index(1), None);
    queue.dispatch(60, Index(1), None);
    assert!(queue.may_run_ahead());
    queue.dispatch(60, Index(1), None);
    assert!(!queue.may_run_ahead());
    queue.mark_durable_upto(Index(2));
    assert!(queue.may_run_ahead());
    queue.dispatch(1, Index(2), None);
    assert!(!queue.may_run_ahead(), "a snapshot is due");
    assert!(queue.begin_snapshot_if_due());
    assert!(queue.may_run_ahead());
}

#[test]
fn first_snapshot_failed_is_not_retried_at_once() {
    let mut queue = queue(NodeConfig::default(), usize::MAX, Index::ZERO);
    queue.guard_first_entry(Index::ZERO);
    queue.replace_first_entry();
    assert!(
        !queue.begin_snapshot_if_due(),
        "no entry has been dispatched yet"
    );
    queue.dispatch(60, DURABLE, None);
    assert!(queue.begin_snapshot_if_due());
    queue.end_snapshot();
    queue.dispatch(60, DURABLE, None);
    assert!(!queue.begin_snapshot_if_due() && queue.lacks_first_snapshot());
    assert_eq!(
        queue.keep_from(Index(2), NO_INDEX),
        Index(2),
        "entry 1 is compacted, and the usual tail is retained"
    );
    assert!(!queue.lacks_first_snapshot());
    queue.guard_first_entry(Index::ZERO);
    queue.replace_first_entry();
    queue.skip_to(Index(90));
    assert!(
        !queue.begin_snapshot_if_due() && !queue.lacks_first_snapshot(),
        "a peer's snapshot has replaced entry 1"
    );
}

#[test]
fn first_snapshot_without_a_new_member_is_not_due() {
    let mut queue = queue(NodeConfig::default(), usize::MAX, Index::ZERO);
    queue.guard_first_entry(Index::ZERO);
    queue.dispatch(60, DURABLE, None);
    assert!(queue.lacks_first_snapshot() && !queue.begin_snapshot_if_due());
    queue.replace_first_entry();
    assert!(queue.begin_snapshot_if_due());
}

#[test]
fn snapshot_interval_after_large_snapshot_grows_with_its_size() {
    let mebibytes_until_due = |config: NodeConfig, snapshot_mebibytes: u64| {
        let mut queue = ApplyQueue::new(&Arc::new(config), Index::ZERO);
        queue.set_snapshot_bytes(snapshot_mebibytes << 20);
        (1..=10_000).find(|_| {
            queue.dispatch(1 << 20, queue.next(), None);
            queue.is_snapshot_due()
        })
    };
    assert_eq!(mebibytes_until_due(NodeConfig::default(), 10), Some(64));
    assert_eq!(mebibytes_until_due(NodeConfig::default(), 640), Some(640));
    assert_eq!(
        mebibytes_until_due(NodeConfig::default().snapshot_every_entries(3), 640),
        Some(30)
    );
    assert_eq!(
        mebibytes_until_due(NodeConfig::default().snapshot_every_bytes(1 << 20), 60),
        Some(1)
    );
    assert_eq!(
        mebibytes_until_due(NodeConfig::default().snapshot_interval_grows(false), 640),
        Some(64)
    );
}

/// Returns a queue with a snapshot of `snapshot_mebibytes`, on a disk with `free_gibibytes`.
fn queue_on_disk(config: NodeConfig, snapshot_mebibytes: u64, free_gibibytes: u64) -> ApplyQueue {
    let mut queue = ApplyQueue::new(&Arc::new(config), Index::ZERO);
    queue.set_snapshot_bytes(snapshot_mebibytes << 20);
    queue.set_disk_usage(Some(DiskUsage {
        data_bytes: snapshot_mebibytes << 20,
        free_bytes: free_gibibytes << 30,
        capacity_bytes: 1 << 40,
    }));
    queue
}

#[test]
fn default_interval_is_four_snapshots_within_free_disk_space() {
    let mebibytes = |config, snapshot_mebibytes, free_gibibytes| {
        let queue = queue_on_disk(config, snapshot_mebibytes, free_gibibytes);
        (1..=10_000).find(|mebibytes| queue.schedule().fills_interval(mebibytes << 20, 0))
    };
    let default = NodeConfig::default;
    for (snapshot, free, interval) in [
        (0, 100, 64),
        (16, 100, 64),
        (60, 100, 256),
        (127, 100, 512),
        (640, 100, 2_560),
        (700, 100, 2_560),
        (640, 7, 1_024),
        (640, 3, 640),
        (60, 2, 64),
    ] {
        assert_eq!(mebibytes(default(), snapshot, free), Some(interval));
    }
    for (config, interval) in [
        (default().snapshot_every_bytes(128 << 20), 640),
        (default().snapshot_every_entries(1_000), 640),
        (default().snapshot_interval_grows(false), 64),
    ] {
        assert_eq!(mebibytes(config, 640, 100), Some(interval));
    }
    let queue = queue_on_disk(default(), 60, 100);
    assert!(!queue.schedule().fills_interval(0, 399_999));
    assert!(queue.schedule().fills_interval(0, 400_000));
}

#[test]
fn snapshot_is_due_at_once_if_disk_fills_during_long_interval() {
    let mut queue = queue_on_disk(NodeConfig::default(), 60, 100);
    queue.dispatch(100 << 20, queue.next(), None);
    assert!(!queue.is_snapshot_due());
    queue.set_disk_usage(None);
    assert!(queue.is_snapshot_due());
}
