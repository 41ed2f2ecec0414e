//! [`Sink`]: a state machine with negligible cost.

use quorate::machine::Raw;
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// A state machine that counts commands and discards them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Sink(pub u64);

impl StateMachine for Sink {
    type Command = Raw;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, _command: Raw) -> u64 {
        self.0 += 1;
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Sink {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}
