//! The coverage marks that a sample of runs of many groups must hit.

use std::collections::BTreeMap;

use quorate_consensus_api::Capabilities;

use crate::kernel::coverage::missing;

/// Marks that occur on every engine.
const ALWAYS: [&str; 8] = [
    "writes answered",
    "outcomes unknown",
    "reads answered",
    "lease reads answered",
    "snapshots taken",
    "snapshots restored",
    "compactions requested by a storage",
    "crashes while several groups write",
];

/// Marks that need an engine with a leader.
const WITH_LEADERS: [&str; 1] = ["replicas quiesced"];

/// Marks that need membership changes, and about 20 seeds.
const WITH_CHANGES: [&str; 2] = ["replicas replaced", "logs lost"];

/// Returns the coverage marks that `counts`, the sum of several
/// [`Report::counts`](super::Report::counts), should have and does not. Marks of rare events are
/// expected only if `is_large_sample`.
pub fn absent(
    counts: &BTreeMap<&'static str, u64>,
    engine: Capabilities,
    is_large_sample: bool,
) -> Vec<&'static str> {
    let with_changes = engine.membership_change && is_large_sample;
    missing(
        counts,
        &[
            (true, &ALWAYS),
            (engine.leader, &WITH_LEADERS),
            (with_changes, &WITH_CHANGES),
        ],
    )
}
