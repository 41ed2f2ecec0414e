//! The coverage marks that a campaign of degraded runs must hit.

use std::collections::BTreeMap;

use quorate_consensus_api::Capabilities;

use crate::kernel::coverage::missing;

/// Marks that occur on every engine.
const ALWAYS: [&str; 15] = [
    "slow entries",
    "slow restores",
    "slow chunks",
    "slow writes",
    "snapshots without disk space",
    "snapshots refused for lack of disk space",
    "exports without disk space",
    "frames on the path for large frames",
    "requests answered by their deadline",
    "large commands on slow links answered by their deadline",
    "requests to a restoring member",
    "internal commands ahead of a backlog",
    "full disks reported",
    "stalled snapshots reported",
    "unavailable snapshots reported",
];

/// Marks that need an engine with a leader.
const WITH_LEADERS: [&str; 4] = [
    "leaders kept among equally slow members",
    "large commands refused",
    "unsendable entries reported",
    "stalled commits reported",
];

/// Marks that need leadership transfer.
const WITH_TRANSFERS: [&str; 2] = ["degraded leaders replaced", "impaired successors skipped"];

/// Returns the coverage marks that a campaign of [degraded runs](crate::simulator::Run::degraded)
/// must hit and that `counts` lacks. [A seed of each case](super::DEGRADED_CASES) usually suffices.
pub fn missing_degraded_marks(
    counts: &BTreeMap<&'static str, u64>,
    engine: Capabilities,
) -> Vec<&'static str> {
    missing(
        counts,
        &[
            (true, &ALWAYS),
            (engine.leader, &WITH_LEADERS),
            (engine.leadership_transfer, &WITH_TRANSFERS),
        ],
    )
}
