//! [`run`]: random clients and random faults, followed by a phase without faults in which all
//! groups must recover.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Engine, GroupId};
use quorate_node::ReadLevel;

use super::cluster::Cluster;
use super::plan::Plan;
use super::property::Property;
use crate::Random;
use crate::hosts::{Disk, Fault, Scenario};
use crate::recording::Recording;

/// Statistics of a run in which all properties held.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Report {
    /// See [`Simulation::digest`](crate::hosts::Simulation::digest).
    pub digest: u64,
    /// Simulated duration of the run.
    pub simulated: Duration,
    /// Number of hits of each coverage mark.
    pub counts: BTreeMap<&'static str, u64>,
}

/// The failure of a run: a violated property or a panic.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Failed {
    /// The violated property, or `None` after a panic.
    pub property: Option<Property>,
    /// The group in which the property was violated, if the violation concerns a single group.
    pub group: Option<GroupId>,
    /// The seed, the observed state, and the last lines of the journal.
    pub what: String,
}

/// Runs a plan on engine `E`. `disk` creates each machine's disk from a seed.
///
/// # Errors
/// The first violation or panic.
pub fn run<E: Engine, D: Disk>(
    plan: &Plan,
    disk: impl FnMut(u64) -> D,
    options: E::Options,
) -> Result<Report, Failed> {
    Cluster::<E>::start(plan.clone(), disk, options).run_plan()
}

/// Runs a plan as [`run`] does, and records it into `recording`. Returns the result of the run, and
/// the recording.
///
/// The lanes of the nodes show the roles and commits of `group`. For a failed run, pass
/// [`Failed::group`]. `None` selects the plan's first group.
pub fn run_recorded<E: Engine, D: Disk>(
    plan: &Plan,
    disk: impl FnMut(u64) -> D,
    options: E::Options,
    group: Option<GroupId>,
    recording: Recording,
) -> (Result<Report, Failed>, Recording) {
    let mut cluster = Cluster::<E>::start(plan.clone(), disk, options);
    cluster.start_recording(
        group
            .or(plan.groups.keys().next().copied())
            .unwrap_or(GroupId::ZERO),
        recording,
    );
    let result = cluster.run_plan();
    (
        result,
        cluster.simulation.take_recording().unwrap_or_default(),
    )
}

/// Rate of long faults, during which no other fault begins. The liveness properties need such a
/// stable period to detect a violation.
const LONG_FAULT_ONE_IN: u64 = 6;
/// Duration of a long fault, in election timeouts.
const LONG_FAULT_TIMEOUTS: u32 = 4;

/// A period of constant load on one group.
#[derive(Clone, Copy, Default)]
struct LoadPeriod {
    until: Duration,
    /// The clients send a request in one out of this many rounds. Zero means that the group is
    /// idle.
    request_one_in: u64,
    padding_bytes_max: u64,
}

impl LoadPeriod {
    fn drawn(now: Duration, rng: &mut Random) -> Self {
        let (request_one_in, millis_max) = rng.choose([
            (0, 4000),   // idle
            (0, 15_000), // idle for long
            (1, 500),    // a burst
            (4, 2000),   // steady load
            (50, 6000),  // rare requests
        ]);
        let until = now + Duration::from_millis(rng.below(millis_max));
        Self {
            until,
            request_one_in,
            padding_bytes_max: rng.choose([8, 300, 3000]),
        }
    }
}

/// Draws the time until the next fault, which is about `mean` on average. One in five intervals is
/// 32 times shorter, so that some faults follow each other closely.
fn draw_fault_interval(mean: Duration, rng: &mut Random) -> Duration {
    let micros = rng.below(mean.as_micros() as u64 * 5 / 2);
    let divisor = rng.choose([1, 1, 1, 1, 32]);
    Duration::from_micros(micros / divisor)
}

impl<E: Engine> Cluster<E> {
    fn run_plan(&mut self) -> Result<Report, Failed> {
        self.run_phases(Self::run_fault_phase)
    }

    /// Runs `fault_phase`, and then the recovery phase.
    pub(super) fn run_phases(
        &mut self,
        fault_phase: impl FnOnce(&mut Self),
    ) -> Result<Report, Failed> {
        let result = self.run(|cluster| {
            fault_phase(cluster);
            cluster.finish();
        });
        let simulated = self.simulation.now();
        let state = self.state.lock();
        let property = state
            .findings
            .violations()
            .first()
            .map(|(property, _)| *property);
        match result {
            Ok(digest) => Ok(Report {
                digest,
                simulated,
                counts: state.findings.counts().clone(),
            }),
            Err(what) => Err(Failed {
                property,
                group: state.violation_group,
                what,
            }),
        }
    }

