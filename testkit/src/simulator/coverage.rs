//! The coverage marks that a campaign must hit. A kind of event that never occurred was not tested.

use std::collections::BTreeMap;

use quorate_consensus_api::Capabilities;

use crate::kernel::coverage::missing;

/// Marks that occur on every engine and every disk. `frames of nonsense` are random bytes, and
/// `strangers' frames` come from unknown peers.
const ALWAYS: [&str; 37] = [
    "writes answered",
    "reads answered",
    "outcomes unknown",
    "requests given up",
    "requests asked again",
    "snapshots taken",
    "snapshots staggered",
    "snapshots received",
    "snapshots restored",
    "entries overwritten",
    "writes behind others",
    "entries reloaded for a peer",
    "entries reloaded to apply",
    "entries applied ahead of the disk",
    "crashes",
    "crashes in a step",
    "blackouts",
    "initial states given",
    "crashes during a bootstrap",
    "restarts with other timing",
    "partitions",
    "pauses",
    "connections broken",
    "peers reported down",
    "frames of nonsense",
    "sessions opened",
    "sessions expired",
    "commands in sessions answered",
    "commands in sessions answered again",
    "lease reads confirmed by a quorum",
    "reads of one's own writes",
    "stale reads at once",
    "stale reads that asked",
    "strangers' frames",
    "nodes of other clusters refused",
    "disks wiped",
    "wiped disks refused",
];

/// Marks that need an engine with a leader. `commit index deferred` counts deferred commit-index messages.
const WITH_LEADERS: [&str; 6] = [
    "elections",
    "leaders deposed",
    "reads out of a lease",
    "snapshots received from a follower",
    "commit index deferred",
    "heartbeats postponed",
];

/// Marks that need membership changes.
const WITH_CHANGES: [&str; 10] = [
    "learners added",
    "voters promoted",
    "members removed",
    "memberships replaced",
    "addresses changed",
    "admin requests refused",
    "admin requests of unknown outcome",
    "wiped members added again",
    "members back out of quarantine",
    "removed members switched off",
];

/// Marks that need leadership transfer.
const WITH_TRANSFERS: [&str; 5] = [
    "leadership handed over",
    "leaders moved by zone",
    "leaders moved by priority",
    "leaders moved by latency",
    "placement suspended by operators",
];

/// Marks that need a [`Medium`](super::Medium).
const ON_MEDIA: [&str; 9] = [
    "disk errors",
    "full disks",
    "reads failed",
    "writes cut short",
    "disks full for a while",
    "disks damaged",
    "damaged disks refused",
    "disks rolled back",
    "rolled back disks refused",
];

/// Returns the coverage marks that a campaign of several hundred seeds must hit and that `counts`
/// lacks. `on_media` says whether the campaign ran on a [`Medium`](super::Medium).
pub fn absent(
    counts: &BTreeMap<&'static str, u64>,
    engine: Capabilities,
    on_media: bool,
) -> Vec<&'static str> {
    missing(
        counts,
        &[
            (true, &ALWAYS),
            (engine.leader, &WITH_LEADERS),
            (engine.membership_change, &WITH_CHANGES),
            (
                engine.membership_change && engine.leader,
                &["leaders removed"],
            ),
            (engine.leadership_transfer, &WITH_TRANSFERS),
            (on_media, &ON_MEDIA),
        ],
    )
}
