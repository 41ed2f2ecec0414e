//! An upgrade that adds a field to the state, which an existing command changes.

use quorate::{ApplyContext, Raft, StateMachine, snapshot_with_serde};
use quorate_testkit::service::Service;
use serde::{Deserialize, Serialize};

use super::flawed::failure;

/// The program of version 0.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter0 {
    sum: u64,
}

impl StateMachine for Counter0 {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, add: u64) {
        self.sum += add;
    }

    snapshot_with_serde!();
}

/// The program of version 1, which counts the commands once version `SINCE` is agreed.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter<const SINCE: u32> {
    sum: u64,
    commands: u64,
    #[serde(skip)]
    version: u32,
}

impl<const SINCE: u32> From<Counter0> for Counter<SINCE> {
    fn from(Counter0 { sum }: Counter0) -> Self {
        Self {
            sum,
            ..Self::default()
        }
    }
}

impl<const SINCE: u32> From<Counter<SINCE>> for Counter0 {
    fn from(Counter { sum, .. }: Counter<SINCE>) -> Self {
        Self { sum }
    }
}

impl<const SINCE: u32> StateMachine for Counter<SINCE> {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, add: u64) {
        self.sum += add;
        self.commands += u64::from(self.version >= SINCE);
    }

    fn machine_version(&self) -> u32 {
        1
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
    }

    snapshot_with_serde!(0 => Counter0, 1 => Self);
}

fn upgrade<const SINCE: u32>() -> Service<Counter<SINCE>, Counter0> {
    let earlier = Service::in_memory(Counter0::default, |random| random.below(8), |old| old.sum);
    let observe = |counter: &Counter<SINCE>| (counter.sum, counter.commands);
    Service::in_memory(Counter::default, |random| random.below(8), observe).upgraded_from(earlier)
}

#[test]
fn field_that_changes_from_the_agreed_version_on_is_accepted() {
    assert!(upgrade::<1>().simulate::<Raft>(0..2)["states compared"] > 0);
}

#[test]
fn field_that_changes_before_the_agreed_version_is_reported() {
    let cause = failure(&upgrade::<0>());
    assert!(cause.contains(" differ"), "{cause}");
}
