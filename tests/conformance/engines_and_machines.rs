//! The conformance suites for engines and state machines, on the built-in engines and on state
//! machines that each violate a single promise.

use std::cell::Cell;

use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use quorate_testkit::conformance;
use serde::{Deserialize, Serialize};

use quorate_tests::sum::Sum;

macro_rules! engine {
    ($name:ident, $engine:ty) => {
        #[test]
        fn $name() {
            println!("engine {}", <$engine as quorate::engine::Engine>::NAME);
            conformance::engine::<$engine>(
                &<$engine as quorate::engine::Engine>::Options::default(),
            );
        }
    };
}

quorate_tests::on_every_engine!(engine);

fn commands() -> Vec<u64> {
    (0..20).collect()
}

#[test]
fn sum_conforms() {
    conformance::state_machine(Sum::default, commands);
}

/// A sum with a bug that `how` selects: 1 is nondeterministic, 2 panics, and 3 omits state from its
/// snapshot.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Wrong {
    how: u8,
    sum: u64,
    #[serde(skip)]
    forgotten: u64,
}

thread_local! {
    static OUTSIDE: Cell<u64> = const { Cell::new(0) };
}

impl StateMachine for Wrong {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.sum += add;
        self.forgotten += 1;
        match self.how {
            1 => OUTSIDE.replace(OUTSIDE.get() + 1),
            2 if add == 7 => panic!("seven makes no sense"),
            3 => self.forgotten,
            _ => self.sum,
        }
    }

    snapshot_with_serde!();
}

#[test]
fn flawed_state_machines_are_rejected_with_promise() {
    let promises = ["1 (Deterministic)", "2 (Total)", "3 (Restorable)"];
    for (how, promise) in (1..).zip(promises) {
        let make = || Wrong {
            how,
            ..Wrong::default()
        };
        let message = match how {
            2 => conformance::state_machine::total(&make, &commands),
            _ => conformance::state_machine::all(make, commands),
        };
        let message = message
            .expect_err("the state machine has a flaw")
            .to_string();
        assert!(
            message.starts_with(&format!("StateMachine promise {promise}")),
            "{message}"
        );
    }
}

/// A command whose two fields are swapped by an encoding round trip. The fields have the same type,
/// so only a comparison detects the swap.
#[derive(Serialize, Deserialize)]
struct Swapped(
    #[serde(skip_serializing)] u8,
    #[serde(skip_deserializing)] u8,
);

#[derive(Clone, Serialize, Deserialize)]
struct First;

impl StateMachine for First {
    type Command = Swapped;
    type Response = u8;

    fn apply(&mut self, _: ApplyContext, command: Swapped) -> u8 {
        command.0
    }

    snapshot_with_serde!();
}

#[test]
fn command_that_changes_in_its_encoding_is_reported() {
    let broken = conformance::state_machine::all(|| First, || vec![Swapped(0, 5)])
        .unwrap_err()
        .to_string();
    assert!(
        broken.contains("command 0 is refused") && broken.contains("::Swapped`"),
        "{broken}"
    );
}
