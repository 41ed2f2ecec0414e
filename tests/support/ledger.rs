//! [`Ledger`]: the state machine for tests that check the order of commands.

use std::time::Duration;

use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// A state machine that appends numbers to a list. [`SLOW`] and [`FATAL`] have side effects.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Ledger(pub Vec<u64>);

/// A number whose apply takes longer than the default maximum election timeout.
pub const SLOW: u64 = 1_000_001;
/// A number whose apply panics.
pub const FATAL: u64 = 1_000_002;

impl StateMachine for Ledger {
    type Command = (u64, Vec<u8>);
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, (number, _padding): (u64, Vec<u8>)) -> u64 {
        if number == SLOW {
            std::thread::sleep(Duration::from_millis(2200));
        }
        assert!(number != FATAL, "this number is fatal");
        self.0.push(number);
        self.0.len() as u64
    }

    snapshot_with_serde!(nonblocking);
}
