//! [`Simulation`]: machines, a network and virtual time, and the loop that moves them.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::rc::Rc;
use std::time::Duration;

use consensus_api::NodeId;
use tokio::task::JoinHandle;

use super::agenda::{Agenda, Event};
use super::clock::SimulatedClock;
use super::disk::Disk;
use super::executor::Executor;
use super::machine::{Boot, BootError, End, Installed, Machine, Running};
use super::network::{Network, SimulatedTransport, Traffic};
use super::process::Process;
use super::setup::{Setup, draw};
use crate::Random;
use crate::shared::Shared;

/// How long a supervisor waits before it starts a process that has exited.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// So many lines of the journal come with a failure.
const FAILURE_LINES_MAX: usize = 40;

/// Processes on machines of their own, in one thread and in virtual time. `A` is what a process's program returns once it has started.
///
/// Nothing happens between calls. A method that takes a node panics if the simulation has no such machine.
pub struct Simulation<A> {
    pub(super) setup: Setup,
    pub(super) agenda: Shared<Agenda>,
    pub(super) network: Shared<Network>,
    pub(super) machines: BTreeMap<NodeId, Machine<A>>,
    /// For the faults that it draws.
    pub(super) chance: Random,
    turns: Random,
}

/// Work that was spawned on a process.
#[derive(Debug)]
pub struct Task<T> {
    result: Shared<Option<T>>,
    handle: Option<JoinHandle<()>>,
}

impl<T> Task<T> {
    /// Whether it is done, has died with its process, or found none.
    pub fn is_over(&self) -> bool {
        self.handle.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Its result, once.
    pub fn take(&self) -> Option<T> {
        self.result.lock().take()
    }
}

impl<A: Clone + Send + 'static> Simulation<A> {
    /// Gives each machine the disk that `disk` makes from a seed, and starts `program` on all.
    ///
    /// The program runs at every start of a process, within its runtime. What it returns is kept for as long as the process lives. If it
    /// returns an error, the process [exits](Process::exit).
    pub fn new<D, P, F>(setup: Setup, mut disk: impl FnMut(u64) -> D, program: P) -> Self
    where
        D: Disk,
        P: Fn(Boot<D::Storage>) -> F + 'static,
        F: Future<Output = Result<A, BootError>> + Send + 'static,
    {
        let (root, program) = (Random::new(setup.seed), Rc::new(program));
        let nodes: Vec<NodeId> = (1..=setup.nodes).map(NodeId).collect();
        let agenda = Shared::<Agenda>::default();
        agenda.lock().tells = setup.tells;
        let network = Network::new(agenda.clone(), &nodes, setup.weather.clone(), root.stream("network", 0));
        let machine = |node: &NodeId| {
            let mut chance = root.stream("machine", node.0);
            let installed = Installed { disk: disk(chance.next()), program: program.clone() };
            (*node, Machine::new(Box::new(installed), &setup, &mut chance))
        };
        let machines = nodes.iter().map(machine).collect();
        let (chance, turns) = (root.stream("faults", 0), root.stream("turns", 0));
        let mut simulation = Self { setup, agenda, network: Shared::new(network), machines, chance, turns };
        nodes.into_iter().for_each(|node| simulation.start(node));
        simulation
    }

    /// The seed of the run.
    pub const fn seed(&self) -> u64 {
        self.setup.seed
    }

    /// All machines.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    /// True time since the start.
    pub fn now(&self) -> Duration {
        self.agenda.lock().now
    }

    /// What a process's program returned. `None` while the machine is down, or the program has not returned.
    pub fn app(&self, node: impl Into<NodeId>) -> Option<A> {
        self.machines.get(&node.into())?.running.as_ref()?.app.lock().clone()
    }

    /// The process on a machine, unless it is down.
    pub fn process(&self, node: impl Into<NodeId>) -> Option<Process> {
        Some(self.machines.get(&node.into())?.running.as_ref()?.process.clone())
    }

    /// What the processes have sent so far.
    pub fn traffic(&self) -> Traffic {
        self.network.lock().traffic
    }

