//! [`Sum`]: the state machine for tests in which the commands do not matter.

use quorate::{ApplyContext, Node, Queryable, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use crate::wait::eventually;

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

/// Reads the sum. Retries, because an election or a repair can be slow on a loaded machine.
pub async fn read_sum(node: &Node<Sum>) -> u64 {
    eventually("a read of the sum", async || node.read(|sum| sum.0).await).await
}

/// Increments until the sum is at least `sum`. On a loaded machine, the outcome of a write may be
/// unknown.
pub async fn count_to(node: &Node<Sum>, sum: u64) {
    while read_sum(node).await < sum {
        let _ = node.propose(1).await;
    }
}
