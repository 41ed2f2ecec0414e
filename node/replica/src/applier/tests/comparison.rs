//! Tests of the comparisons that an applier waits for.

use std::sync::Arc;

use quorate_consensus_api::{ApplyContext, Membership, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use crate::applier::Applier;
use crate::applier::comparison::OnView;

#[derive(Clone, Serialize, Deserialize)]
struct Stateless;

impl StateMachine for Stateless {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    snapshot_with_serde!();
}

#[test]
fn abandoned_comparisons_without_entries_do_not_accumulate() {
    let mut applier = Applier::new(Stateless, Membership::default()).into_erased();
    let awaited: Arc<OnView> = Arc::new(drop);
    applier.expect_marker([0; 16], Arc::downgrade(&awaited));
    for marker in 1..=3 {
        let abandoned: Arc<OnView> = Arc::new(drop);
        applier.expect_marker([marker; 16], Arc::downgrade(&abandoned));
    }
    assert_eq!(applier.expected_markers(), [[0; 16], [3; 16]]);
}
