//! Simulation of the bootstrap protocol under message loss, delay, duplication, partitions, wrong
//! gossip views and restarts.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// A simulated machine.
struct Simulated {
    bootstrap: Bootstrap,
    /// The start time on the machine's own clock, which may be wrong.
    started_at: u64,
    /// The state that survives a restart.
    saved: (Vote, Option<InitialMembers>),
}

struct Simulation {
    rng: StdRng,
    expected: usize,
    machines: Vec<Simulated>,
    in_flight: Vec<(Duration, MachineId, MachineId, Message)>,
    now: Duration,
    /// Minimum message delay.
    delay: Duration,
}

const STEP: Duration = Duration::from_millis(10);

impl Simulation {
    fn new(seed: u64, machines: usize, expected: usize) -> Self {
        let new = |machine| {
            Bootstrap::new(
                MachineId(machine),
                expected,
                expected,
                Vote::default(),
                None,
            )
        };
        let mut rng = StdRng::seed_from_u64(seed);
        let machines = (0..machines as u64).map(|at| Simulated {
            bootstrap: new(at),
            started_at: rng.random_range(0..4),
            saved: Default::default(),
        });
        let machines = machines.collect();
        Self {
            rng,
            expected,
            machines,
            in_flight: Vec::new(),
            now: Duration::ZERO,
            delay: Duration::ZERO,
        }
    }

    /// Returns a gossip view of the machines for which `is_visible` is true, with the machines in
    /// `seeds` as seeds.
    fn view(&self, is_visible: impl Fn(u64) -> bool, seeds: &[u64]) -> View {
        let seen: Vec<u64> = (0..self.machines.len() as u64)
            .filter(|machine| is_visible(*machine))
            .collect();
        let candidate = |machine: &u64| Candidate {
            started_at: self.machines[*machine as usize].started_at,
            machine: MachineId(*machine),
            address: format!("m{machine}:1"),
            zone: None,
        };
        let candidates = seen.iter().map(candidate).collect();
        let names: Vec<&[u64]> = seeds.chunks(1).collect();
        View {
            candidates,
            learners: Vec::new(),
            seeds: crate::seeds::tests::seeds(&names, |machine| seen.contains(&machine)),
        }
    }

    fn restart(&mut self, at: usize) {
        let (vote, decided) = self.machines[at].saved.clone();
        self.machines[at].bootstrap = Bootstrap::new(
            MachineId(at as u64),
            self.expected,
            self.expected,
            vote,
            decided,
        );
    }

    fn send(&mut self, from: usize, outbox: Outbox, loss: f64) {
        let Simulated {
            bootstrap, saved, ..
        } = &mut self.machines[from];
        *saved = (bootstrap.vote().clone(), bootstrap.decided().cloned());
        for (to, message) in outbox {
            for _ in 0..=usize::from(self.rng.random_bool(0.1)) {
                if !self.rng.random_bool(loss) {
                    let late = self.delay + Duration::from_millis(self.rng.random_range(1..400));
                    self.in_flight.push((
                        self.now + late,
                        MachineId(from as u64),
                        to,
                        message.clone(),
                    ));
                }
            }
        }
    }

    /// Runs for `time`. Machines reach only machines on the same `side` of a partition. `faults` is
    /// the fault probability.
    fn run(&mut self, time: Duration, seeds: &[u64], side: impl Fn(u64) -> usize, faults: f64) {
        let end = self.now + time;
        while self.now < end {
            self.now += STEP;
            for at in 0..self.machines.len() {
                if self.rng.random_bool(faults / 50.0) {
                    self.restart(at);
                }
                let is_view_wrong = self.rng.random_bool(faults);
                let hidden = self.rng.random_range(0..self.machines.len() as u64);
                let seen = |machine| {
                    side(machine) == side(at as u64) && (!is_view_wrong || machine != hidden)
                };
                let view = self.view(seen, seeds);
                let random = self.rng.random();
                let outbox = self.machines[at].bootstrap.tick(self.now, &view, random);
                self.send(at, outbox, faults);
            }
            let (due, later) = std::mem::take(&mut self.in_flight)
                .into_iter()
                .partition(|(at, ..)| *at <= self.now);
            self.in_flight = later;
            let due: Vec<(Duration, MachineId, MachineId, Message)> = due;
            for (_, from, to, message) in due
                .into_iter()
                .filter(|(_, from, to, _)| side(from.0) == side(to.0))
            {
                let random = self.rng.random();
                let outbox = self.machines[to.0 as usize]
                    .bootstrap
                    .receive(from, message, random);
                self.send(to.0 as usize, outbox, faults);
            }
        }
    }

