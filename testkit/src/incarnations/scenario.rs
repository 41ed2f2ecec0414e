//! [`Incarnations`]: deletes a group and bootstraps it again, under clients and random faults, and
//! checks the properties meanwhile. Each bootstrap begins an incarnation of the group.

use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId};
use quorate_node::NodeConfig;

use super::service::{Replica, Slot, boot};
use super::world::World;
use super::{Plan, Property};
use crate::Random;
use crate::hosts::{Disk, Fault, Findings, Scenario, Setup, Simulation, Task};
use crate::shared::Shared;

const HOSTS: u64 = 4;
const TICK: Duration = Duration::from_millis(50);
/// Duration of an operator's step after which faults stop.
const FAULTS_MAX: Duration = Duration::from_secs(5);
/// Timeout of an operator's step, from the time at which faults stop.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout of one attempt, after which the operator retries.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The scenario that deletes a group and bootstraps it again.
pub(super) struct Incarnations {
    pub(super) simulation: Simulation<Slot>,
    pub(super) world: Shared<World>,
    /// The stream for the operator's decisions.
    pub(super) rng: Random,
    pub(super) can_add_members: bool,
    /// The stream for clients and faults.
    background: Random,
    /// The mean number of ticks between faults; 0 for a run without faults of machines.
    fault_ticks: u64,
    /// Whether faults have stopped, so that the operator's step can complete.
    is_recovering: bool,
}

impl Incarnations {
    pub(super) fn start<E: Engine, D: Disk>(plan: Plan, disk: impl FnMut(u64) -> D) -> Self {
        let root = Random::new(plan.seed);
        let mut rng = root.stream("operator", 0);
        let mut setup = Setup::new(plan.seed, HOSTS);
        setup.prints_journal = plan.prints_journal;
        setup.fault_duration_max = Duration::from_secs(3);
        let world = Shared::new(World {
            findings: Findings::new(plan.watched_by),
            ..World::default()
        });
        let config = match rng.below(3) {
            0 => NodeConfig::default(),
            1 => NodeConfig::default().snapshot_every_bytes(0),
            _ => NodeConfig::default().snapshot_every_bytes(1 << 10),
        };
        let config = config.compare_interval_min(Duration::from_secs(2));
        let shared = world.clone();
        let program = move |booted| boot::<E, _>(booted, shared.clone(), config.clone());
        Self {
            simulation: Simulation::new(setup, disk, program),
            world,
            // The mean number of steps between two faults. 0 means no faults.
            fault_ticks: rng.choose([0, 15, 40, 100]),
            is_recovering: false,
            rng,
            can_add_members: E::CAPABILITIES.membership_change,
            background: root.stream("background", 0),
        }
    }

    /// Returns the replica that runs on `host`.
    pub(super) fn replica(&self, host: NodeId) -> Option<Replica> {
        self.simulation.app(host)?.lock().clone()
    }

