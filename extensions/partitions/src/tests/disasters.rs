//! The faults after which a recovery is needed, and the recovery itself with the check that it
//! keeps what has survived.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus_api::{GroupId, Index, NodeId};
use quorate_node::ReadLevel;
use quorate_testkit::Random;
use quorate_testkit::hosts::{DiskFault, ReplicaFault};

use super::actors::Actor;
use super::properties::{CONVERGES, SURVIVES};
use super::run_nemesis;
use super::table::{Rows, Table};
use super::world::{SECOND, TestEngine, World};
use crate::{Error, Key, RecoveryPlan};

/// Maximum number of attempts at a recovery.
const ATTEMPTS_MAX: usize = 8;

impl World {
    /// Moves replicas of the partition of `key`.
    pub(super) fn move_partition(&mut self, key: &str, moves: &[(u64, u64)]) {
        let group = self.group_of(key);
        for &(from, to) in moves {
            self.run_ok_on(to, async move |actor| {
                actor.partitions.move_replica(group, from, to).await
            });
        }
    }

    /// Audits the logs of `host` after every event, because a group soon readmits a replica that
    /// has lost its log.
    pub(super) fn audit_logs_for(&mut self, host: u64, duration: Duration) {
        self.sim.run_until(duration, |sim| {
            sim.app(host).iter().for_each(Actor::audit_logs);
            false
        });
    }

    /// Stops a host, and empties its disk.
    pub(super) fn wipe(&mut self, host: u64) {
        self.sim.crash(host);
        assert!(self.sim.inject_disk_fault(host, DiskFault::Wiped));
        self.history()
            .votes_by_replica
            .retain(|(other, _), _| other.0 != host);
        self.history().wiped.insert(NodeId(host));
    }

    /// Runs `change` on host 1, while `host` gets each new map only into its memory. After a
    /// restart, `host` has the map from before the change.
    pub(super) fn with_stale_map_log<F>(
        &mut self,
        host: u64,
        change: impl FnOnce(Actor) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        self.run_ok_on(host, async |actor| actor.partitions.ready().await);
        self.run_ok_on(1, async |actor| {
            actor.partitions.transfer_leader(0, 1).await
        });
        self.sim.run_for(2 * SECOND);
        self.fault_state.replica_faults.set(
            NodeId(host),
            GroupId::ZERO,
            ReplicaFault::Deaf,
            Duration::MAX,
        );
        let task = self.sim.spawn(1, |actor, _| change(actor));
        for _ in 0..1000 {
            let is_over = task.is_over();
            let map = self.newest_map();
            self.on(host, async |actor| {
                actor.partitions.context().latest.offer(map);
            });
            self.sim.run_for(SECOND / 20);
            if is_over {
                break;
            }
        }
        assert_eq!(task.take(), Some(Ok(())), "{}", self.state());
    }

    pub(super) fn end_stale_map_log(&self, host: u64) {
        self.fault_state.replica_faults.set(
            NodeId(host),
            GroupId::ZERO,
            ReplicaFault::Deaf,
            Duration::ZERO,
        );
    }

    pub(super) fn plan_recovery(&mut self, host: u64, lost: &[u64]) -> Result<RecoveryPlan, Error> {
        let lost = lost.to_vec();
        self.on(host, async |actor| {
            actor.partitions.plan_recovery(lost).await
        })
    }

    /// Plans and runs a recovery that must succeed. The history tolerates no lost write.
    pub(super) fn recover(&mut self, host: u64, lost: &[u64]) -> RecoveryPlan {
        let plan = self.plan_recovery(host, lost);
        let plan = plan.unwrap_or_else(|error| self.sim.fail(format!("{error}\n{}", self.state())));
        let accepted = plan.clone();
        self.run_ok_on(host, async move |actor| {
            actor.partitions.unsafe_recover(&accepted).await
        });
        plan
    }

    /// Makes the history tolerate the loss of earlier writes to the partitions of `plan`.
    pub(super) fn accept_losses(&mut self, host: u64, plan: &RecoveryPlan) {
        let stamp = self.on(host, async |actor| actor.process.stamp());
        let is_rebuilt = |key: &Key| {
            plan.partitions
                .iter()
                .any(|it| it.span.contains(key.as_ref()))
        };
        self.history().reads.retain(|(key, _)| !is_rebuilt(key));
        self.history().losses.extend(
            plan.partitions
                .iter()
                .map(|partition| (partition.span.clone(), stamp)),
        );
    }

    /// Returns the rows that the replicas of the running hosts have applied.
    fn surviving_rows(&mut self) -> Vec<Rows> {
        let read = async |actor: Actor| {
            let replicas: Vec<_> = actor
                .partitions
                .context()
                .replicas_mut()
                .values()
                .cloned()
                .collect();
            let mut rows = Vec::new();
            for replica in replicas {
                rows.extend(
                    replica
                        .typed::<Table>()
                        .read_at(ReadLevel::AtLeast(Index::ZERO), |shard| {
                            shard.state().0.clone()
                        })
                        .await,
                );
            }
            rows
        };
        self.sim
            .nodes()
            .into_iter()
            .filter_map(|host| self.sim.call(host, move |actor, _| read(actor)))
            .flatten()
            .collect()
    }

