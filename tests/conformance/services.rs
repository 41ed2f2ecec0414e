//! The conformance suites for state machines, on services that use batches, hash maps, versions, timers or a database.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::time::SystemTime;

use quorate::machine::{Failure, Index, LogTime, Member, SerdeSnapshot, Snapshot};
use quorate::{ApplyContext, StateMachine};
use testkit::conformance::{self, disk_state_machine, state_machine};

use crate::conformance::jobs::{Command, Flaw, JobsFile, JobsInMemory};

fn commands() -> Vec<Command> {
    (0..40).map(|number| Command::drawn(number * 37, u32::from(number > 10))).collect()
}

#[test]
fn service_with_timers_and_versions_conforms() {
    state_machine(|| JobsInMemory { version: 1, ..JobsInMemory::default() }, commands);
    disk_state_machine(JobsFile::opener(1, None), commands, JobsFile::jobs);
}

#[test]
fn command_above_machine_version_is_reported() {
    let broken = state_machine::total(&JobsInMemory::default, &commands).unwrap_err();
    assert!(broken.what.contains("it needs version 1, and `machine_version` is 0"), "{broken}");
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
            disk_state_machine::all(JobsFile::opener(1, Some(flaw)), commands, JobsFile::jobs).unwrap_err();
        assert!(broken.promise.ends_with(promise), "{flaw:?}: {broken}");
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Defect {
    BatchPanics,
    AppliedPanics,
    OmitsResponse,
    VersionAgreedPanics,
    KeepsTimer,
    ReadsSecond,
    ReadsThread,
    IteratesHashMap,
    RestoreMerges,
    RestoreFailsForVersion,
}

/// Counters by key, with only `apply_batch`. The responses and the snapshots have hash order.
struct Counters {
    defect: Option<Defect>,
    counts: HashMap<u64, u64>,
}

/// A snapshot without a canonical encoding.
struct Unordered(HashMap<u64, u64>);

impl Snapshot for Unordered {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        SerdeSnapshot(self.0).write_to(out)
    }
}

/// The command that clears the counters when the members change.
const CLEAR: u64 = u64::MAX;

impl StateMachine for Counters {
    type Command = u64;
    type Response = HashMap<u64, u64>;
    type Snapshot = Unordered;

    fn apply(&mut self, _: ApplyContext, _: u64) -> Self::Response {
        unreachable!("a node calls `apply_batch`")
    }

    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, u64), Failure>>,
        mut reply: impl FnMut(Self::Response),
    ) -> Result<(), Failure> {
        assert!(self.defect != Some(Defect::BatchPanics), "no batches");
        for command in commands {
            let (at, key) = command?;
            let step = match self.defect {
                Some(Defect::ReadsSecond) => {
                    SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs()
                }
                Some(Defect::ReadsThread) => u64::from(std::thread::current().name().is_some()),
                Some(Defect::IteratesHashMap) => self.counts.keys().next().copied().unwrap_or(0),
                _ => 1,
            };
            *self.counts.entry(key).or_default() += step;
            self.counts.retain(|_, _| key != CLEAR);
            if at.offset == 0 || self.defect != Some(Defect::OmitsResponse) {
                reply(self.counts.clone());
            }
        }
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        assert!(self.defect != Some(Defect::AppliedPanics), "no index");
        None
    }

    fn machine_version(&self) -> u32 {
        1
    }

    fn version_agreed(&mut self, _: u32) {
        assert!(self.defect != Some(Defect::VersionAgreedPanics), "no versions");
    }

    fn next_timer(&self) -> Option<(LogTime, u64)> {
        (self.defect == Some(Defect::KeepsTimer)).then_some((LogTime(5000), 0))
    }

    fn members_changed(_: &[Member]) -> Option<u64> {
        Some(CLEAR)
    }

    fn snapshot(&self) -> Unordered {
        Unordered(self.counts.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let mut counts: HashMap<u64, u64> = SerdeSnapshot::read_from(from)?;
        if self.defect == Some(Defect::RestoreMerges) {
            self.counts.drain().for_each(|(key, count)| _ = counts.entry(key).or_insert(count));
        }
        self.counts = counts;
        Ok(())
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        if version > 0 && self.defect == Some(Defect::RestoreFailsForVersion) {
            return Err(Failure("unknown format".to_owned()));
        }
        self.restore(from)
    }
}

fn check(defect: Option<Defect>) -> Result<(), conformance::Broken> {
    state_machine::all(|| Counters { defect, counts: HashMap::new() }, || (0..30).collect())
}

#[test]
fn hash_maps_and_only_apply_batch_are_accepted() {
    assert_eq!(check(None), Ok(()));
}

#[test]
fn restore_that_fails_for_agreed_version_is_rejected() {
    let make = || Counters { defect: Some(Defect::RestoreFailsForVersion), counts: HashMap::new() };
    // A single key has no hash order.
    let broken = state_machine::restorable(&make, &|| vec![1; 9]).unwrap_err();
    assert!(broken.what.contains("cannot be restored: unknown format"), "{broken}");
}

#[test]
fn defects_in_methods_that_a_node_calls_are_rejected() {
    for (defect, promise, what) in [
        (Defect::BatchPanics, "(Total)", "no batches"),
        (Defect::AppliedPanics, "(Total)", "no index"),
        (Defect::OmitsResponse, "(Total)", "gave 1 responses to 3 commands"),
        (Defect::VersionAgreedPanics, "(Total)", "no versions"),
        (Defect::KeepsTimer, "(Total)", "must remove or postpone it"),
        (Defect::ReadsSecond, "(Deterministic)", "another response"),
        (Defect::ReadsThread, "(Deterministic)", "on another thread"),
        (Defect::IteratesHashMap, "(Deterministic)", "another response"),
        (Defect::RestoreMerges, "(Restorable)", "the restore keeps old data"),
    ] {
        let broken = check(Some(defect)).expect_err("the state machine has a defect");
        assert!(broken.promise.ends_with(promise) && broken.what.contains(what), "{defect:?}: {broken}");
    }
}
