//! Replica moves: changes a group's membership to match the map, one change at a time. New replicas
//! become voters before old replicas are removed.

use quorate_consensus_api::{GroupId, Membership, NodeId};
use quorate_node::StoreRefusal;
use quorate_node::internal::AnyNode;

use crate::context::HostContext;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::machine::RECOVERY_VERSION;
use crate::map::placement::Placement;
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::reconciler::take_step;
use crate::rpc::message::Presence;
use crate::shard::transfer::ShardStep;

/// A single membership change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MemberStep {
    Add(NodeId),
    Promote(NodeId),
    /// Makes a voter of the map a learner.
    Demote(NodeId),
    Remove(NodeId),
}

/// Returns the possible next changes, the most urgent first. Empty if the membership matches the
/// map.
pub(super) fn steps(map: &Map, group: GroupId, members: &Membership) -> Vec<MemberStep> {
    let Some(voters) = map.placement(group).map(Placement::hosts) else {
        return Vec::new();
    };
    // Every host is a member of group 0, as a learner if not as a voter.
    let wanted: Vec<NodeId> = if group == MAP_GROUP {
        map.hosts().collect()
    } else {
        voters.to_vec()
    };
    let unwanted = members
        .learners()
        .iter()
        .filter(|learner| !wanted.contains(learner));
    let mut steps: Vec<MemberStep> = unwanted.copied().map(MemberStep::Remove).collect();
    let learning = voters
        .iter()
        .filter(|host| members.learners().contains(host));
    steps.extend(learning.copied().map(MemberStep::Promote));
    steps.extend(
        wanted
            .iter()
            .copied()
            .filter(|host| !members.contains(*host))
            .map(MemberStep::Add),
    );
    if voters.iter().all(|host| members.is_voter(*host)) {
        let leaves = |host| {
            if wanted.contains(&host) {
                MemberStep::Demote(host)
            } else {
                MemberStep::Remove(host)
            }
        };
        steps.extend(
            members
                .voters()
                .iter()
                .copied()
                .filter(|voter| !voters.contains(voter))
                .map(leaves),
        );
    }
    steps
}

/// Changes the membership until it matches the map. Both are read again before each change, so a
/// paused leader makes at most one stale change, which the reconciler's next periodic audit
/// reverts.
pub(super) async fn reconcile(
    context: &HostContext,
    group: GroupId,
    replica: &AnyNode,
) -> Result<(), Error> {
    while context.leads(group) {
        let map = context.current_map().await?;
        let members = replica.members().await?;
        // A new generation of the map must agree on its version before lost hosts become members,
        // because they would block the agreement.
        if group == MAP_GROUP
            && map.generation() > 0
            && members.members().count() == 1
            && replica.upgrade().agreed.machine < RECOVERY_VERSION
        {
            return Err(Error::unavailable(
                "the recovered map has not agreed on its version yet",
            ));
        }
        if members.is_joint() {
            return Err(Error::unavailable("a membership change is in progress"));
        }
        if let Some(host) =
            member_with_lost_log(context, group, &members, &replica.status().refused_stores).await
        {
            tracing::warn!(
                "host {host} has lost its log of group {group}; it is removed, and added again"
            );
            replica.remove(host).await?;
            continue;
        }
        let mut steps = steps(&map, group, &members);
        if mutated("reconciler/settled-at-once") {
            steps.clear();
        }
        let Some(placement) = map.placement(group) else {
            return Ok(());
        };
        let epoch = placement.epoch;
        if steps.is_empty() && placement.is_settled() {
            return Ok(());
        }
        if steps.is_empty() {
            return report(
                context,
                group,
                replica,
                &members,
                Change::Settled { group, epoch },
            )
            .await;
        }
        // A lost host must be removable while the group still waits for the replacement of another
        // lost host.
        let has_left = |host: &&NodeId| {
            if group == MAP_GROUP {
                !members.is_voter(**host)
            } else {
                !members.contains(**host)
            }
        };
        if let Some(&host) = placement.leaving().iter().find(has_left)
            && context.latest.has_recovery_steps()
        {
            report(
                context,
                group,
                replica,
                &members,
                Change::Left { group, epoch, host },
            )
            .await?;
        }
        loop {
            let step = first_possible(context, &map, group, &steps).await?;
            steps.retain(|other| *other != step);
            match change(&map, group, replica, &members, step).await {
                // A host that cannot be added, for example because of its address, must not block
                // other changes. Neither must a voter whose removal would cost the quorum, because
                // the next voter to remove may be the one that is down.
                Err(Error::Refused { .. })
                    if !matches!(step, MemberStep::Promote(_)) && !steps.is_empty() => {}
                outcome => break outcome?,
            }
        }
    }
    Ok(())
}

