//! The recovery phase: faults stop, all groups must converge, and the histories are checked.

use std::time::Duration;

use consensus_api::{Engine, GroupId, NodeId, Role};

use super::cluster::Cluster;
use super::law::Law;
use crate::cluster::Ledger;
use crate::hosts::Task;

/// Timeout for each step of the recovery phase: completing the replacements, and a write or a read on every member.
const CONVERGENCE_MAX: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_millis(100);

impl<E: Engine> Cluster<E> {
    /// Ends all faults, and checks convergence, responses, linearizability and quiescence. Then cuts the power of all machines, and checks that
    /// the disks have lost nothing.
    pub fn finish(&mut self) {
        self.simulation.calm();
        let now = self.simulation.now();
        for group in self.record.lock().groups.values_mut() {
            group.places.values_mut().for_each(|place| place.held_until = place.held_until.min(now));
        }
        self.check_histories();
        let groups = self.groups();
        if !self
            .run_until(CONVERGENCE_MAX, |cluster| groups.iter().all(|group| !cluster.is_replacing(*group)))
        {
            self.record.lock().violate(Law::Convergence, "a member is still being replaced");
        }
        self.converge();
        self.come_to_rest();
        self.simulation.nodes().into_iter().for_each(|node| self.simulation.crash(node));
        self.simulation.calm();
        self.converge();
        self.check_histories();
    }

    fn check_histories(&self) {
        for group in self.groups() {
            let mut record = self.record.lock();
            let breaches = record.group(group).history.check_linearizability();
            record.violate_all(group, breaches);
        }
        self.judge();
    }

    /// Writes on every member, then reads every member's state and checks it against the history.
    fn converge(&mut self) {
        let mut places = Vec::new();
        for group in self.groups() {
            places.extend(self.members(group).into_iter().map(|node| (group, node)));
        }
        let writes: Vec<_> = places.iter().map(|(group, node)| self.insist(*group, *node, true)).collect();
        self.run_until(CONVERGENCE_MAX, |_| writes.iter().all(Task::is_over));
        let reads: Vec<_> = places.iter().map(|(group, node)| self.insist(*group, *node, false)).collect();
        self.run_until(CONVERGENCE_MAX, |_| reads.iter().all(Task::is_over));
        for (((group, node), write), read) in places.into_iter().zip(writes).zip(reads) {
            let (status, mut record) = (self.status(node, group), self.record.lock());
            let breaches = match write.take().and(read.take()) {
                Some(ledger) => record.group(group).history.check_answers(&ledger),
                None => vec![(Law::Convergence, format!("node {node} serves no client: {status:?}"))],
            };
            record.violate_all(group, breaches);
        }
        self.judge();
    }

    /// Spawns a task that returns a replica's state. If `writes`, the task writes first. It retries each request until the request succeeds.
    fn insist(&mut self, group: GroupId, node: NodeId, writes: bool) -> Task<Ledger> {
        self.simulation.spawn(node, move |service, process| async move {
            while writes && service.write(group, 0).await.is_err() {
                process.sleep(RETRY).await;
            }
            loop {
                match service.ledger(group).await {
                    Ok(ledger) => return ledger,
                    Err(_) => process.sleep(RETRY).await,
                }
            }
        })
    }

    /// Sends no requests until all groups are quiescent, or until the checkers would report a violation. Then checks the counts in each host's status.
    fn come_to_rest(&mut self) {
        let groups = self.groups();
        let rests = |cluster: &Self, group: &GroupId| {
            cluster.replicas(*group).values().all(|it| it.resting.is_some())
        };
        let may_rest = E::CAPABILITIES.leader && self.record.lock().restless.is_empty();
        let limit = self.timeout * if may_rest { 5 } else { 1 };
        self.run_until(limit, |cluster| groups.iter().all(|group| rests(cluster, group)));
        for node in self.simulation.nodes() {
            let Some(service) = self.simulation.app(node) else { continue };
            let own: Vec<_> = groups.iter().filter_map(|group| self.replicas(*group).remove(&node)).collect();
            let leading = own.iter().filter(|replica| replica.role == Role::Leader).count();
            let seen = (own.len(), leading, own.iter().filter(|replica| replica.resting.is_some()).count());
            let status = service.host().status();
            if (status.groups, status.leading, status.resting) != seen {
                let what = format!("node {node} runs, leads and lets rest {seen:?}, and says {status:?}");
                self.record.lock().violate(Law::Convergence, what);
            }
        }
        self.judge();
    }
}
