//! The report of the cluster, rebalancing plans, the replication factor and leadership transfers,
//! from any host.

use quorate_consensus_api::{GroupId, NodeId};
use quorate_retry::RetrySafety;

use crate::error::Error;
use crate::handle::Partitions;
use crate::map::Map;
use crate::map::change::Change;
use crate::partition::Partition;
use crate::planner::copies::assign;
use crate::planner::plan::Plan;
use crate::planner::procedures::transfer_leader;
use crate::report::{HostReport, HostState, Report, collect};
use crate::timer::sleep;

impl<S: Partition> Partitions<S> {
    /// Asks every host for the state of its replicas, and returns the state of the cluster. The
    /// call needs no leader, and wakes no quiescent group. An unreachable host delays it by
    /// [`probe_timeout`](crate::PartitionsConfig#structfield.probe_timeout).
    ///
    /// # Errors
    /// [`Error::Unavailable`] if this host has no map yet. [`Error::Stopped`] if it has stopped.
    pub async fn report(&self) -> Result<Report, Error> {
        let (_, mut report) = collect(&self.running.router, true).await?;
        // The map's membership lacks the address of an initial host until another host has
        // confirmed it.
        if let Some(own) = report
            .hosts
            .iter_mut()
            .find(|host| host.id == self.id() && host.address.is_empty())
        {
            let health = self.context().map_replica().health_report().await;
            own.address = health
                .ok()
                .and_then(|health| health.address)
                .unwrap_or_default();
        }
        Ok(report)
    }

    /// Returns the rebalancing plan for the current map and a new [`report`](Self::report), without
    /// executing it. An unreachable host gets no replicas. A host that was just added may not
    /// respond yet, so the call waits for empty hosts, for at most
    /// [`request_deadline`](crate::PartitionsConfig#structfield.request_deadline).
    ///
    /// # Errors
    /// As for [`current_map`](Self::current_map).
    pub async fn plan(&self) -> Result<Plan, Error> {
        let context = self.context();
        let deadline = context.after(context.config.request_deadline);
        let is_awaited = |host: &HostReport| {
            host.state == HostState::Unreachable && host.replicas == 0 && !host.is_draining
        };
        loop {
            self.current_map().await?;
            let (map, report) = collect(&self.running.router, true).await?;
            if !report.hosts.iter().any(is_awaited) || context.clock.now() >= deadline {
                return Ok(Plan::with_report(&map, &report));
            }
            sleep(&*context.clock, context.config.probe_timeout / 4).await;
        }
    }

    /// Changes the replication factor of all partitions, while they serve. The map gets
    /// max(3, `copies`) voters, if there are enough hosts.
    ///
    /// New replicas go to the zones with the fewest replicas of their partition, and become voters
    /// as in a [move](Self::move_replica). A lower factor first removes the replicas that do not
    /// work, and only once all remaining replicas are voters. The call records the change in the
    /// map, and waits until no move is in progress. The change completes even if the caller fails,
    /// and the call can be repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] if `copies` is 0 or above the number of hosts that are not draining, or
    /// if a host runs release 0.1.3. [`Error::Unavailable`] if too few hosts are up. Other errors as
    /// for [`run`](Self::run).
    pub async fn set_copies(&self, copies: usize) -> Result<(), Error> {
        let context = self.context();
        let router = &self.running.router;
        // A split or a move that comes first makes the map refuse the hosts.
        let attempt = |_| async move {
            self.current_map().await?.check_copies(copies)?;
            let (map, report) = collect(router, true).await?;
            let hosts = assign(&map, &report, copies)?;
            context.change(Change::SetCopies(hosts)).await
        };
        router.retry(RetrySafety::Idempotent, attempt).await?;
        let has_settled = |map: &Map| map.groups().all(|(_, placement)| placement.is_settled());
        self.wait_until("replicas are still being added or removed", has_settled)
            .await
    }

    /// Transfers the leadership of a group to the voter on the host `to`. The group's writes wait
    /// meanwhile, for at most one election timeout. With
    /// [`balance_leaders`](crate::PlannerConfig#structfield.balance_leaders), the planner reverts
    /// an imbalance that this call causes.
    ///
    /// With Multi-Paxos, a write that is on its way to the former leader may end as
    /// [`Error::OutcomeUnknown`].
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason why the leader stays, such as a leaderless engine.
    /// [`Error::Unavailable`] if the host does not respond, or the group has no leader. After
    /// [`Error::OutcomeUnknown`] the call can be repeated.
    pub async fn transfer_leader(
        &self,
        group: impl Into<GroupId>,
        to: impl Into<NodeId>,
    ) -> Result<(), Error> {
        let group = group.into();
        let to = to.into();
        if !self.known_map().await?.hosts().any(|host| host == to) {
            return Err(Error::refused(format!(
                "there is no host {to}; choose a host of group {group}"
            )));
        }
        if self.context().presence_at(to, group).await.is_none() {
            return Err(Error::unavailable(format!("host {to} does not respond")));
        }
        transfer_leader(&self.running.router, group, to).await
    }
}
