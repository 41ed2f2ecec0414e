//! Durable before speech: no member counts an entry or a vote as durable that is not on the other's disk.
//! Checked from outside: a leader's round is on the disks of a quorum, and the entries that a leader counts
//! as acknowledged by a peer are on that peer's disk.

use consensus_api::{Engine, PeerProgress, Role};

use super::memberships::Memberships;
use super::{Checked, require};
use crate::cluster::{Member, Violation};

pub(super) const NAME: &str = "speech";

pub(super) fn stepped<E: Engine>(
    memberships: &Memberships,
    members: &[Member<E>],
    at: usize,
    began_to_lead: bool,
) -> Result<u64, Violation> {
    let Some(engine) = members[at].engine() else { return Ok(0) };
    let standing = engine.standing();
    if standing.role != Role::Leader {
        return Ok(0);
    }
    if began_to_lead {
        votes_are_durable(memberships, members, at)?;
    }
    // If a log may have holes, a peer may have learnt of chosen entries that its own disk never held.
    let mut progress = Vec::new();
    if !E::CAPABILITIES.holes {
        engine.progress(&mut progress);
    }
    for peer in &progress {
        acknowledged_is_durable(members, at, *peer)?;
    }
    Ok(1 + progress.len() as u64)
}

/// If all nodes lost power now, a quorum would still remember this leader's round, so that no other member
/// could win it. That is a quorum of the voters of the entries that the leader has proposed so far, except
/// those that some member already knows to be chosen.
fn votes_are_durable<E: Engine>(memberships: &Memberships, members: &[Member<E>], at: usize) -> Checked {
    let Some(standing) = members[at].engine().map(Engine::standing) else { return Ok(()) };
    let (round, last) = (standing.generation.round, standing.last);
    let known = members.iter().filter_map(|member| Some(member.engine()?.standing().commit)).max();
    let proposed = [known.unwrap_or_default().next().min(last), last];
    let remembers =
        |member: &Member<E>| member.remembered().any(|engine| engine.standing().generation.round >= round);
    let remembering: Vec<_> = members.iter().filter(|it| remembers(it)).map(|it| it.id).collect();
    let remembered = |about| memberships.quorum_holds(members, about, |node| remembering.contains(&node));
    require(proposed.into_iter().all(remembered), "votes are durable before they are cast", || {
        format!("node {} leads round {round}, which only the disks of {remembering:?} know", members[at].id)
    })
}

fn acknowledged_is_durable<E: Engine>(members: &[Member<E>], at: usize, progress: PeerProgress) -> Checked {
    let Some(peer) = members.iter().find(|member| member.id == progress.peer) else { return Ok(()) };
    let round = |member: &Member<E>| member.engine().map(|engine| engine.standing().generation.round);
    // Another leader may have replaced what was acknowledged to this one.
    if round(peer) != round(&members[at]) {
        return Ok(());
    }
    let outline = peer.disk.outline();
    let covered = outline.snapshot.as_ref().map_or(consensus_api::Index::ZERO, |mark| mark.index);
    let (leader, matched, last) = (members[at].id, progress.matched, outline.last());
    require(matched <= last.max(covered), "entries are durable before they are acknowledged", || {
        format!("node {leader} counts on {matched} at node {}, whose disk ends at {last}", peer.id)
    })
}