    /// Spawns a request at the replica on a host. The result is `false` if no replica runs there.
    pub(super) fn spawn<F: Future<Output = bool> + Send + 'static>(
        &mut self,
        host: NodeId,
        request: impl FnOnce(Replica, Shared<World>) -> F + Send + 'static,
    ) -> Task<bool> {
        let world = self.world.clone();
        self.simulation
            .spawn(host, move |slot, process| async move {
                let Some(replica) = slot.lock().clone() else {
                    return false;
                };
                process
                    .timeout(ATTEMPT_TIMEOUT, request(replica, world))
                    .await
                    == Some(true)
            })
    }

    /// Runs for a random time of up to `millis_max` milliseconds.
    pub(super) fn run_for_up_to(&mut self, millis_max: u64) {
        let ticks = self.rng.below(millis_max).div_ceil(TICK.as_millis() as u64);
        (0..ticks).for_each(|_| self.run_for(TICK));
    }

    /// Runs until the operator's step is done.
    pub(super) fn until(&mut self, step: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        self.simulation
            .log(format_args!("the operator waits until {step}"));
        if is_done(self) || self.run_until(FAULTS_MAX, &mut is_done) {
            return;
        }
        self.simulation.stop_faults();
        self.is_recovering = true;
        if !self.run_until(STEP_TIMEOUT, is_done) {
            let what = format!("timed out waiting until {step}");
            self.world
                .lock()
                .findings
                .violate(Property::Progress, &what);
            self.fail(&what);
        }
        self.is_recovering = false;
    }

    /// Repeats a request at random hosts of `hosts` until it succeeds.
    pub(super) fn retry<F: Future<Output = bool> + Send + 'static>(
        &mut self,
        step: &str,
        hosts: &[NodeId],
        request: impl FnOnce(Replica, Shared<World>) -> F + Clone + Send + 'static,
    ) {
        let mut attempt: Option<Task<bool>> = None;
        self.until(step, |scenario| {
            if attempt.as_ref().is_some_and(|task| !task.is_over()) {
                return false;
            }
            if attempt.take().and_then(|task| task.take()) == Some(true) {
                return true;
            }
            let host = scenario.rng.pick(hosts).copied();
            attempt = host.map(|host| scenario.spawn(host, request.clone()));
            false
        });
    }

    /// In runs with faults, sometimes cuts a machine's power during one of its next writes.
    pub(super) fn maybe_crash(&mut self, host: NodeId) {
        if self.fault_ticks > 0 && self.rng.one_in(3) {
            self.world.lock().findings.count("crashes at a bootstrap");
            self.simulation.inject_at(host, Fault::Crash);
        }
    }

    /// Fails the run, with the status of each replica.
    fn fail(&self, what: &str) -> ! {
        for replica in self
            .simulation
            .nodes()
            .into_iter()
            .filter_map(|host| self.replica(host))
        {
            self.simulation
                .log(format_args!("{:?}", replica.node.status()));
        }
        self.simulation.fail(what)
    }

    /// Checks that no member has recorded the store of a replica with an old log.
    fn check_memberships(&self) {
        let mut world = self.world.lock();
        let current = world.incarnation();
        let Some((&stale, _)) = world
            .placements
            .iter()
            .find(|(_, placement)| placement.incarnation != current)
        else {
            return;
        };
        let replicas = self
            .simulation
            .nodes()
            .into_iter()
            .filter_map(|host| self.replica(host));
        for replica in replicas.filter(|replica| replica.incarnation == current) {
            if replica
                .node
                .watch()
                .borrow()
                .membership
                .store(stale)
                .is_some()
            {
                let what = format!("has recorded the old log of node {stale} as a member's");
                world.report(replica.node.id(), Err((Property::Isolation, what)));
            }
        }
    }
}

impl Scenario for Incarnations {
    type App = Slot;

    fn simulation(&mut self) -> &mut Simulation<Slot> {
        &mut self.simulation
    }

    fn poll_interval(&self) -> Duration {
        TICK
    }

    fn step(&mut self) {
        if !self.is_recovering && self.background.one_in(self.fault_ticks) {
            self.simulation.inject(self.background.choose(Fault::BASIC));
        }
        let host = NodeId(self.background.between(1, HOSTS));
        let clients = self.world.lock().clients.len() as u64;
        let client = self.background.below(clients) as usize;
        // Of six steps, one reads, two write, one consumes changes, and two are idle.
        match self.background.below(6) {
            0 => drop(self.spawn(host, Replica::read)),
            1 | 2 if clients > 0 => drop(self.spawn(host, move |replica, world| async move {
                let is_current = replica.incarnation == world.lock().incarnation();
                is_current && replica.request(world, client).await
            })),
            3 => drop(self.spawn(host, Replica::consume)),
            _ => {}
        }
    }

    fn check(&mut self) {
        self.check_memberships();
        let violation = self.world.lock().findings.violations().first().cloned();
        if let Some((property, what)) = violation {
            self.fail(&format!("\"{property}\" is violated: {what}"));
        }
    }
}
