//! The procedures by which the planner acts on groups that have no replica on its own host.

use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::internal::NodeInternals;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::key::Key;
use crate::map_group::MAP_GROUP;
use crate::router::Router;
use crate::rpc::procedure::Procedure;

/// Makes the receiving host the leader of the group. The request goes to the new leader, so a dead
/// target never pauses the group's writes.
#[derive(Serialize, Deserialize)]
pub(crate) struct TakeLeadership(GroupId);

impl Procedure for TakeLeadership {
    const ID: u16 = 41;

    type Output = ();

    async fn serve(self, router: &Router) -> Result<(), Error> {
        let context = &*router.context;
        let Self(group) = self;
        if context.leads(group) {
            return Ok(());
        }
        if group == MAP_GROUP {
            return Ok(context
                .map_replica()
                .transfer_leadership(Some(context.id))
                .await?);
        }
        let replica = context
            .replica(group)
            .ok_or_else(|| no_replica(context.id, group))?;
        Ok(replica.transfer_leadership(Some(context.id)).await?)
    }
}

/// Transfers the leadership of `group` to the host `to`.
pub(crate) async fn transfer_leader(
    router: &Router,
    group: GroupId,
    to: NodeId,
) -> Result<(), Error> {
    let context = &*router.context;
    let deadline = context.after(context.config.request_deadline);
    match router.call(to, TakeLeadership(group), deadline).await {
        Err(Error::Unavailable { reason }) if context.clock.now() >= deadline => {
            Err(Error::unknown(reason))
        }
        outcome => outcome,
    }
}

/// Asks whether the receiving host's replica would be a poor leader of the group.
#[derive(Serialize, Deserialize)]
pub(crate) struct IsImpaired(GroupId);

impl Procedure for IsImpaired {
    const ID: u16 = 44;

    type Output = bool;

    async fn serve(self, router: &Router) -> Result<bool, Error> {
        let context = &*router.context;
        let Self(group) = self;
        let replica = context
            .replica(group)
            .ok_or_else(|| no_replica(context.id, group))?;
        Ok(replica.is_impaired().await?)
    }
}

/// Transfers the leadership of `group` to the host `to`, unless that host's replica is impaired.
/// The group would otherwise undo the transfer.
pub(crate) async fn balance_leader(
    router: &Router,
    group: GroupId,
    to: NodeId,
) -> Result<(), Error> {
    let context = &*router.context;
    let deadline = context.after(context.config.request_deadline);
    match router.call(to, IsImpaired(group), deadline).await {
        Ok(true) => Err(Error::unavailable(format!(
            "the replica on host {to} is impaired; check the health of group {group}"
        ))),
        Ok(false) => transfer_leader(router, group, to).await,
        Err(error) => Err(error),
    }
}

/// Requests the key at which the receiving host's replica would split the group's range.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChooseSplitKey(pub(super) GroupId);

impl Procedure for ChooseSplitKey {
    const ID: u16 = 42;

    type Output = Option<Key>;

    async fn serve(self, router: &Router) -> Result<Option<Key>, Error> {
        let context = &*router.context;
        let Self(group) = self;
        let replica = context
            .replica(group)
            .ok_or_else(|| no_replica(context.id, group))?;
        replica.split_key().await
    }
}

fn no_replica(host: NodeId, group: GroupId) -> Error {
    Error::refused(format!(
        "host {host} has no replica of group {group}; choose a host of that group"
    ))
}
