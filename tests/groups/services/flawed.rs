//! Services with a defect, which the simulator must report with the seed and the cause.

use std::collections::HashMap;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate::machine::{Failure, LogTime, SerdeSnapshot};
use quorate::{ApplyContext, Raft, StateMachine};
use testkit::service::Service;

use super::jobs::Flaw;
use super::programs::on_disk;

/// Returns the message of the first seed that fails.
fn failure(service: &Service<impl StateMachine, impl StateMachine>) -> String {
    let failed = (0..10).find_map(|seed| service.run_seed::<Raft>(seed, <_>::default()).err());
    let failed = failed.expect("a seed detects the defect");
    assert!(failed.to_string().starts_with(&format!("seed {} fails on raft: ", failed.seed)), "{failed}");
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
        assert!(cause.contains(expected) || cause.contains("a timer fires twice"), "{flaw:?}: {cause}");
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Defect {
    ReadsProcessState,
    IteratesHashMap,
    OmitsFieldFromSnapshot,
    KeepsTimer,
    Panics,
    /// The program applies an existing command differently than the program without a defect.
    ChangesCommand,
}

/// Counters by key. The response is the whole map, so its encoding has hash order.
struct Counters {
    defect: Option<Defect>,
    counts: HashMap<u64, u64>,
    commands: u64,
}

impl StateMachine for Counters {
    type Command = u64;
    type Response = HashMap<u64, u64>;
    type Snapshot = SerdeSnapshot<HashMap<u64, u64>>;

    fn apply(&mut self, _: ApplyContext, key: u64) -> HashMap<u64, u64> {
        static CALLS: AtomicU64 = AtomicU64::new(0);
        self.commands += 1;
        let step = match self.defect {
            Some(Defect::ReadsProcessState) => CALLS.fetch_add(1, Ordering::Relaxed),
            Some(Defect::IteratesHashMap) => self.counts.keys().next().copied().unwrap_or(0),
            Some(Defect::OmitsFieldFromSnapshot) => self.commands,
            Some(Defect::Panics) if key == 3 => panic!("key 3 is invalid"),
            Some(Defect::ChangesCommand) => 2,
            _ => 1,
        };
        *self.counts.entry(key).or_default() += step;
        self.counts.clone()
    }

    fn next_timer(&self) -> Option<(LogTime, u64)> {
        (self.defect == Some(Defect::KeepsTimer)).then_some((LogTime(1), 0))
    }

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot(self.counts.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        SerdeSnapshot::read_from(from).map(|counts| self.counts = counts)
    }
}

fn counters(defect: Option<Defect>) -> Service<Counters> {
    let make = move || Counters { defect, counts: HashMap::new(), commands: 0 };
    Service::in_memory(make, |random| random.below(8), |counters| counters.counts.clone())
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
        (Defect::OmitsFieldFromSnapshot, "the responses to the command at"),
        (Defect::KeepsTimer, "its command must remove or postpone it"),
        (Defect::Panics, "key 3 is invalid"),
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