/// Returns a member that the group rejects because its `StoreId` differs from the recorded id.
/// Confirms this with the host, because late frames from a removed replica are rejected in the same
/// way.
async fn member_with_lost_log(
    context: &HostContext,
    group: GroupId,
    members: &Membership,
    refusals: &[StoreRefusal],
) -> Option<NodeId> {
    let refused = refusals
        .iter()
        .filter(|refusal| members.store(refusal.node) == Some(refusal.known));
    for host in refused
        .map(|refusal| refusal.node)
        .chain(context.take_lost_logs(group))
    {
        let (Some(store), Some(presence)) =
            (members.store(host), context.presence_at(host, group).await)
        else {
            continue;
        };
        if presence.lacks_log == Some(store.0) {
            return Some(host);
        }
    }
    None
}

/// Returns the first step whose host is ready. A host cannot be reached before group 0 has its
/// address, so it is added there without a probe.
async fn first_possible(
    context: &HostContext,
    map: &Map,
    group: GroupId,
    steps: &[MemberStep],
) -> Result<MemberStep, Error> {
    let mut awaited = Vec::new();
    for &step in steps {
        let host = match step {
            MemberStep::Add(_) if group == MAP_GROUP => return Ok(step),
            MemberStep::Add(host) | MemberStep::Promote(host) => host,
            MemberStep::Demote(_) | MemberStep::Remove(_) => return Ok(step),
        };
        if context
            .presence_at(host, group)
            .await
            .is_some_and(|presence| is_ready(presence, map, group))
        {
            return Ok(step);
        }
        awaited.push(host.to_string());
    }
    Err(Error::unavailable(format!(
        "host {} has not started its replica of group {group}",
        awaited.join(", ")
    )))
}

/// Returns true if the host has applied the move. A lagging host may still run a replica from
/// before an earlier move away, and removes that log, with its votes, when it catches up.
fn is_ready(presence: Presence, map: &Map, group: GroupId) -> bool {
    let mut knows_the_move = map
        .placement(group)
        .is_some_and(|placement| presence.applied_epoch >= placement.epoch);
    knows_the_move |= mutated("reconciler/old-replica-promoted");
    knows_the_move && (presence.runs || group == MAP_GROUP)
}

/// Makes the membership change `step` through `replica`, whose membership is `members`.
async fn change(
    map: &Map,
    group: GroupId,
    replica: &AnyNode,
    members: &Membership,
    step: MemberStep,
) -> Result<(), Error> {
    match step {
        // All hosts are members of group 0, so only that group needs to distribute their addresses.
        MemberStep::Add(host) if group == MAP_GROUP => {
            // The address of a draining host may belong to its replacement now.
            replica
                .add_learner(
                    host,
                    if map.is_draining(host) {
                        ""
                    } else {
                        map.address(host)
                    },
                )
                .await?;
        }
        MemberStep::Add(host) => replica.add_learner(host, "").await?,
        MemberStep::Promote(host) => replica.promote(host).await?,
        MemberStep::Demote(host) => {
            let voters = members
                .voters()
                .iter()
                .copied()
                .filter(|voter| *voter != host);
            let demoted =
                Membership::new(voters, [], members.learners().iter().copied().chain([host]));
            replica
                .change_membership(demoted.map_err(|error| Error::refused(error.to_string()))?)
                .await?;
        }
        MemberStep::Remove(host) => replica.remove(host).await?,
    }
    Ok(())
}

/// Reports progress, after which hosts remove their logs, if `members` is still the membership. An
/// engine may use an uncommitted membership, so a barrier entry is committed first.
async fn report(
    context: &HostContext,
    group: GroupId,
    replica: &AnyNode,
    members: &Membership,
    progress: Change,
) -> Result<(), Error> {
    if group != MAP_GROUP {
        take_step(context, group, ShardStep::Mark).await?;
    }
    if replica.members().await?.has_same_members(members) {
        context.change(progress).await?;
    }
    Ok(())
}
