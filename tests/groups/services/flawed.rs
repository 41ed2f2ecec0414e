//! Services with a defect, which the simulator must report with the seed and the cause.

use quorate::{Raft, StateMachine};
use quorate_testkit::service::Service;
use quorate_tests::counters::{Counters, Defect};
use quorate_tests::jobs::Flaw;
use quorate_tests::simulation::job_programs::on_disk;

/// Returns the message of the first seed that fails.
pub(super) fn failure(service: &Service<impl StateMachine, impl StateMachine>) -> String {
    let failed = (0..10).find_map(|seed| service.run_seed::<Raft>(seed, <_>::default()).err());
    let failed = failed.expect("a seed detects the defect");
    assert!(
        failed
            .to_string()
            .starts_with(&format!("seed {} fails on raft: ", failed.seed)),
        "{failed}"
    );
    failed.cause
}

#[test]
fn flawed_databases_are_reported() {
    for (flaw, expected) in [
        (Flaw::NoFlush, "its `flush` is not durable"),
        (Flaw::RecordsApart, " differ"),
        (Flaw::CountsBatches, "the states after the command at"),
        (Flaw::ExportsFile, " differ"),
    ] {
        let cause = failure(&on_disk(0, Some(flaw)));
        // A state that lacks commands may also fail the service's own assertion.
        assert!(
            cause.contains(expected) || cause.contains("a timer fires twice"),
            "{flaw:?}: {cause}"
        );
    }
}

fn counters(defect: Option<Defect>) -> Service<Counters> {
    let make = move || Counters::new(defect);
    Service::in_memory(
        make,
        |random| random.below(8),
        |counters| counters.counts.clone(),
    )
}

#[test]
fn hash_maps_in_state_and_response_are_accepted() {
    assert!(counters(None).simulate::<Raft>(0..1)["states compared"] > 0);
}

#[test]
fn flawed_state_machines_are_reported() {
    for (defect, expected) in [
        (Defect::ReadsProcessState, "the responses to the command at"),
        (Defect::IteratesHashMap, " differ"),
        (
            Defect::OmitsFieldFromSnapshot,
            "the responses to the command at",
        ),
        (Defect::KeepsTimer, "its command must remove or postpone it"),
        (Defect::BatchPanics, "no batches"),
    ] {
        let cause = failure(&counters(Some(defect)));
        assert!(cause.contains(expected), "{defect:?}: {cause}");
    }
}

#[test]
fn upgrade_that_changes_a_command_is_reported() {
    let cause = failure(&counters(Some(Defect::ChangesCommand)).upgraded_from(counters(None)));
    assert!(
        cause.contains("the responses to the command at") && cause.contains("(earlier program)"),
        "{cause}"
    );
}
