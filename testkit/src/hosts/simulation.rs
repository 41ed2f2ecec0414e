//! [`Simulation`]: the machines, the network and the event loop.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use quorate_consensus_api::NodeId;
use tokio::task::JoinHandle;

use super::clock::SimulatedClock;
use super::disk::Disk;
use super::executor::Executor;
use super::machine::{Boot, BootError, End, Installed, Machine, Running};
use super::network::{SimulatedTransport, Sockets, Traffic};
use super::process::Process;
use super::scheduler::{Event, Scheduler};
use super::setup::Setup;
use crate::Random;
use crate::kernel::delay::Resolution;
use crate::kernel::journal::DescribeFrame;
use crate::kernel::network::Network;
use crate::recording::{Kind, Recording};
use crate::shared::Shared;

/// Delay before a process that has exited is restarted, as by a supervisor.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// Number of journal lines in a failure message.
const FAILURE_LINES_MAX: usize = 40;

/// A set of processes, each on its own machine, in one thread and in virtual time. `A` is the value
/// that a process's program returns at its start.
///
/// Time advances only inside the methods that run the simulation. A method that takes a node panics
/// if there is no such machine.
pub struct Simulation<A> {
    pub(super) setup: Setup,
    pub(super) scheduler: Shared<Scheduler>,
    pub(super) sockets: Shared<Sockets>,
    pub(super) machines: BTreeMap<NodeId, Machine<A>>,
    /// The stream for random faults.
    pub(super) rng: Random,
    /// The stream for the delays before a woken process is polled.
    poll_rng: Random,
}

/// A handle to a task that was spawned on a process.
#[derive(Debug)]
pub struct Task<T> {
    result: Shared<Option<T>>,
    handle: Option<JoinHandle<()>>,
}

impl<T> Task<T> {
    /// Returns whether the task has finished, has died with its process, or never started because
    /// the machine was down.
    pub fn is_over(&self) -> bool {
        self.handle.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Takes the task's result. Returns `None` if the task has not finished, or the result was
    /// taken before.
    pub fn take(&self) -> Option<T> {
        self.result.lock().take()
    }
}

impl<A: Clone + Send + 'static> Simulation<A> {
    /// Creates the machines, and starts `program` on each. `disk` creates a machine's disk from a
    /// seed.
    ///
    /// The program runs at every start of a process, inside the process's runtime. Its result is
    /// kept until the process ends. If the program returns an error, the process
    /// [exits](Process::exit).
    pub fn new<D, P, F>(setup: Setup, mut disk: impl FnMut(u64) -> D, program: P) -> Self
    where
        D: Disk,
        P: Fn(Boot<D::Storage>) -> F + 'static,
        F: Future<Output = Result<A, BootError>> + Send + 'static,
    {
        let root = Random::new(setup.seed);
        let program = Rc::new(program);
        let nodes: Vec<NodeId> = (1..=setup.nodes).map(NodeId).collect();
        let scheduler = Shared::new(Scheduler::new(&setup));
        let network = Network::new(setup.network_faults.link_model(), root.stream("network", 0));
        let sockets = Shared::new(Sockets::new(scheduler.clone(), &nodes, network));
        let machine = |node: &NodeId| {
            let mut rng = root.stream("machine", node.0);
            let installed = Installed {
                disk: disk(rng.next()),
                program: program.clone(),
            };
            (*node, Machine::new(Box::new(installed), &setup, &mut rng))
        };
        let machines = nodes.iter().map(machine).collect();
        let rng = root.stream("faults", 0);
        let poll_rng = root.stream("turns", 0);
        let mut simulation = Self {
            setup,
            scheduler,
            sockets,
            machines,
            rng,
            poll_rng,
        };
        nodes.into_iter().for_each(|node| simulation.start(node));
        simulation
    }

    /// Returns the seed of the run.
    pub const fn seed(&self) -> u64 {
        self.setup.seed
    }

