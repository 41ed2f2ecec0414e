//! The conformance suites for state machines, on services that use batches, hash maps, versions,
//! timers or a database.

use quorate_testkit::conformance::{self, disk_state_machine, state_machine};
use quorate_tests::counters::{Counters, Defect};
use quorate_tests::jobs::{Command, DiskJobs, Flaw, Jobs};

fn commands() -> Vec<Command> {
    (0..40)
        .map(|number| Command::drawn(number * 37, u32::from(number > 10)))
        .collect()
}

#[test]
fn service_with_timers_and_versions_conforms() {
    state_machine(
        || Jobs::<true> {
            version: 1,
            ..Jobs::default()
        },
        commands,
    );
    disk_state_machine(DiskJobs::opener(1, None), commands, DiskJobs::jobs);
}

#[test]
fn command_above_machine_version_is_reported() {
    let broken = state_machine::total(&Jobs::<true>::default, &commands).unwrap_err();
    assert!(
        broken
            .what
            .contains("it needs version 1, and `machine_version` is 0"),
        "{broken}"
    );
}

#[test]
fn flawed_databases_are_rejected_with_promise() {
    for (flaw, promise) in [
        (Flaw::CountsBatches, "1 (Deterministic)"),
        (Flaw::NoRollback, "2 (Atomic)"),
        (Flaw::RecordsApart, "2 (Atomic)"),
        (Flaw::NoFlush, "3 (Durable after a flush)"),
        (Flaw::DropsEmptyRecords, "::record"),
        (Flaw::ExportsFile, "::export"),
    ] {
        let broken =
            disk_state_machine::all(DiskJobs::opener(1, Some(flaw)), commands, DiskJobs::jobs)
                .unwrap_err();
        assert!(broken.promise.ends_with(promise), "{flaw:?}: {broken}");
    }
}

fn check(defect: Option<Defect>) -> Result<(), conformance::Broken> {
    state_machine::all(|| Counters::new(defect), || (0..30).collect())
}

#[test]
fn hash_maps_and_only_apply_batch_are_accepted() {
    assert_eq!(check(None), Ok(()));
}

#[test]
fn restore_that_fails_for_agreed_version_is_rejected() {
    let make = || Counters::new(Some(Defect::RestoreFailsForVersion));
    // A single key has no hash order.
    let broken = state_machine::restorable(&make, &|| vec![1; 9]).unwrap_err();
    assert!(
        broken.what.contains("cannot be restored: unknown format"),
        "{broken}"
    );
}

#[test]
fn defects_in_methods_that_a_node_calls_are_rejected() {
    for (defect, promise, what) in [
        (Defect::BatchPanics, "(Total)", "no batches"),
        (Defect::AppliedPanics, "(Total)", "no index"),
        (
            Defect::OmitsResponse,
            "(Total)",
            "gave 1 responses to 3 commands",
        ),
        (Defect::VersionAgreedPanics, "(Total)", "no versions"),
        (Defect::KeepsTimer, "(Total)", "must remove or postpone it"),
        (Defect::ReadsSecond, "(Deterministic)", "another response"),
        (Defect::ReadsThread, "(Deterministic)", "on another thread"),
        (
            Defect::IteratesHashMap,
            "(Deterministic)",
            "another response",
        ),
        (
            Defect::RestoreMerges,
            "(Restorable)",
            "the restore keeps old data",
        ),
    ] {
        let broken = check(Some(defect)).expect_err("the state machine has a defect");
        assert!(
            broken.promise.ends_with(promise) && broken.what.contains(what),
            "{defect:?}: {broken}"
        );
    }
}
