//! The events that a series of simulated runs must contain, by the names of their counters. A kind
//! of event that never occurred was not tested.

use std::collections::BTreeMap;

use quorate_consensus_api::Capabilities;

use crate::kernel::coverage::missing;

/// Marks that occur on every engine and every disk.
const ALWAYS: [&str; 40] = [
    "writes answered",
    "reads answered",
    "outcomes unknown",
    "requests abandoned by their client",
    "requests retried",
    "snapshots taken",
    "snapshots staggered",
    "snapshots received",
    "snapshot chunks pipelined",
    "snapshot chunks after a gap",
    "snapshots restored",
    "entries overwritten",
    "writes pipelined",
    "entries reloaded for a peer",
    "entries reloaded to apply",
    "entries applied ahead of the disk",
    "crashes",
    "crashes in a step",
    "blackouts",
    "bootstraps with an initial state",
    "crashes during a bootstrap",
    "restarts with other timeouts",
    "partitions",
    "pauses",
    "connections broken",
    "peers reported down",
    "frames of random bytes",
    "sessions opened",
    "sessions expired",
    "commands in sessions answered",
    "duplicates in sessions answered",
    "lease reads confirmed by a quorum",
    "reads of the client's own writes",
    "stale reads served locally",
    "stale reads that needed a read index",
    "frames from unknown peers",
    "nodes of other clusters refused",
    "last writes damaged",
    "disks wiped",
    "wiped disks refused",
];

/// Marks that need an engine with a leader.
const WITH_LEADERS: [&str; 6] = [
    "elections",
    "leaders deposed",
    "reads served under a lease",
    "snapshots received from a follower",
    "commit index deferred",
    "heartbeats postponed",
];

/// Marks that need membership changes.
const WITH_CHANGES: [&str; 11] = [
    "learners added",
    "voters promoted",
    "members removed",
    "memberships replaced",
    "addresses changed",
    "admin requests refused",
    "admin requests of unknown outcome",
    "wiped members added again",
    "quarantined members readmitted",
    "empty members readmitted",
    "removed members shut down",
];

/// Marks that need leadership transfer.
const WITH_TRANSFERS: [&str; 5] = [
    "leadership transferred",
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
    "short writes",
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
