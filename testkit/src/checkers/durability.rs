//! Durability: a write is acknowledged only once it is on the disks of a quorum. An entry is
//! applied only once it is on the node's own disk.

use quorate_consensus_api::{Engine, Index};

use super::memberships::Memberships;
use super::{Checked, Fingerprint, require};
use crate::cluster::Member;

pub(super) const NAME: &str = "durability";

/// Checks that an applied entry is durable on the node. If the node may apply ahead of its disk,
/// durability on a quorum is enough.
pub(super) fn applied<E: Engine>(
    memberships: &Memberships,
    members: &[Member<E>],
    member: &Member<E>,
    index: Index,
    fingerprint: Fingerprint,
) -> Checked {
    let holds = member.holds(index, fingerprint);
    if !holds && member.config.apply_ahead_bytes_max > 0 {
        return acknowledged(memberships, members, index, fingerprint);
    }
    require(holds, "applied only once durable", || {
        format!(
            "node {} applies entry {index}, which its disk lacks",
            member.id
        )
    })
}

/// Checks that an entry is durable on a quorum, in a log or in a snapshot. A disk that was lost
/// counts if it held the entry.
pub(super) fn acknowledged<E: Engine>(
    memberships: &Memberships,
    members: &[Member<E>],
    index: Index,
    fingerprint: Fingerprint,
) -> Checked {
    let holders: Vec<_> = members
        .iter()
        .filter(|member| member.has_held(index, fingerprint))
        .map(|member| member.id)
        .collect();
    let is_on_quorum = memberships.quorum_holds(members, index, |node| holders.contains(&node));
    require(
        is_on_quorum,
        "durable on a quorum before it is acknowledged",
        || format!("entry {index} is only on the disks of {holders:?}"),
    )
}
