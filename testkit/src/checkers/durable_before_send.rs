//! Durable before send: no member counts a peer's entry or vote that is not on the peer's disk. The
//! checker verifies that a leader's round is on the disks of a quorum, and that each peer's match
//! index is on that peer's disk.

use quorate_consensus_api::{Engine, PeerProgress, Role};

use super::memberships::Memberships;
use super::{Checked, require};
use crate::cluster::{Member, MemberPosition, Violation};

/// The name that selects this checker, as listed in the public `CHECKERS`.
pub(super) const NAME: &str = "speech";

/// Checks the member at position `at` after a step of its engine, if it is a leader. Returns the
/// number of checks.
pub(super) fn stepped<E: Engine>(
    memberships: &Memberships,
    members: &[Member<E>],
    at: MemberPosition,
    began_to_lead: bool,
) -> Result<u64, Violation> {
    let Some(engine) = members[at].engine() else {
        return Ok(0);
    };
    let status = engine.standing();
    if status.role != Role::Leader {
        return Ok(0);
    }
    if began_to_lead {
        votes_are_durable(memberships, members, at)?;
    }
    // With holes, a peer may have learned of chosen entries that its own disk never held.
    let mut progress = Vec::new();
    if !E::CAPABILITIES.holes {
        engine.progress(&mut progress);
    }
    for peer in &progress {
        acknowledged_is_durable(members, at, *peer)?;
    }
    Ok(1 + progress.len() as u64)
}

/// Checks that a quorum would still know the leader's round after a power loss on all nodes, so
/// that no other member could win that round. The quorum is of the voters of the entries that the
/// leader has proposed so far, except entries that some member knows to be chosen.
fn votes_are_durable<E: Engine>(
    memberships: &Memberships,
    members: &[Member<E>],
    at: MemberPosition,
) -> Checked {
    let Some(status) = members[at].engine().map(Engine::standing) else {
        return Ok(());
    };
    let round = status.generation.round;
    let last = status.last;
    let highest_commit = members
        .iter()
        .filter_map(|member| Some(member.engine()?.standing().commit))
        .max();
    let proposed = [highest_commit.unwrap_or_default().next().min(last), last];
    let has_round = |member: &Member<E>| {
        member
            .recovered_engines()
            .any(|engine| engine.standing().generation.round >= round)
    };
    let nodes_with_round: Vec<_> = members
        .iter()
        .filter(|member| has_round(member))
        .map(|member| member.id)
        .collect();
    let is_on_quorum =
        |index| memberships.quorum_holds(members, index, |node| nodes_with_round.contains(&node));
    require(
        proposed.into_iter().all(is_on_quorum),
        "votes are durable before they are cast",
        || {
            format!(
                "node {} leads round {round}, which only the disks of {nodes_with_round:?} know",
                members[at].id
            )
        },
    )
}

fn acknowledged_is_durable<E: Engine>(
    members: &[Member<E>],
    at: MemberPosition,
    progress: PeerProgress,
) -> Checked {
    let Some(peer) = members.iter().find(|member| member.id == progress.peer) else {
        return Ok(());
    };
    let round = |member: &Member<E>| {
        member
            .engine()
            .map(|engine| engine.standing().generation.round)
    };
    // A newer leader may have overwritten the entries that the peer acknowledged to this leader.
    if round(peer) != round(&members[at]) {
        return Ok(());
    }
    let summary = peer.disk.outline();
    let covered = summary
        .snapshot
        .as_ref()
        .map_or(quorate_consensus_api::Index::ZERO, |mark| mark.index);
    let leader = members[at].id;
    let matched = progress.matched;
    let last = summary.last();
    require(
        matched <= last.max(covered),
        "entries are durable before they are acknowledged",
        || {
            format!(
                "node {leader} counts on {matched} at node {}, whose disk ends at {last}",
                peer.id
            )
        },
    )
}
