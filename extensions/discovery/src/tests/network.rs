//! [`Network`]: a simulation of machines with packet loss, delay, duplication, partitions and clock
//! drift.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::agent::{Agent, Location};
use crate::autopilot::{Autopilot, PresenceTracker};
use crate::datagram::Datagram;
use crate::machine::MachineId;
use crate::policy::Policy;
use crate::profile::Profile;
use crate::seeds::Seeds;
use crate::state_file::State;
use crate::tests::log::Log;

const LOSS: f64 = 0.1;
/// Maximum clock drift, as a fraction of real time.
pub(super) const DRIFT: f64 = 0.02;
const SEEDS: usize = 3;
const VOTERS_MAX: usize = 7;

/// A running machine.
pub(super) struct Process {
    pub(super) agent: Agent,
    pub(super) autopilot: Autopilot,
    pub(super) presence: PresenceTracker,
    /// Addresses that the node dials in addition to the addresses in the membership.
    pub(super) hints: BTreeMap<u64, String>,
    /// Time of the autopilot's next poll, in simulation time.
    pub(super) polls_at: Duration,
    /// The machine's side of a network partition.
    pub(super) side: bool,
    started: Duration,
    rate: f64,
    /// Time of the agent's next timer, in simulation time.
    wakes_at: Duration,
}

impl Process {
    /// Converts simulation time to the machine's monotonic clock.
    pub(super) fn clock(&self, now: Duration) -> Duration {
        now.saturating_sub(self.started).mul_f64(self.rate)
    }

    pub(super) fn node(&self) -> Option<u64> {
        self.agent.gossip().me().node
    }
}

/// The simulation: the machines, the datagrams in flight and the modelled membership.
pub(super) struct Network {
    pub(super) rng: StdRng,
    pub(super) now: Duration,
    /// The running machines, by address index. The first addresses are the seeds.
    pub(super) processes: BTreeMap<usize, Process>,
    pub(super) log: Log,
    pub(super) policy: Policy,
    pub(super) delay_max: Duration,
    /// All delivered datagrams, if recording is enabled.
    pub(super) traffic: Option<Vec<Datagram>>,
    /// The profile of the machines that start next.
    pub(super) profile: Profile,
    in_flight: BTreeMap<(Duration, u64), (usize, usize, Datagram)>,
    pub(super) sent_count: u64,
}

/// Returns the UDP address of the machine with the address index `at`.
pub(super) fn endpoint(at: usize) -> SocketAddr {
    ([10, 0, 0, 1], at as u16 + 1).into()
}

impl Network {
    pub(super) fn new(seed: u64, expected: usize, replace_after: Option<Duration>) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            processes: BTreeMap::new(),
            log: Log::default(),
            policy: Policy {
                voters: expected.min(VOTERS_MAX),
                replace_after,
                follows_moves: true,
                rejoins_if_empty: false,
            },
            delay_max: Duration::from_millis(10),
            traffic: None,
            profile: Profile::new(expected, expected.min(VOTERS_MAX)),
            in_flight: BTreeMap::new(),
            sent_count: 0,
        }
    }

    /// Starts a machine at the address index `at`, from a saved state or as a new machine.
    pub(super) fn start(&mut self, at: usize, state: Option<State>) {
        self.start_with(at, state, self.profile.clone());
    }

    /// Starts a machine with its own settings.
    pub(super) fn start_with(&mut self, at: usize, state: Option<State>, profile: Profile) {
        let policy = Policy {
            voters: profile.voters,
            ..self.policy
        };
        let state = state.unwrap_or_else(|| State {
            machine: MachineId(self.rng.random()),
            ..State::default()
        });
        // Wall clocks are off by up to an hour.
        let started_at = self.now.as_millis() as u64 + self.rng.random_range(0..3_600_000);
        let location = Location {
            endpoint: endpoint(at),
            address: endpoint(at).to_string(),
            started_at,
        };
        let mut seeds = Seeds::new(SEEDS);
        (0..SEEDS).for_each(|seed| seeds.resolve(seed, vec![endpoint(seed)]));
        let state = State {
            start: state.start + 1,
            ..state
        };
        let rng = StdRng::seed_from_u64(self.rng.random());
        let process = Process {
            agent: Agent::new(state, location, seeds, profile, policy, rng),
            autopilot: Autopilot::new(policy),
            presence: PresenceTracker::new(self.policy.replace_after),
            hints: BTreeMap::new(),
            polls_at: self.now,
            side: false,
            started: self.now,
            rate: 1.0 + self.rng.random_range(-DRIFT..DRIFT),
            wakes_at: self.now,
        };
        assert!(
            self.processes.insert(at, process).is_none(),
            "two machines at one address"
        );
    }

    /// Kills a machine, and returns its saved state.
    pub(super) fn kill(&mut self, at: usize) -> State {
        self.processes.remove(&at).unwrap().agent.state().clone()
    }

    pub(super) fn run(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Runs until `condition` holds, and returns the elapsed time. Returns `None` after `time_max`.
    pub(super) fn run_until(
        &mut self,
        time_max: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let began = self.now;
        let end = self.now + time_max;
        while !condition(self) {
            let arrives_at = self
                .in_flight
                .first_key_value()
                .map_or(Duration::MAX, |((at, _), _)| *at);
            let due = self
                .processes
                .iter()
                .map(|(at, it)| (it.wakes_at.min(it.polls_at), *at))
                .min();
            let (due_at, at) = due.unwrap_or((Duration::MAX, 0));
            self.now = self.now.max(arrives_at.min(due_at).min(end));
            if self.now == end {
                return None;
            }
            if arrives_at <= due_at {
                self.deliver();
            } else {
                self.wake(at);
            }
        }
        Some(self.now.saturating_sub(began))
    }

    fn deliver(&mut self) {
        let (_, (from, to, datagram)) = self.in_flight.pop_first().unwrap();
        let side = self.processes.get(&from).map(|sender| sender.side);
        let Some(process) = self
            .processes
            .get_mut(&to)
            .filter(|it| side.is_none_or(|side| side == it.side))
        else {
            return;
        };
        self.traffic
            .iter_mut()
            .for_each(|traffic| traffic.push(datagram.clone()));
        process
            .agent
            .receive(process.clock(self.now), endpoint(from), datagram);
        for (requester, request) in process.agent.take_requests() {
            let outcome = self.admit(to, &request);
            self.processes
                .get_mut(&to)
                .unwrap()
                .agent
                .respond(requester, request.machine, outcome);
        }
        self.send(to);
    }

    fn wake(&mut self, at: usize) {
        let process = self.processes.get_mut(&at).unwrap();
        if process.wakes_at <= self.now {
            process.agent.advance(process.clock(self.now));
        } else {
            self.poll(at);
        }
        self.send(at);
    }

    pub(super) fn send(&mut self, from: usize) {
        let process = self.processes.get_mut(&from).unwrap();
        let rounding = Duration::from_micros(1);
        process.wakes_at =
            process.started + process.agent.wakes_at().div_f64(process.rate) + rounding;
        for (to, datagram) in process.agent.take_outbox() {
            let copies =
                usize::from(!self.rng.random_bool(LOSS)) << u8::from(self.rng.random_bool(0.01));
            for datagram in std::iter::repeat_n(datagram, copies) {
                let arrives_at = self.now + self.delay_max.mul_f64(self.rng.random());
                self.sent_count += 1;
                self.in_flight.insert(
                    (arrives_at, self.sent_count),
                    (from, usize::from(to.port()) - 1, datagram),
                );
            }
        }
    }
}
