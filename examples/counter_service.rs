//! The program of `docs/getting-started.md`.

use std::process::ExitCode;

use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_service::Service;
use serde::{Deserialize, Serialize};

/// Raft, unless this crate has the feature `multi-paxos` or `paxos` enabled.
type Engine = quorate::engine_by_feature!();

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.0 = self.0.saturating_add(add);
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

fn main() -> ExitCode {
    Service::in_memory("counter", Counter::default)
        .engine::<Engine>()
        .run()
}