    /// Returns the ids of all machines.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    /// Returns the true time since the start.
    pub fn now(&self) -> Duration {
        self.scheduler.lock().queue.elapsed()
    }

    /// Returns the result of a process's program. Returns `None` while the machine is down, or the
    /// program has not returned yet.
    pub fn app(&self, node: impl Into<NodeId>) -> Option<A> {
        self.machines
            .get(&node.into())?
            .running
            .as_ref()?
            .app
            .lock()
            .clone()
    }

    /// Returns the process on a machine, or `None` while the machine is down.
    pub fn process(&self, node: impl Into<NodeId>) -> Option<Process> {
        Some(
            self.machines
                .get(&node.into())?
                .running
                .as_ref()?
                .process
                .clone(),
        )
    }

    /// Returns the totals of the traffic so far.
    pub fn traffic(&self) -> Traffic {
        self.sockets.lock().traffic()
    }

    /// Sets the extra delay of each frame between two machines, in both directions. The delay
    /// models distance, so it outlasts the faults.
    pub fn set_link_delay(
        &mut self,
        one: impl Into<NodeId>,
        other: impl Into<NodeId>,
        delay: RangeInclusive<Duration>,
    ) {
        self.sockets
            .lock()
            .network
            .set_extra_delay(one.into(), other.into(), &delay);
    }

    /// Returns a hash of the times of all events and the contents of all frames. Equal seeds give
    /// equal digests.
    pub fn digest(&self) -> u64 {
        self.scheduler.lock().digest()
    }

    /// Returns the last lines of the journal: faults, starts, exits and logged messages.
    pub fn journal(&self) -> String {
        self.scheduler.lock().last_lines(usize::MAX)
    }

    /// Adds a line to the journal.
    pub fn log(&self, what: impl Display) {
        self.log_event(Kind::Note, None, what);
    }

    /// Adds a line to the journal, and an event of `kind` to the recording.
    pub(crate) fn log_event(
        &self,
        kind: Kind,
        node: impl Into<Option<NodeId>>,
        text: impl Display,
    ) {
        // Formats before locking: a `Display` implementation may read the simulated time.
        let line = text.to_string();
        self.scheduler.lock().log(kind, node.into(), line);
    }

    /// Adds a line to the journal, but no event to the recording.
    pub(crate) fn log_line(&self, text: impl FnOnce() -> String) {
        let Scheduler { queue, journal, .. } = &mut *self.scheduler.lock();
        journal.line(queue.now(), text);
    }

    /// Records frames, starts, crashes, faults and journal lines into `recording` from now on.
    /// Recording does not change the run.
    pub fn start_recording(&mut self, recording: Recording) {
        self.start_recording_with(recording, |frame| {
            (format!("Frame {{ bytes: {} }}", frame.len()), None)
        });
    }

    pub(crate) fn start_recording_with(&self, recording: Recording, describe: DescribeFrame) {
        self.scheduler
            .lock()
            .journal
            .start_recording(recording, describe);
        for process in self
            .nodes()
            .into_iter()
            .filter_map(|node| self.process(node))
        {
            process.record(Kind::Start, |event| {
                event.with_text(format!("node {} is running", process.id()))
            });
        }
    }

    /// Stops recording, and returns the recording. Returns `None` if the simulation was not
    /// recording.
    pub fn take_recording(&mut self) -> Option<Recording> {
        self.scheduler.lock().journal.take_recording()
    }

    /// Fails the run: records a violation, and panics with the seed, the time and the last lines of
    /// the journal.
    #[track_caller]
    pub fn fail(&self, what: impl Display) -> ! {
        let what = what.to_string();
        let journal = {
            let mut scheduler = self.scheduler.lock();
            let now = scheduler.queue.now();
            scheduler.journal.violation(now, None, || what.clone());
            scheduler.last_lines(FAILURE_LINES_MAX)
        };
        panic!(
            "seed {} at {:.6} s: {what}\n{journal}",
            self.seed(),
            self.now().as_secs_f64()
        )
    }