    /// Runs clients and injects faults for the plan's duration.
    ///
    /// Each group's clients and each fault have their own random stream. Removing a group or
    /// skipping a fault thus changes neither the load on the other groups nor the times of the
    /// other faults, which lets [`shrink`](super::shrink) keep a failure.
    fn run_fault_phase(&mut self) {
        let root = Random::new(self.plan.setup.seed);
        let rounds = &mut root.stream("rounds", 0);
        let faults = &mut root.stream("storm", 0); // the name is part of every seed
        let mut loads = BTreeMap::<GroupId, (LoadPeriod, Random)>::new();
        let mut fault_at = Duration::from_millis(faults.below(3000));
        while self.simulation.now() < self.plan.duration {
            let now = self.simulation.now();
            for group in self.groups() {
                let new_load = || {
                    (
                        LoadPeriod::default(),
                        root.stream("clients", group.0.into()),
                    )
                };
                let (period, clients) = loads.entry(group).or_insert_with(new_load);
                if period.until <= now {
                    *period = LoadPeriod::drawn(now, clients);
                }
                if clients.one_in(period.request_one_in) {
                    self.request(group, *period, clients);
                }
            }
            if fault_at <= now {
                let is_long = faults.one_in(LONG_FAULT_ONE_IN);
                if let Some(mut rng) = self.simulation.admit_fault(faults) {
                    self.inject_random_fault(is_long, &mut rng);
                }
                let interval = draw_fault_interval(self.plan.fault_interval, faults);
                fault_at = now
                    + if is_long {
                        self.timeout * LONG_FAULT_TIMEOUTS
                    } else {
                        interval
                    };
                if is_long && faults.one_in(2) {
                    let idle = LoadPeriod {
                        until: now + self.timeout * 3 / 2,
                        ..LoadPeriod::default()
                    };
                    loads.values_mut().for_each(|(period, _)| *period = idle);
                }
            }
            let round = self.plan.poll_interval.as_micros() as u64;
            self.run_for(Duration::from_micros(rounds.between(round / 2, round)));
        }
    }

    fn request(&mut self, group: GroupId, period: LoadPeriod, rng: &mut Random) {
        let members = self.members(group);
        let Some(&node) = rng.pick(&members) else {
            return;
        };
        // `None` is a write.
        let level = rng.choose([
            None,
            None,
            Some(ReadLevel::Linearizable),
            Some(ReadLevel::Lease),
        ]);
        let bytes = rng.below(period.padding_bytes_max) as usize;
        let wait = Duration::from_micros(rng.below(self.plan.poll_interval.as_micros() as u64));
        self.simulation
            .spawn(node, move |service, process| async move {
                process.sleep(wait).await;
                match level {
                    Some(level) => service.read(group, level).await,
                    None => service.write(group, bytes).await,
                }
            });
    }

    fn inject_random_fault(&mut self, is_long: bool, rng: &mut Random) {
        let millis = rng.of_any_magnitude(self.plan.setup.fault_duration_max.as_millis() as u64, 4);
        let duration = if is_long {
            self.timeout * LONG_FAULT_TIMEOUTS
        } else {
            Duration::from_millis(millis)
        };
        let machine_faults = &self.plan.faults;
        let group_faults = &self.plan.group_faults;
        let drawn = rng.below((machine_faults.len() + group_faults.len()) as u64) as usize;
        if let Some(&fault) = machine_faults.get(drawn) {
            let node = rng.between(1, self.plan.setup.nodes);
            self.simulation.inject_for(node, fault, duration);
            // The fault may end before the checkers' next poll.
            self.leaderships
                .values_mut()
                .for_each(super::leadership::Leadership::reset_timers);
            let affects_writes = matches!(
                fault,
                Fault::Crash | Fault::Kill | Fault::Blackout | Fault::DiskError | Fault::DiskFull
            );
            if affects_writes && !rng.one_in(3) {
                self.write_everywhere(rng);
            }
        } else if let Some(&fault) = group_faults.get(drawn - machine_faults.len()) {
            self.inject(fault, duration, rng);
        }
    }

    /// Starts a write on every member of every group, so that a disk fault hits the batches of
    /// several groups.
    fn write_everywhere(&mut self, rng: &mut Random) {
        for group in self.groups() {
            for node in self.members(group) {
                let bytes = rng.below(2000) as usize;
                self.simulation.spawn(node, move |service, _| async move {
                    service.write(group, bytes).await
                });
            }
        }
    }
}
