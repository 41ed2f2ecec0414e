//! The recovery phase: faults stop, all groups must converge, and the histories are checked.

use std::time::Duration;

use quorate_consensus_api::{Engine, GroupId, NodeId, Role};

use super::cluster::Cluster;
use super::property::Property;
use crate::cluster::Ledger;
use crate::hosts::Task;

/// Timeout for each step of the recovery phase: completing the replacements, and a write or a read
/// on every member.
const CONVERGENCE_MAX: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_millis(100);

impl<E: Engine> Cluster<E> {
    /// Ends all faults, and checks convergence, responses, linearizability and quiescence. Then
    /// cuts the power of all machines, and checks that the disks have lost nothing.
    pub fn finish(&mut self) {
        self.simulation.stop_faults();
        let now = self.simulation.now();
        for group in self.state.lock().groups.values_mut() {
            group.placements.values_mut().for_each(|placement| {
                placement.start_not_before = placement.start_not_before.min(now);
            });
        }
        self.check_histories();
        let groups = self.groups();
        if !self.run_until(CONVERGENCE_MAX, |cluster| {
            groups.iter().all(|group| !cluster.is_replacing(*group))
        }) {
            self.state
                .lock()
                .findings
                .violate(Property::Convergence, "a member is still being replaced");
        }
        self.converge();
        self.await_quiescence();
        self.simulation.crash_all();
        self.simulation.stop_faults();
        self.converge();
        self.check_histories();
    }

    fn check_histories(&self) {
        for group in self.groups() {
            let mut state = self.state.lock();
            let violations = state.group(group).history.check_linearizability();
            state.violate_all(group, violations);
        }
        self.fail_on_violation();
    }

    /// Writes on every member, then reads every member's state and checks it against the history.
    fn converge(&mut self) {
        let mut placements = Vec::new();
        for group in self.groups() {
            placements.extend(self.members(group).into_iter().map(|node| (group, node)));
        }
        let writes: Vec<_> = placements
            .iter()
            .map(|(group, node)| self.read_state_with_retries(*group, *node, true))
            .collect();
        self.run_until(CONVERGENCE_MAX, |_| writes.iter().all(Task::is_over));
        let reads: Vec<_> = placements
            .iter()
            .map(|(group, node)| self.read_state_with_retries(*group, *node, false))
            .collect();
        self.run_until(CONVERGENCE_MAX, |_| reads.iter().all(Task::is_over));
        for (((group, node), write), read) in placements.into_iter().zip(writes).zip(reads) {
            let status = self.status(node, group);
            let mut state = self.state.lock();
            let violations = match write.take().and(read.take()) {
                Some((invoked, ledger)) => {
                    state.group(group).history.check_responses(invoked, &ledger)
                }
                None => vec![(
                    Property::Convergence,
                    format!("node {node} serves no client: {status:?}"),
                )],
            };
            state.violate_all(group, violations);
        }
        self.fail_on_violation();
    }

    /// Spawns a task that returns a replica's state, with the timestamp of the read's invocation. If
    /// `writes`, the task writes first. It retries each request until the request succeeds.
    fn read_state_with_retries(
        &mut self,
        group: GroupId,
        node: NodeId,
        writes: bool,
    ) -> Task<(u64, Ledger)> {
        self.simulation
            .spawn(node, move |service, process| async move {
                while writes && service.write(group, 0).await.is_err() {
                    process.sleep(RETRY).await;
                }
                loop {
                    let invoked = process.stamp();
                    match service.ledger(group).await {
                        Ok(ledger) => return (invoked, ledger),
                        Err(_) => process.sleep(RETRY).await,
                    }
                }
            })
    }

    /// Sends no requests until all groups are quiescent, or until the checkers would report a
    /// violation. Then checks the counts in each host's status.
    fn await_quiescence(&mut self) {
        let groups = self.groups();
        let quiesces = |cluster: &Self, group: &GroupId| {
            cluster
                .replicas(*group)
                .values()
                .all(|it| it.quiescent.is_some())
        };
        let may_quiesce = E::CAPABILITIES.leader && self.state.lock().without_heartbeats.is_empty();
        let limit = self.timeout * if may_quiesce { 5 } else { 1 };
        self.run_until(limit, |cluster| {
            groups.iter().all(|group| quiesces(cluster, group))
        });
        for node in self.simulation.nodes() {
            let Some(service) = self.simulation.app(node) else {
                continue;
            };
            let replicas: Vec<_> = groups
                .iter()
                .filter_map(|group| self.replicas(*group).remove(&node))
                .collect();
            let leading = replicas
                .iter()
                .filter(|replica| replica.role == Role::Leader)
                .count();
            let seen = (
                replicas.len(),
                leading,
                replicas
                    .iter()
                    .filter(|replica| replica.quiescent.is_some())
                    .count(),
            );
            let status = service.host().status();
            if (status.groups, status.leading, status.quiescent) != seen {
                let what = format!(
                    "node {node} has {seen:?} running, leading and quiescent replicas, but reports {status:?}"
                );
                self.state
                    .lock()
                    .findings
                    .violate(Property::Convergence, what);
            }
        }
        self.fail_on_violation();
    }
}