    /// Runs the simulation for `duration`.
    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now().saturating_add(duration);
        while self.step(end) {}
    }

    /// Runs until `holds` returns true, but for at most `limit`. `holds` is called after every
    /// event. Returns its last result.
    pub fn run_until(&mut self, limit: Duration, mut holds: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now().saturating_add(limit);
        while !holds(self) {
            if !self.step(end) {
                return holds(self);
            }
        }
        true
    }

    /// Spawns a task on a process. The task starts once the program has returned, and dies with the
    /// process.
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
            let app = running.app.clone();
            let process = running.process.clone();
            let result = result.clone();
            running.executor.spawn(Box::pin(async move {
                let app = loop {
                    let started = app.lock().clone();
                    match started {
                        Some(app) => break app,
                        None => process.sleep(Duration::from_millis(1)).await,
                    }
                };
                let done = work(app, process).await;
                *result.lock() = Some(done);
            }))
        });
        Task { result, handle }
    }

    /// Spawns a task, and runs until it ends. Returns `None` if the process is down or dies. Fails
    /// the run after the timeout [`Setup::call_timeout`].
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
        let node = node.into();
        let timeout = self.setup.call_timeout;
        let task = self.spawn(node, work);
        if !self.run_until(timeout, |_| task.is_over()) {
            self.fail(format!(
                "a call on node {node} has not ended within {timeout:?}"
            ));
        }
        task.take()
    }

    /// Starts a machine's process, unless it is running.
    pub fn start(&mut self, node: impl Into<NodeId>) {
        let node = node.into();
        if self.machine(node).running.is_some() {
            return;
        }
        self.log_event(Kind::Start, node, format_args!("node {node} starts"));
        let setup = self.setup.clone();
        let scheduler = self.scheduler.clone();
        let sockets = self.sockets.clone();
        let now = self.now();
        let machine = self.machine(node);
        let faulty_until = machine.disk_state.lock().faulty_until;
        machine.disk_state.lock().had_fault = now < faulty_until;
        machine.starts += 1;
        let incarnation = machine.starts;
        let poll_state = Shared::default();
        let mut rng = Random::new(setup.seed)
            .stream("process", node.0)
            .stream("life", incarnation);
        let clock = SimulatedClock::new(
            scheduler.clone(),
            machine.wall.clone(),
            poll_state.clone(),
            setup.drift_ppm_max,
            &mut rng,
        );
        let disk_state = machine.disk_state.clone();
        let process = Process {
            node,
            incarnation,
            rng,
            clock,
            scheduler,
            disk_state,
            exit: Shared::default(),
        };
        let executor = Executor::new(poll_state);
        let app = Shared::new(None);
        let runtime_guard = executor.handle().enter();
        let transport = SimulatedTransport {
            sockets,
            node,
            incarnation,
        };
        let starting = machine
            .installation
            .boot(process.clone(), transport, &setup);
        let exiting_process = process.clone();
        let started = app.clone();
        executor.spawn(Box::pin(async move {
            match async { starting?.await }.await {
                Ok(app) => *started.lock() = Some(app),
                Err(error) => {
                    exiting_process.exit(format_args!("the program cannot start: {error}"));
                }
            }
        }));
        drop(runtime_guard);
        machine.running = Some(Running {
            process,
            app,
            executor,
            paused_until: Duration::ZERO,
            pending_crash: None,
        });
    }

    #[track_caller]
    pub(super) fn machine(&mut self, node: NodeId) -> &mut Machine<A> {
        let nodes = self.setup.nodes;
        self.machines
            .get_mut(&node)
            .unwrap_or_else(|| panic!("there is no node {node}: use 1 to {nodes}"))
    }

    /// Ends a machine's process immediately. Schedules a restart if `down_for` is set.
    pub(super) fn end(&mut self, node: NodeId, end: End, down_for: Option<Duration>) {
        let how = if end == End::Kill {
            "is killed"
        } else {
            "loses power"
        };
        self.log_event(Kind::Stop, node, format_args!("node {node} {how}"));
        // Disconnect the network and the disk first, so that the destructors of the tasks have no
        // effect.
        self.sockets.lock().close_port(node, end == End::PowerLoss);
        let machine = self.machine(node);
        machine.installation.end(end);
        machine.running = None;
        machine.disk_state.lock().has_pending_crash = false;
        let after_incarnation = machine.starts;
        if let Some(wait) = down_for {
            self.scheduler.lock().queue.schedule_in(
                wait,
                Event::Start {
                    node,
                    after_incarnation,
                },
            );
        }
    }

    /// Executes the pending crash of a process. Returns false if no crash was pending.
    pub(super) fn crash_if_pending(&mut self, node: NodeId) -> bool {
        let pending_crash = self
            .machine(node)
            .running
            .as_ref()
            .and_then(|running| running.pending_crash);
        pending_crash
            .map(|pending_crash| self.end(node, pending_crash.end, pending_crash.down_for))
            .is_some()
    }

    /// Handles the next event. Returns false if no event is due by `end`.
    fn step(&mut self, end: Duration) -> bool {
        let now = self.now();
        for (node, machine) in &mut self.machines {
            if !machine.is_poll_scheduled
                && machine
                    .unpaused(now)
                    .is_some_and(|running| running.executor.has_work())
            {
                machine.is_poll_scheduled = true;
                let delay = Resolution::Nanos.uniform(&mut self.poll_rng, &self.setup.turn_delay);
                self.scheduler
                    .lock()
                    .queue
                    .schedule_in(delay, Event::Poll(*node));
            }
        }
        let Some(event) = self.scheduler.lock().next_event(end) else {
            return false;
        };
        match event {
            Event::Wake(waker) => waker.wake(),
            Event::Poll(node) => self.poll_process(node),
            Event::Frame(packet) => self.sockets.lock().deliver(packet),
            Event::Probe { from, to } => self.sockets.lock().probe(from, to),
            Event::Start {
                node,
                after_incarnation,
            } if self.machine(node).starts == after_incarnation => {
                self.start(node);
            }
            Event::CrashTimeout { node, incarnation }
                if self.machine(node).starts == incarnation =>
            {
                self.crash_if_pending(node);
            }
            Event::DiskFaultEnd(node) => {
                let now = self.now();
                let machine = self.machine(node);
                if machine.disk_state.lock().faulty_until <= now {
                    machine.installation.cancel_faults();
                }
            }
            Event::WallJumpEnd(node) => {
                let machine = self.machine(node);
                *machine.wall.lock() = machine.normal_wall;
            }
            Event::Start { .. } | Event::CrashTimeout { .. } | Event::PauseEnd => {}
        }
        true
    }

    fn poll_process(&mut self, node: NodeId) {
        let now = self.now();
        let machine = self.machine(node);
        machine.is_poll_scheduled = false;
        let Some(running) = machine.unpaused(now) else {
            return;
        };
        let result = running.executor.run();
        let exit = running.process.exit.lock().take();
        if let Err(what) = result {
            self.fail(format_args!("node {node} {what}"));
        }
        if let Some(cause) = exit {
            self.log_event(Kind::Note, node, format_args!("node {node} exits: {cause}"));
            if !self.crash_if_pending(node) {
                self.end(node, End::Kill, Some(RESTART_DELAY));
            }
        }
    }
}

impl<A> Drop for Simulation<A> {
    fn drop(&mut self) {
        for (node, machine) in &mut self.machines {
            self.sockets.lock().close_port(*node, true);
            machine.installation.end(End::Kill);
            machine.running = None;
        }
        // Breaks a reference cycle: wakers hold tasks, and tasks hold the scheduler.
        let _events = self.scheduler.lock().queue.take_all();
    }
}

impl<A> fmt::Debug for Simulation<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("setup", &self.setup)
            .finish_non_exhaustive()
    }
}
