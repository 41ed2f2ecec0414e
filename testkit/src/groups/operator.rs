//! Group faults and operator actions on a [`Cluster`].

use std::time::Duration;

use quorate_consensus_api::{Engine, Error, GroupId, NodeId};

use super::clients::no_replica_error;
use super::cluster::Cluster;
use super::plan::{GroupFault, draw_members};
use super::replacement::{Replacement, ReplacementGoal, Step};
use crate::Random;
use crate::hosts::{Health, Task};

impl<E: Engine> Cluster<E> {
    /// Bootstraps a group. Its members start their replicas at the checkers' next poll.
    pub fn bootstrap(&mut self, group: impl Into<GroupId>, members: Vec<NodeId>) {
        let group = group.into();
        self.simulation
            .log(format_args!("group {group} is bootstrapped by {members:?}"));
        self.state.lock().bootstrap(group, members);
    }

    /// Stops a replica: shuts it down if `shuts_down`, or else drops its handle. The replica
    /// restarts after `duration`, or in the recovery phase.
    pub fn stop(
        &mut self,
        node: impl Into<NodeId>,
        group: impl Into<GroupId>,
        duration: Duration,
        shuts_down: bool,
    ) {
        let node = node.into();
        let group = group.into();
        self.hold(node, group, duration);
        self.simulation.spawn(node, move |service, _| async move {
            if let Some(replica) = service.release(group).filter(|_| shuts_down) {
                replica.shutdown().await;
            }
        });
    }

    /// Prevents the start of a replica for `duration`, or until the recovery phase. A running
    /// replica is not affected.
    pub fn hold(&mut self, node: impl Into<NodeId>, group: impl Into<GroupId>, duration: Duration) {
        let node = node.into();
        let group = group.into();
        let until = self.simulation.now().saturating_add(duration);
        self.simulation.log(format_args!(
            "group {group}: node {node} is held down for {duration:?}"
        ));
        if let Some(placement) = self.state.lock().placement(group, node) {
            placement.start_not_before = until;
        }
        self.reset_timers(group);
    }

    /// Stalls the log of one replica: it reports no write as durable for `duration`.
    pub fn stall(
        &mut self,
        node: impl Into<NodeId>,
        group: impl Into<GroupId>,
        duration: Duration,
    ) {
        let node = node.into();
        let group = group.into();
        let until = self.simulation.now() + duration;
        self.simulation.log(format_args!(
            "group {group}: the log of node {node} stalls for {duration:?}"
        ));
        if let Some(placement) = self.state.lock().placement(group, node) {
            placement.stalled_until = until;
        }
    }

    /// Kills a process and restarts it, with support for host heartbeats and quiescence if
    /// `quiesces`.
    pub fn restart_as(&mut self, node: impl Into<NodeId>, quiesces: bool) {
        let node = node.into();
        self.simulation.log(format_args!(
            "node {node} restarts {} host heartbeats",
            if quiesces { "with" } else { "without" }
        ));
        let without_heartbeats = &mut self.state.lock().without_heartbeats;
        if quiesces {
            without_heartbeats.remove(&node)
        } else {
            without_heartbeats.insert(node)
        };
        self.simulation.restart(node);
    }

    /// Starts a leadership transfer, requested at the replica on `node`.
    pub fn transfer(
        &mut self,
        node: impl Into<NodeId>,
        group: impl Into<GroupId>,
        to: Option<NodeId>,
    ) -> Task<Result<(), Error>> {
        let group = group.into();
        self.simulation
            .log(format_args!("group {group}: leadership is to go to {to:?}"));
        self.reset_timers(group);
        self.simulation.spawn(node, move |service, _| async move {
            service
                .replica(group)
                .ok_or_else(no_replica_error)?
                .transfer_leadership(to)
                .await
        })
    }

    /// Removes a replica's log without a membership change. The replica then restarts with an empty
    /// log.
    pub fn lose(&mut self, node: impl Into<NodeId>, group: impl Into<GroupId>) {
        let node = node.into();
        let group = group.into();
        let placement = self.state.lock().group(group).placements.remove(&node);
        let removal = self.simulation.spawn(node, move |service, _| async move {
            service.remove(group).await
        });
        self.state.lock().group(group).is_changing = true;
        if self.wait(removal) != Some(Ok(())) {
            self.simulation.fail(format_args!(
                "node {node} has not removed the log of group {group}"
            ));
        }
        self.state
            .lock()
            .group(group)
            .placements
            .extend(placement.map(|placement| (node, placement)));
    }

