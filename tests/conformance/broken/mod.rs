//! Backends that each violate a single promise of their trait. The conformance suite must fail each
//! backend, and name the promise.

pub(crate) mod snapshots;
mod transports;

use quorate_lock::lock;
use quorate_testkit::conformance::{self, Broken};

use crate::conformance::reopenable_log::{Flaw, ReopenableLog, SharedDisk};
use snapshots::SnapshotFlaw;

#[track_caller]
fn assert_breaks(promise: &str, found: Result<(), Broken>) {
    let broken = found.expect_err("the suite found nothing wrong");
    assert!(
        broken.to_string().starts_with(promise),
        "not {promise}, but {broken}"
    );
    assert_eq!(
        broken.to_string().lines().count(),
        1,
        "the report is one line: {broken}"
    );
}

fn log_with(flaw: Flaw) -> Result<(), Broken> {
    conformance::log_storage::all(|| {
        let disk = SharedDisk::default();
        move || ReopenableLog::on(&disk, flaw, SnapshotFlaw::None)
    })
}

pub(crate) fn crashes_of(flaw: Flaw) -> Result<(), Broken> {
    conformance::crashes(|| {
        let disk = SharedDisk::default();
        move |fails_at| {
            lock(&disk).power = fails_at;
            Ok(ReopenableLog::on(&disk, flaw, SnapshotFlaw::None))
        }
    })
}

fn snapshots_with(flaw: SnapshotFlaw) -> Result<(), Broken> {
    conformance::snapshot_storage::all(|| {
        let disk = SharedDisk::default();
        move || ReopenableLog::on(&disk, Flaw::None, flaw)
    })
}

#[test]
fn flawed_logs_are_rejected_with_promise() {
    let flaws = [
        (Flaw::TearsBatches, "LogStorage promise 1 (Atomic)"),
        (Flaw::WritesLate, "LogStorage promise 2 (Durable)"),
        (Flaw::AcceptsAnyOwner, "LogStorage promise 5 (Attached)"),
        (Flaw::ChangesStoreId, "LogStorage promise 5 (Attached)"),
        (Flaw::SwapsBatches, "LogStorage promise 6 (Ordered)"),
        (Flaw::ReportsTooMuch, "LogStorage promise 6 (Ordered)"),
        (Flaw::AppendsOnly, "LogStorage promise 7 (Holes)"),
        (
            Flaw::Resurrects,
            "LogStorage promise 8 (Compacted stays compacted)",
        ),
        (Flaw::LosesHints, "LogStorage::submit"),
        (Flaw::ShowsHalves, "LogReader promise 1 (whole batches)"),
        (Flaw::ReadsTooMuch, "LogReader::read (bytes_max)"),
        (Flaw::ReadsNothing, "LogReader::read (bytes_max)"),
    ];
    for (flaw, promise) in flaws {
        assert_breaks(promise, log_with(flaw));
    }
}

#[test]
fn flawed_logs_under_power_failure_are_rejected() {
    assert_breaks(
        "LogStorage promise 2 (Durable)",
        crashes_of(Flaw::AcknowledgesEarly),
    );
    assert_breaks(
        "LogStorage promise 3 (Poisoned)",
        crashes_of(Flaw::ContinuesAfterFailure),
    );
    assert_breaks(
        "LogStorage promise 1 (Atomic)",
        crashes_of(Flaw::TearsBatches),
    );
}

#[test]
fn crash_suite_without_power_failure_fails() {
    let found = conformance::crashes(|| {
        let disk = SharedDisk::default();
        move |_| Ok(ReopenableLog::on(&disk, Flaw::None, SnapshotFlaw::None))
    });
    assert_breaks("The suite of crashes", found);
}

#[test]
fn flawed_snapshots_are_rejected_with_promise() {
    let flaws = [
        (
            SnapshotFlaw::ShowsUnfinished,
            "SnapshotStorage promise 1 (All or nothing)",
        ),
        (
            SnapshotFlaw::LastFinishedWins,
            "SnapshotStorage promise 2 (Newest wins)",
        ),
        (
            SnapshotFlaw::PullsFromReaders,
            "SnapshotStorage promise 4 (Stable readers)",
        ),
        (
            SnapshotFlaw::ReadsTooMuch,
            "SnapshotReader::read_at (bounds)",
        ),
        (
            SnapshotFlaw::MixesDisks,
            "SnapshotStorage promise 5 (Resumed unchanged)",
        ),
    ];
    for (flaw, promise) in flaws {
        assert_breaks(promise, snapshots_with(flaw));
    }
}

#[test]
#[should_panic(expected = "LogStorage promise 5 (Attached): a new log is not empty")]
fn nonempty_new_storage_is_rejected() {
    let disk = SharedDisk::default();
    conformance::log_storage(|| || ReopenableLog::on(&disk, Flaw::None, SnapshotFlaw::None));
}
