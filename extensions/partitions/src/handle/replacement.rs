//! The replacement of a dead host by a host with a new id, and the wait between the hosts of a
//! rolling restart.

use std::collections::BTreeSet;

use futures::StreamExt;
use futures::stream::iter;
use quorate_consensus_api::internal::Explain;
use quorate_consensus_api::{GroupId, NodeId, StateMachine};
use quorate_node::Node;
use quorate_node::internal::NodeInternals;
use quorate_retry::RetrySafety;

use crate::error::Error;
use crate::handle::Partitions;
use crate::map::change::Change;
use crate::map::placement::{Placement, Stage};
use crate::map::plan::Move;
use crate::map_group::MAP_GROUP;
use crate::partition::Partition;

/// Maximum number of groups that [`Partitions::caught_up`] checks concurrently.
const CHECKS_MAX: usize = 64;

impl<S: Partition> Partitions<S> {
    /// Waits until each replica that the map assigns to this host is a voter, and has every write
    /// that was acknowledged before this call. In a rolling restart, call it on the restarted host
    /// before you stop the next host. [`ready`](Self::ready) is not enough for that.
    ///
    /// # Errors
    /// [`Error::Unfinished`] after
    /// [`change_deadline`](crate::PartitionsConfig#structfield.change_deadline), with the group
    /// that is behind.
    pub async fn caught_up(&self) -> Result<(), Error> {
        let context = self.context();
        let mut done = BTreeSet::new();
        let mut attempts = context.attempts(RetrySafety::ReadOnly);
        loop {
            let outcome = self.check_replicas(&mut done).await;
            if attempts.succeeded_or_wait(outcome).await? {
                return Ok(());
            }
        }
    }

    /// Replaces the dead host `old` by the host `new`, which was started with
    /// [`join`](crate::PartitionsBuilder::join). `address` may be the address of `old`, and the
    /// cluster needs no spare host. The call moves all replicas of `old` to `new`, and then removes
    /// `old`.
    ///
    /// A host that starts on an empty disk with its old id needs no call: its groups add it again
    /// by themselves.
    ///
    /// # Errors
    /// [`Error::Refused`] if `old` responds, or if the address is invalid or belongs to a third
    /// host. [`Error::Unfinished`] after
    /// [`change_deadline`](crate::PartitionsConfig#structfield.change_deadline). Repeat the call
    /// after any error, and if it was cancelled.
    pub async fn replace_host(
        &self,
        old: impl Into<NodeId>,
        new: impl Into<NodeId>,
        address: impl AsRef<str>,
    ) -> Result<(), Error> {
        let context = self.context();
        let old = old.into();
        let new = new.into();
        let address = context.rpc.check_address(address.as_ref())?;
        let map = self.current_map().await?;
        if old == new {
            return Err(Error::refused(format!(
                "start host {old} on its empty disk; its groups add it again automatically"
            )));
        }
        if !map.has_host(old) {
            // An earlier call may have completed the replacement.
            if map.has_host(new) {
                return Ok(());
            }
            return Err(Error::refused(format!("there is no host {old}")));
        }
        if context.presence_at(old, MAP_GROUP).await.is_some() {
            return Err(Error::refused(format!(
                "host {old} responds; stop it, or add host {new} and drain host {old}"
            )));
        }
        let members = context.map_replica().members().await?;
        let is_taken = members.address(old) == Some(&address) || map.address(old) == address;
        // An empty address is no address. `take_over` sets it once `old` has given it up.
        self.add_host(new, if is_taken { "" } else { &address })
            .await?;
        self.change(Change::Drain(old)).await?;
        let mut attempts = context.attempts(RetrySafety::Idempotent);
        while !attempts
            .succeeded_or_wait(self.take_over(old, new, &address).await)
            .await?
        {}
        Ok(())
    }

