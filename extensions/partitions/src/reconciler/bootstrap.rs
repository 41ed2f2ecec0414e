//! Bootstrap of new groups. A group starts only once all its initial members have reached each other, so it gets no keys until each of
//! them has the first entry.

use consensus_api::{GroupId, NodeId};
use futures::future::join_all;

use crate::context::Site;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::partition::Partition;
use crate::reconciler::take_step;
use crate::shard::transfer::Step;

/// Reports the bootstrap as complete once every initial member has applied an entry. A member without an entry needs a response from
/// every other member, so the failure of another member would cost the group 2 members.
pub(super) async fn report<S: Partition>(context: &Site<S>, group: GroupId) -> Result<(), Error> {
    let map = context.latest.get();
    let Some(placement) = map.placement(group) else { return Ok(()) };
    if !context.presence(group).has_begun {
        take_step(context, group, Step::Mark).await?;
    }
    let answers =
        join_all(placement.founders().into_iter().map(|host| context.presence_at(host, group))).await;
    if answers.into_iter().all(|presence| presence.is_some_and(|presence| presence.has_begun)) {
        context.change(Change::Founded(group)).await?;
    }
    Ok(())
}

pub(super) async fn replace<S: Partition>(context: &Site<S>, group: GroupId) -> Result<(), Error> {
    let map = context.latest.get();
    let Some(placement) = map.placement(group) else { return Ok(()) };
    let founders =
        context.hosts_where(placement.hosts(), group, |it| it.runs && it.lacks_log.is_none()).await;
    if placement.founders().iter().all(|founder| founders.contains(founder)) {
        return Ok(());
    }
    if !placement.is_majority(&founders) {
        return Err(Error::unavailable(format!("no majority of the hosts of group {group} runs it")));
    }
    if map.partition_in(group).is_none() {
        wait_for_silent_hosts(context, &map, placement.hosts()).await?;
    }
    context.change(Change::Refound { group, founders }).await
}

/// Fails while any of `hosts` is unreachable and not draining. The new group of a split gets no keys before all its hosts are voters, so
/// bootstrapping without a host gains nothing. It is also a risk: a bootstrapped group is never abandoned, even if it loses its majority.
/// A draining host is exempt, because its replica can move only after the bootstrap.
async fn wait_for_silent_hosts<S: Partition>(
    context: &Site<S>,
    map: &Map,
    hosts: &[NodeId],
) -> Result<(), Error> {
    let answering = context.hosts_where(hosts, GroupId::ZERO, |_| true).await;
    match hosts.iter().find(|host| !answering.contains(host) && !map.is_draining(**host)) {
        Some(host) => Err(Error::unavailable(format!("host {host} does not answer; start it, or drain it"))),
        None => Ok(()),
    }
}

pub(super) async fn open<S: Partition>(context: &Site<S>, group: GroupId) -> Result<(), Error> {
    let map = context.latest.get();
    let partition = map.partition_in(group).filter(|_| map.stage(group) == Some(Stage::Opening));
    let Some(partition) = partition else { return Ok(()) };
    take_step(context, group, Step::Open(partition.span.clone())).await?;
    context.change(Change::Opened(group)).await
}
