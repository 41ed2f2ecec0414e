//! [`Sum`]: the state machine for tests in which the commands do not matter.

use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// A state machine that adds numbers. The sum is also the query result and the digest.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Sum(pub u64);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }

    snapshot_with_serde!();
}

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}