    /// Starts to replace a member: removes `old` with its log, and adds `new`, which may be the
    /// same host. Returns false if the group cannot tolerate a replacement now, or the engine does
    /// not support membership changes.
    pub fn replace(
        &mut self,
        group: impl Into<GroupId>,
        old: impl Into<NodeId>,
        new: impl Into<NodeId>,
    ) -> bool {
        self.begin_replacement(group.into(), old.into(), new.into(), Step::Leave)
    }

    /// Returns whether a replacement is in progress.
    pub fn is_replacing(&self, group: impl Into<GroupId>) -> bool {
        self.replacements
            .get(&group.into())
            .is_some_and(|replacement| replacement.step != Step::Done)
    }

    fn begin_replacement(&mut self, group: GroupId, old: NodeId, new: NodeId, first: Step) -> bool {
        let members = self.members(group);
        let statuses = members.iter().filter_map(|node| self.status(*node, group));
        let store = statuses
            .max_by_key(|status| status.commit)
            .and_then(|status| status.membership.store(old));
        // The log of group 0 can be removed only together with its directory.
        let is_possible =
            E::CAPABILITIES.membership_change && group != GroupId::ZERO && members.len() >= 3;
        let is_bootstrapped = self.state.lock().group(group).not_bootstrapped.is_empty();
        let is_due = members.contains(&old)
            && (old == new || !members.contains(&new))
            && !self.is_replacing(group)
            && self.state.lock().group(group).torn.is_empty();
        // A lagging replica may still have the id of an earlier log of this host.
        let is_current = |store: &_| !self.state.lock().former_stores.contains(store);
        let Some(store) =
            store.filter(|store| is_possible && is_bootstrapped && is_due && is_current(store))
        else {
            return false;
        };
        let goal = ReplacementGoal {
            group,
            old,
            store,
            new,
        };
        self.state.lock().former_stores.insert(store);
        self.state.lock().group(group).accepts_torn = true;
        self.simulation
            .log(format_args!("{goal:?} begins with {first:?}"));
        self.replacements
            .insert(group, Replacement::new(goal, first));
        true
    }

    fn reset_timers(&mut self, group: GroupId) {
        self.leaderships
            .entry(group)
            .and_modify(super::leadership::Leadership::reset_timers);
    }

    /// Injects one group fault on a random replica. Half of the faults hit the leader.
    pub(super) fn inject(&mut self, fault: GroupFault, duration: Duration, rng: &mut Random) {
        let groups = self.groups();
        let Some(&group) = rng.pick(&groups) else {
            return;
        };
        let members = self.members(group);
        let Some(&member) = rng.pick(&members) else {
            return;
        };
        let node = self
            .leader(group)
            .filter(|_| rng.one_in(2))
            .unwrap_or(member);
        let is_active = matches!(
            self.simulation.health(node),
            Health::Healthy | Health::Degraded
        );
        match fault {
            GroupFault::Restart if is_active => self.stop(node, group, duration, rng.one_in(2)),
            GroupFault::Stall => self.stall(node, group, duration),
            GroupFault::LateStart => {
                groups
                    .into_iter()
                    .filter(|_| rng.one_in(2))
                    .for_each(|group| self.hold(node, group, duration));
                self.simulation.restart(node);
            }
            GroupFault::Version => self.restart_as(node, !rng.one_in(3)),
            GroupFault::Replace | GroupFault::Lose => {
                let other = NodeId(rng.between(1, self.plan.setup.nodes));
                let new = if members.contains(&other) {
                    node
                } else {
                    other
                };
                let first = if fault == GroupFault::Lose {
                    Step::Lose
                } else {
                    Step::Leave
                };
                self.begin_replacement(group, node, new, first);
            }
            GroupFault::Found if groups.len() < self.plan.groups.len() + ADDED_GROUPS_MAX => {
                let next = groups.last().map_or(1, |last| last.0 + 1);
                self.bootstrap(next, draw_members(rng, self.plan.setup.nodes));
            }
            GroupFault::Transfer if is_active => {
                drop(self.transfer(node, group, rng.pick(&members).copied()));
            }
            GroupFault::Snapshot => {
                self.state.lock().group(group).busy_at = self.simulation.now();
                self.simulation.spawn(node, move |service, _| async move {
                    service
                        .replica(group)
                        .ok_or_else(no_replica_error)?
                        .take_snapshot()
                        .await
                });
            }
            GroupFault::Restart | GroupFault::Found | GroupFault::Transfer => {}
        }
    }
}

/// Maximum number of groups that [`GroupFault::Found`] adds to those of the plan.
const ADDED_GROUPS_MAX: usize = 8;
