//! Bootstrap of new groups. A group starts only once all its initial members have reached each
//! other, so it gets no keys until each of them has the first entry.

use futures::future::join_all;
use quorate_consensus_api::{GroupId, NodeId};

use crate::context::HostContext;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map_group::MAP_GROUP;
use crate::reconciler::take_step;
use crate::shard::transfer::ShardStep;

/// Reports the bootstrap as complete once every initial member has applied an entry. A member
/// without an entry needs a response from every other member, so the failure of another member
/// would cost the group two members.
pub(super) async fn report_bootstrapped(
    context: &HostContext,
    group: GroupId,
) -> Result<(), Error> {
    let map = context.latest.get();
    let Some(placement) = map.placement(group) else {
        return Ok(());
    };
    if !context.presence(group).has_begun {
        take_step(context, group, ShardStep::Mark).await?;
    }
    let presences = join_all(
        placement
            .initial_members()
            .into_iter()
            .map(|host| context.presence_at(host, group)),
    )
    .await;
    if presences
        .into_iter()
        .all(|presence| presence.is_some_and(|presence| presence.has_begun))
    {
        context.change(Change::Bootstrapped(group)).await?;
    }
    Ok(())
}

/// Replaces a bootstrapping group if an initial member does not run it, and a majority of its hosts
/// does.
pub(super) async fn replace(context: &HostContext, group: GroupId) -> Result<(), Error> {
    let map = context.latest.get();
    let Some(placement) = map.placement(group) else {
        return Ok(());
    };
    let initial_members = context
        .hosts_where(placement.hosts(), group, |presence| {
            presence.runs && presence.lacks_log.is_none()
        })
        .await;
    if placement
        .initial_members()
        .iter()
        .all(|member| initial_members.contains(member))
    {
        return Ok(());
    }
    if !placement.is_majority(&initial_members) {
        return Err(Error::unavailable(format!(
            "no majority of the hosts of group {group} runs it"
        )));
    }
    if map.partition_in(group).is_none() {
        check_hosts_reachable(context, &map, placement.hosts()).await?;
    }
    context
        .change(Change::Rebootstrap {
            group,
            initial_members,
        })
        .await
}

/// Fails while any of `hosts` is unreachable and not draining. The new group of a split gets no
/// keys before all its hosts are voters, so bootstrapping without a host gains nothing. It is also
/// a risk: a bootstrapped group is never abandoned, even if it loses its majority. A draining host
/// is exempt, because its replica can move only after the bootstrap.
async fn check_hosts_reachable(
    context: &HostContext,
    map: &Map,
    hosts: &[NodeId],
) -> Result<(), Error> {
    let reachable = context.hosts_where(hosts, MAP_GROUP, |_| true).await;
    match hosts
        .iter()
        .find(|host| !reachable.contains(host) && !map.is_draining(**host))
    {
        Some(host) => Err(Error::unavailable(format!(
            "host {host} does not respond; start it, or drain it"
        ))),
        None => Ok(()),
    }
}

/// Makes an initial partition serve its span, and reports that to the map.
pub(super) async fn open(context: &HostContext, group: GroupId) -> Result<(), Error> {
    let map = context.latest.get();
    let Some(partition) = map.partition_in(group) else {
        return Ok(());
    };
    if map.stage(group) != Some(Stage::Opening) || map.is_recovering() {
        return Ok(());
    }
    take_step(context, group, ShardStep::Open(partition.span.clone())).await?;
    context.change(Change::Opened(group)).await
}