    /// Returns the distinct decided values.
    fn clusters(&self) -> Vec<&InitialMembers> {
        let mut clusters: Vec<_> = self
            .machines
            .iter()
            .filter_map(|machine| machine.bootstrap.decided())
            .collect();
        clusters.sort_by_key(|members| members.cluster);
        clusters.dedup();
        clusters
    }
}

#[test]
fn bootstrap_under_faults_decides_one_cluster() {
    for seed in 0..150 {
        let (machines, expected) = [(3, 3), (5, 3), (6, 3), (5, 5), (9, 3)][seed as usize % 5];
        let mut simulation = Simulation::new(seed, machines, expected);
        let seeds = [0, 1, 2];
        for _ in 0..4 {
            let cut = simulation.rng.random_range(0..machines as u64);
            simulation.run(
                Duration::from_secs(1),
                &seeds,
                |machine| usize::from(machine < cut),
                0.2,
            );
            assert!(
                simulation.clusters().len() <= 1,
                "seed {seed}: {:?}",
                simulation.clusters()
            );
        }
        simulation.run(Duration::from_secs(20), &seeds, |_| 0, 0.0);
        let clusters = simulation.clusters();
        assert_eq!(clusters.len(), 1, "seed {seed}");
        assert_eq!(clusters[0].members.len(), expected, "seed {seed}");
    }
}

#[test]
fn bootstrap_waits_until_every_seed_responds() {
    for seed in 0..20 {
        let mut simulation = Simulation::new(seed, 6, 3);
        let seeds = [0, 1, 5];
        let time = Duration::from_secs(10);
        simulation.run(time, &seeds, |machine| usize::from(machine < 3), 0.0);
        assert_eq!(simulation.clusters().len(), 0, "seed 5 may have data");
        simulation.run(time, &seeds, |_| 0, 0.0);
        assert_eq!(simulation.clusters().len(), 1);
    }
}

#[test]
fn simulation_with_disjoint_quorums_detects_two_clusters() {
    let cluster_count = |seed| {
        let mut simulation = Simulation::new(seed, 6, 3);
        // An empty seed list.
        simulation.run(
            Duration::from_secs(5),
            &[],
            |machine| usize::from(machine < 3),
            0.0,
        );
        simulation.clusters().len()
    };
    assert_eq!(cluster_count(1), 0, "an empty seed list has no majority");
    let mut simulation = Simulation::new(1, 6, 3);
    for half in [0, 1] {
        let seeds = if half == 0 { [3] } else { [0] };
        simulation.run(
            Duration::from_secs(5),
            &seeds,
            |machine| usize::from(machine < 3),
            0.0,
        );
    }
    assert_eq!(
        simulation.clusters().len(),
        2,
        "machines with different lists of seeds are not distinguished"
    );
}

#[test]
fn bootstrap_with_high_latency_completes() {
    let mut simulation = Simulation::new(1, 3, 3);
    simulation.delay = Duration::from_secs(3);
    simulation.run(Duration::from_secs(60), &[0, 1, 2], |_| 0, 0.0);
    assert_eq!(simulation.clusters().len(), 1);
}

#[test]
fn acceptor_restarted_keeps_its_promise() {
    let mut machine = Bootstrap::new(MachineId(1), 3, 5, Vote::default(), None);
    let ballot = |round| Ballot {
        round,
        machine: MachineId(2),
    };
    assert_eq!(
        machine.receive(MachineId(2), Message::Prepare(ballot(5)), 0),
        [(MachineId(2), Message::Promise(ballot(5), None))]
    );
    let vote = machine.vote().clone();
    let mut restarted = Bootstrap::new(MachineId(1), 3, 5, vote, None);
    let outdated = [(MachineId(3), Message::Outdated(ballot(5)))];
    assert_eq!(
        restarted.receive(MachineId(3), Message::Prepare(ballot(4)), 0),
        outdated
    );
    assert_eq!(
        restarted.receive(
            MachineId(3),
            Message::Accept(ballot(4), InitialMembers::default()),
            0
        ),
        outdated
    );
}