    /// Checks that the cluster has each of the `surviving` rows, unless a plan has given up its
    /// key.
    fn check_survival(&mut self, host: u64, surviving: Vec<Rows>, plans: &[RecoveryPlan]) {
        let scan =
            (0..ATTEMPTS_MAX).find_map(|_| self.on(host, async |actor| actor.scan().await).ok());
        let Some(rows) = scan else {
            let state = self.state();
            return self
                .history()
                .record_violation(CONVERGES, format!("no scan after the recovery\n{state}"));
        };
        let partitions = || plans.iter().flat_map(|plan| &plan.partitions);
        for (key, values) in surviving.into_iter().flatten() {
            let is_given_up =
                partitions().any(|it| it.source.is_none() && it.span.contains(key.as_ref()));
            if !is_given_up && !rows.get(&key).is_some_and(|now| now.starts_with(&values)) {
                let details = format!(
                    "{key} had {values:?}, and has {:?} after {plans:?}",
                    rows.get(&key)
                );
                self.history().record_violation(SURVIVES, details);
            }
        }
    }

    /// Repeats a recovery until nothing is left to recover, and checks that it keeps what has
    /// survived. With `interrupt_after`, the caller's host loses power that long after the first
    /// call. Returns the plans.
    pub(super) fn recover_with_losses(
        &mut self,
        host: u64,
        lost: &[u64],
        mut interrupt_after: Option<Duration>,
    ) -> Vec<RecoveryPlan> {
        let surviving = self.surviving_rows();
        let mut plans = Vec::new();
        let mut errors = Vec::new();
        while errors.len() < ATTEMPTS_MAX {
            let map = self.newest_map();
            let lost: Vec<u64> = lost
                .iter()
                .copied()
                .filter(|host| map.has_host(NodeId(*host)))
                .collect();
            let plan = match self.plan_recovery(host, &lost) {
                Ok(plan) if plan.is_empty() => {
                    plans.iter().for_each(|plan| self.accept_losses(host, plan));
                    self.check_survival(host, surviving, &plans);
                    return plans;
                }
                Ok(plan) => plan,
                Err(error) => {
                    errors.push(Some(Err(error)));
                    self.sim.run_for(2 * SECOND);
                    continue;
                }
            };
            self.sim.log(&plan);
            plans.push(plan.clone());
            let task = self.sim.spawn(host, async move |actor, _| {
                actor.partitions.unsafe_recover(&plan).await
            });
            if !self
                .sim
                .run_until(interrupt_after.take().unwrap_or(60 * SECOND), |_| {
                    task.is_over()
                })
            {
                self.sim.crash(host);
                self.sim.start(host);
            }
            errors.push(task.take());
        }
        let details = format!("the recovery does not end: {errors:?}\n{}", self.state());
        self.history().record_violation(CONVERGES, details);
        plans
    }
}

/// What a random disaster has required of the recovery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Outcome {
    MapRebuilt,
    PartitionRebuilt,
    PartitionGivenUp,
    UncommittedTail,
    Resumed,
}

/// Runs random faults, and then loses two or three of the five hosts amid clients, splits and
/// moves. Some lost hosts restart on empty disks at once, and the others return with their old
/// disks after the recovery.
pub(super) fn random_disaster(engine: TestEngine, seed: u64) -> (World, BTreeSet<Outcome>) {
    let (mut world, _) = run_nemesis(engine, seed, 4);
    let mut random = Random::new(seed).stream("disaster", 0);
    world.sim.stop_faults();
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    let mut hosts: Vec<u64> = world.newest_map().hosts().map(|host| host.0).collect();
    hosts.sort_by_cached_key(|_| random.next());
    let (victims, survivors) = hosts.split_at(if random.one_in(3) { 3 } else { 2 });
    world.run_ok_on(survivors[0], async |actor| actor.partitions.ready().await);
    // The survivors' maps fall behind the groups.
    let loss_at = world.sim.now() + Duration::from_millis(random.between(100, 4000));
    for host in survivors.iter().filter(|_| seed % 2 == 1) {
        world.fault_state.replica_faults.set(
            NodeId(*host),
            GroupId::ZERO,
            ReplicaFault::Deaf,
            loss_at,
        );
    }
    world.sim.run_for(loss_at.saturating_sub(world.sim.now()));
    victims.iter().for_each(|host| world.sim.crash(*host));
    let mut lost = Vec::new();
    for host in hosts.iter().copied() {
        match (victims.contains(&host), random.one_in(4)) {
            (true, true) => world.wipe(host),
            (true, false) => lost.push(host),
            (false, true) => world.sim.crash(host),
            (false, false) => {}
        }
    }
    hosts
        .iter()
        .filter(|host| !lost.contains(host))
        .for_each(|host| world.sim.start(*host));
    world.sim.run_for(2 * SECOND);
    let interrupt_after = random
        .one_in(2)
        .then(|| Duration::from_millis(random.between(2000, 4500)));
    let plans = world.recover_with_losses(survivors[0], &lost, interrupt_after);
    lost.iter().for_each(|host| world.sim.start(*host));
    world.sim.run_for(4 * SECOND);
    let sources = || {
        plans
            .iter()
            .flat_map(|plan| &plan.partitions)
            .map(|partition| partition.source)
    };
    let outcomes = [
        (
            Outcome::MapRebuilt,
            plans.iter().any(|plan| plan.map.is_some()),
        ),
        (
            Outcome::PartitionRebuilt,
            sources().any(|source| source.is_some()),
        ),
        (
            Outcome::PartitionGivenUp,
            sources().any(|source| source.is_none()),
        ),
        (
            Outcome::UncommittedTail,
            sources()
                .flatten()
                .any(|source| source.committed < source.last),
        ),
        (
            Outcome::Resumed,
            plans.iter().any(|plan| plan.is_unfinished),
        ),
    ];
    (
        world,
        outcomes
            .into_iter()
            .filter_map(|(outcome, has)| has.then_some(outcome))
            .collect(),
    )
}
