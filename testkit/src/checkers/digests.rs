//! Determinism: equal logs give equal states on every node, across snapshots and restarts.

use std::collections::BTreeMap;

use quorate_consensus_api::Index;

use super::{Checked, require};
use crate::cluster::Ledger;

pub(super) const NAME: &str = "digests";

/// The digest of the state after each index, from the first node that applied the index.
#[derive(Debug, Default)]
pub(super) struct Digests {
    states: BTreeMap<Index, u64>,
}

impl Digests {
    pub(super) fn state(&mut self, index: Index, digest: u64) -> Checked {
        let known = *self.states.entry(index).or_insert(digest);
        require(known == digest, "equal logs give equal states", || {
            format!("two states after entry {index}: {known:x} and {digest:x}")
        })
    }
}

/// Checks that the final state contains the initial state that a member was given.
pub(super) fn check_at_end(initial_state: &Ledger, final_state: &Ledger) -> Checked {
    require(
        final_state.continues(initial_state),
        "the initial state is kept",
        || format!("the final state lacks {initial_state:?}"),
    )
}
