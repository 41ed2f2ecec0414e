//! Shrinking and recording of runs of many groups.

use std::time::Duration;

use quorate::Raft;
use quorate::host::GroupId;
use quorate::storage::StorageError;
use quorate_storage_file::SharedFileLog;
use quorate_testkit::Random;
use quorate_testkit::groups::{Failed, GroupFault, Plan, Property, run, run_recorded, shrink};
use quorate_testkit::hosts::{Disk, DiskFault, Fault};
use quorate_testkit::recording::{Kind, Recording};
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::host_options;

/// A disk with a bug: it loses all data when its process is killed.
struct WipedOnKill(Files);

impl Disk for WipedOnKill {
    type Storage = SharedFileLog;

    fn open(&mut self) -> Result<SharedFileLog, StorageError> {
        self.0.open()
    }

    fn let_power_fail_after(&mut self, operations: u64) {
        self.0.let_power_fail_after(operations);
    }

    fn crash(&mut self) {
        self.0.crash();
    }

    fn kill(&mut self) {
        self.0 = Files::new(u64::MAX);
    }

    fn inject(&mut self, fault: DiskFault, random: &mut Random) -> bool {
        self.0.inject(fault, random)
    }

    fn cancel_faults(&mut self) {
        self.0.cancel_faults();
    }
}

fn buggy_disk(seed: u64) -> WipedOnKill {
    WipedOnKill(Files::new(seed))
}

/// Returns a plan with four groups and several kinds of faults. Only `Fault::Kill` triggers the bug
/// of
/// [`WipedOnKill`].
fn plan_with_kills() -> Plan {
    let mut plan = Plan::quiet(1, 3, 4);
    plan.faults = vec![
        Fault::Pause,
        Fault::Partition,
        Fault::NetworkBurst,
        Fault::Kill,
    ];
    plan.group_faults = vec![GroupFault::Transfer];
    (plan.fault_interval, plan.duration) = (Duration::from_millis(200), Duration::from_secs(30));
    plan
}

fn failure(plan: &Plan) -> Option<Failed> {
    run::<Raft, _>(plan, buggy_disk, host_options::of::<Raft>(plan)).err()
}

#[test]
#[ignore = "takes long"]
fn shrink_failing_plan_keeps_only_the_cause() {
    let plan = plan_with_kills();
    let failed = failure(&plan).unwrap();
    assert_eq!(failed.property, Some(Property::Disks), "{}", failed.what);
    let shrunk = shrink(plan.clone(), failed, 100, failure);
    assert_eq!(
        (shrunk.failed.property, shrunk.plan.groups.len()),
        (Some(Property::Disks), 1)
    );
    assert!(
        shrunk.plan.duration < plan.duration / 2,
        "{:?}",
        shrunk.plan
    );
    assert!(
        shrunk.plan.setup.skip.count_zeros() <= 2,
        "{:b}",
        shrunk.plan.setup.skip
    );
    assert!(shrunk.plan.faults.contains(&Fault::Kill));
    assert_eq!(
        failure(&shrunk.plan),
        Some(shrunk.failed),
        "the shrunk plan must reproduce its failure"
    );
}

#[test]
fn shrink_other_property_is_not_accepted() {
    let plan = plan_with_kills();
    let failed = failure(&plan).unwrap();
    let mut other = failed.clone();
    other.property = Some(Property::Leaders);
    let shrunk = shrink(plan.clone(), failed.clone(), 20, |_| Some(other.clone()));
    assert_eq!((shrunk.failed, shrunk.runs), (failed, 20));
    assert_eq!(
        (shrunk.plan.duration, shrunk.plan.groups),
        (plan.duration, plan.groups)
    );
}

#[test]
fn recording_failing_run_ends_with_the_violation() {
    let plan = plan_with_kills();
    let failed = failure(&plan).unwrap();
    let (result, recording) = run_recorded::<Raft, _>(
        &plan,
        buggy_disk,
        host_options::of::<Raft>(&plan),
        failed.group,
        Recording::default(),
    );
    assert!(failed.group.is_some());
    assert_eq!(result, Err(failed));
    let last = recording.events().last().unwrap();
    assert!(
        last.kind == Kind::Violation && last.text.contains(&Property::Disks.to_string()),
        "{last:?}"
    );
    assert!(
        recording
            .events()
            .any(|event| event.kind == Kind::Stop && event.text.ends_with("is killed"))
    );
}

#[test]
fn recording_passing_run_is_complete_and_changes_nothing() {
    let mut plan = Plan::quiet(2, 3, 2);
    (plan.faults, plan.duration) = (vec![Fault::Partition], Duration::from_secs(10));
    let options = || host_options::of::<Raft>(&plan);
    let (result, recording) = run_recorded::<Raft, _>(
        &plan,
        Files::new,
        options(),
        Some(GroupId(2)),
        Recording::default(),
    );
    assert_eq!(
        result.unwrap(),
        run::<Raft, _>(&plan, Files::new, options()).unwrap()
    );
    let of_kind = |kind| recording.events().filter(move |event| event.kind == kind);
    for kind in [
        Kind::Start,
        Kind::Stop,
        Kind::Send,
        Kind::Receive,
        Kind::Drop,
        Kind::Partition,
        Kind::Heal,
        Kind::Commit,
        Kind::Answer,
    ] {
        assert!(of_kind(kind).count() > 0, "no {kind:?} event");
    }
    assert!(of_kind(Kind::Role).any(|event| event.role == Some("leader")));
    assert!(of_kind(Kind::Role).all(|event| event.text.starts_with("group 2:")));
    assert!(recording.events().is_sorted_by_key(|event| event.at));
}

#[test]
fn page_failing_run_opens_at_the_violation() {
    let Some(mut browser) =
        quorate_tests::browser::Browser::start("page_failing_run_opens_at_the_violation")
    else {
        return;
    };
    let plan = plan_with_kills();
    let (_, recording) = run_recorded::<Raft, _>(
        &plan,
        buggy_disk,
        host_options::of::<Raft>(&plan),
        None,
        Recording::default(),
    );
    let shown = browser.run(
        &recording.page(),
        r#"return document.getElementById("rule").textContent;"#,
    );
    assert!(
        shown
            .as_str()
            .unwrap()
            .contains(&Property::Disks.to_string()),
        "{shown}"
    );
}