    /// Takes the remaining steps of a replacement: moves the address and the replicas of `old` to
    /// `new`, and removes `old`. Fails with a retryable error while replicas are still moving.
    async fn take_over(&self, old: NodeId, new: NodeId, address: &str) -> Result<(), Error> {
        let replica = self.context().map_replica();
        let members = replica.members().await?;
        if !address.is_empty() && members.address(new) != Some(address) {
            // A background task adds the new host to the map's group, and may be changing the
            // membership now.
            let retry = |error: quorate_consensus_api::Error| {
                Error::unavailable(format!(
                    "host {new} has no address yet: {}",
                    error.explain().cause
                ))
            };
            if members.address(old) == Some(address) {
                // That task adds the draining host again, without its address.
                replica.remove(old).await.map_err(retry)?;
            }
            replica.set_address(new, address).await.map_err(retry)?;
        }
        let map = self.current_map().await?;
        // A bootstrapping group cannot move. It is bootstrapped again without the draining host.
        let movable = map.groups().filter(|(_, placement)| {
            placement.stage != Stage::Bootstrapping && placement.hosts().contains(&old)
        });
        let moves: Vec<Move> = movable
            .map(|(group, _)| Move {
                group,
                from: old,
                to: new,
            })
            .collect();
        if !moves.is_empty() {
            self.change(Change::Move(moves)).await?;
        }
        if let Some((group, placement)) = map
            .groups()
            .find(|(_, placement)| placement.has_replica_on(old))
        {
            return Err(Error::unavailable(format!("group {group} is {placement}")));
        }
        // A group that also waits for another dead host settles only after the replacement of that
        // host.
        let joining = || {
            map.groups()
                .filter(|(_, placement)| placement.joining().contains(&new))
        };
        let others: BTreeSet<NodeId> = joining()
            .flat_map(|(_, placement)| placement.joining())
            .copied()
            .collect();
        let others: Vec<NodeId> = others.into_iter().filter(|host| *host != new).collect();
        let responding = self
            .context()
            .hosts_where(&others, MAP_GROUP, |_| true)
            .await;
        let can_settle = |placement: &Placement| {
            placement
                .joining()
                .iter()
                .all(|host| *host == new || responding.contains(host))
        };
        if let Some((group, placement)) = joining().find(|(_, placement)| can_settle(placement)) {
            return Err(Error::unavailable(format!("group {group} is {placement}")));
        }
        self.change(Change::RemoveHost(old)).await
    }

    /// Checks this host's replicas that are not `done` yet, and adds those that have caught up.
    async fn check_replicas(&self, done: &mut BTreeSet<GroupId>) -> Result<(), Error> {
        let context = self.context();
        let map = self.current_map().await?;
        if !context.is_synced() {
            return Err(Error::unavailable("this host has not synced the map yet"));
        }
        // A bootstrapping group holds no keys, and a split seals no keys before all hosts vote.
        let is_assigned = |group: &GroupId| {
            map.placement(*group).is_some_and(|placement| {
                placement.stage != Stage::Bootstrapping && placement.hosts().contains(&context.id)
            })
        };
        let groups: Vec<GroupId> = map
            .groups()
            .map(|(group, _)| group)
            .filter(|group| is_assigned(group) && !done.contains(group))
            .collect();
        let check = |group| async move {
            let outcome = match context.replica(group) {
                Some(replica) => check_vote(&replica).await,
                None if group == MAP_GROUP => check_vote(&context.map_replica()).await,
                None => Err("it does not run".to_owned()),
            };
            (group, outcome)
        };
        let mut checks = iter(groups).map(check).buffer_unordered(CHECKS_MAX);
        let mut result = Ok(());
        while let Some((group, outcome)) = checks.next().await {
            match outcome {
                Ok(()) => _ = done.insert(group),
                Err(why) => {
                    result = Err(Error::unavailable(format!(
                        "the replica of group {group} is behind: {why}"
                    )));
                }
            }
        }
        result
    }
}

/// Checks that `replica` is a voter and has applied all committed entries.
async fn check_vote<M: StateMachine>(replica: &Node<M>) -> Result<(), String> {
    if replica.coordinator().is_none() {
        return Err("it has no leader".to_owned());
    }
    let members = replica.members().await.map_err(|error| error.to_string())?;
    if !members.is_voter(replica.id()) || members.is_joint() {
        return Err("it has no vote yet".to_owned());
    }
    Ok(())
}