    /// A hash of all that has happened: the time of each event, and what each frame says. Equal seeds give equal digests.
    pub fn digest(&self) -> u64 {
        self.agenda.lock().digest()
    }

    /// The latest faults, starts and exits, and what was told, a line each.
    pub fn journal(&self) -> String {
        self.agenda.lock().journal(usize::MAX)
    }

    /// Writes a line into the journal.
    pub fn tell(&self, what: impl Display) {
        let line = what.to_string();
        self.agenda.lock().tell(line);
    }

    /// Fails the run: panics with the seed, the time and the end of the journal.
    #[track_caller]
    pub fn fail(&self, what: impl Display) -> ! {
        let journal = self.agenda.lock().journal(FAILURE_LINES_MAX);
        panic!("seed {} at {:.6} s: {what}\n{journal}", self.seed(), self.now().as_secs_f64())
    }

    /// Lets so much time pass.
    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now().saturating_add(duration);
        while self.step(end) {}
    }

    /// Lets time pass until `holds`, which is asked after every event, but for no longer than `limit`. Returns whether it holds.
    pub fn run_until(&mut self, limit: Duration, mut holds: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now().saturating_add(limit);
        while !holds(self) {
            if !self.step(end) {
                return holds(self);
            }
        }
        true
    }

    /// Spawns a task on a process. It begins once the program has returned, and dies with the process.
    pub fn spawn<T, F>(
        &mut self,
        node: impl Into<NodeId>,
        work: impl FnOnce(A, Process) -> F + Send + 'static,
    ) -> Task<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let result = Shared::new(None);
        let handle = self.machine(node.into()).running.as_ref().map(|running| {
            let (app, process, result) = (running.app.clone(), running.process.clone(), result.clone());
            running.executor.handle().spawn(async move {
                let app = loop {
                    let started = app.lock().clone();
                    match started {
                        Some(app) => break app,
                        None => process.sleep(Duration::from_millis(1)).await,
                    }
                };
                let done = work(app, process).await;
                *result.lock() = Some(done);
            })
        });
        Task { result, handle }
    }

    /// Spawns a task and lets time pass until it is over. `None` if the process is down or dies. Fails the run after [`Setup::patience`].
    #[track_caller]
    pub fn call<T, F>(
        &mut self,
        node: impl Into<NodeId>,
        work: impl FnOnce(A, Process) -> F + Send + 'static,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (node, patience) = (node.into(), self.setup.patience);
        let task = self.spawn(node, work);
        if !self.run_until(patience, |_| task.is_over()) {
            self.fail(format!("a call on node {node} has not ended within {patience:?}"));
        }
        task.take()
    }

    /// Starts a machine's process, unless it runs.
    pub fn start(&mut self, node: impl Into<NodeId>) {
        let node = node.into();
        if self.machine(node).running.is_some() {
            return;
        }
        self.tell(format_args!("node {node} starts"));
        let (setup, agenda, network) = (self.setup.clone(), self.agenda.clone(), self.network.clone());
        let (now, machine) = (self.now(), self.machine(node));
        let struck_until = machine.condition.lock().struck_until;
        machine.condition.lock().is_struck = now < struck_until;
        machine.lives += 1;
        let (life, turn) = (machine.lives, Shared::default());
        let mut chance = Random::new(setup.seed).stream("process", node.0).stream("life", life);
        let parts = (agenda.clone(), machine.wall.clone(), turn.clone());
        let clock = SimulatedClock::new(parts, setup.drift_ppm_max, &mut chance);
        let condition = machine.condition.clone();
        let process = Process { node, life, chance, clock, agenda, condition, exit: Shared::default() };
        let (executor, app) = (Executor::new(turn), Shared::new(None));
        let within = executor.handle().enter();
        let transport = SimulatedTransport { network, node, life };
        let starting = machine.installation.boot(process.clone(), transport, &setup);
        let (exits, started) = (process.clone(), app.clone());
        tokio::spawn(async move {
            match async { starting?.await }.await {
                Ok(app) => *started.lock() = Some(app),
                Err(error) => exits.exit(format_args!("it cannot start: {error}")),
            }
        });
        drop(within);
        machine.running = Some(Running { process, app, executor, paused_until: Duration::ZERO, doom: None });
    }

    #[track_caller]
    pub(super) fn machine(&mut self, node: NodeId) -> &mut Machine<A> {
        let nodes = self.setup.nodes;
        self.machines.get_mut(&node).unwrap_or_else(|| panic!("there is no node {node}: use 1 to {nodes}"))
    }

    /// Ends a machine's process at once, and plans its next start.
    pub(super) fn end(&mut self, node: NodeId, end: End, down_for: Option<Duration>) {
        let how = if end == End::Kill { "is killed" } else { "loses power" };
        self.tell(format_args!("node {node} {how}"));
        // Network and disk first: whatever the tasks do while they are dropped must have no effect.
        self.network.lock().close_port(node, end == End::PowerLoss);
        let machine = self.machine(node);
        machine.installation.end(end);
        machine.running = None;
        machine.condition.lock().is_doomed = false;
        let after_life = machine.lives;
        if let Some(wait) = down_for {
            self.agenda.lock().plan_in(wait, Event::Start { node, after_life });
        }
    }

    /// Ends a process whose disk was to stop amid a write. Returns whether it was.
    pub(super) fn meet_doom(&mut self, node: NodeId) -> bool {
        let doom = self.machine(node).running.as_ref().and_then(|running| running.doom);
        doom.map(|doom| self.end(node, doom.end, doom.down_for)).is_some()
    }

    /// Handles the next event. Returns `false` if there is none until `end`.
    fn step(&mut self, end: Duration) -> bool {
        let now = self.now();
        for (node, machine) in &mut self.machines {
            if !machine.has_turn_planned && machine.awake(now).is_some_and(|it| it.executor.has_work()) {
                machine.has_turn_planned = true;
                self.agenda.lock().plan_in(draw(&mut self.turns, &self.setup.turn_delay), Event::Turn(*node));
            }
        }
        let Some(event) = self.agenda.lock().next(end) else { return false };
        match event {
            Event::Wake(waker) => waker.wake(),
            Event::Turn(node) => self.take_turn(node),
            Event::Frame { from, to, frame } => self.network.lock().deliver(from, to, frame),
            Event::Probe { from, to } => self.network.lock().probe(from, to),
            Event::Start { node, after_life } if self.machine(node).lives == after_life => self.start(node),
            Event::Doom { node, life } if self.machine(node).lives == life => drop(self.meet_doom(node)),
            Event::DiskRight(node) => {
                let (now, machine) = (self.now(), self.machine(node));
                if machine.condition.lock().struck_until <= now {
                    machine.installation.calm();
                }
            }
            Event::WallRight(node) => {
                let machine = self.machine(node);
                *machine.wall.lock() = machine.usual_wall;
            }
            Event::Start { .. } | Event::Doom { .. } | Event::Nothing => {}
        }
        true
    }

    fn take_turn(&mut self, node: NodeId) {
        let now = self.now();
        let machine = self.machine(node);
        machine.has_turn_planned = false;
        let Some(running) = machine.awake(now) else { return };
        let (ran, exit) = (running.executor.run(), running.process.exit.lock().take());
        if let Err(what) = ran {
            self.fail(format_args!("node {node} {what}"));
        }
        if let Some(cause) = exit {
            self.tell(format_args!("node {node} exits: {cause}"));
            if !self.meet_doom(node) {
                self.end(node, End::Kill, Some(RESTART_DELAY));
            }
        }
    }
}

impl<A> Drop for Simulation<A> {
    fn drop(&mut self) {
        for (node, machine) in &mut self.machines {
            self.network.lock().close_port(*node, true);
            machine.installation.end(End::Kill);
            machine.running = None;
        }
        let _events = self.agenda.lock().clear();
    }
}

impl<A> fmt::Debug for Simulation<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("setup", &self.setup).finish_non_exhaustive()
    }
}
