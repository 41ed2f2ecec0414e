//! [`Process`]: the simulator's interface for code that runs in a simulated process.

use std::fmt::{self, Display};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_consensus_api::{Clock, NodeId};
use quorate_node::internal::HostBuilderInternals;
use quorate_node::{Host, HostBuilder};

use super::clock::SimulatedClock;
use super::scheduler::Scheduler;
use crate::Random;
use crate::recording::{Event, Kind};
use crate::shared::Shared;

/// The fault state of a machine's disk.
#[derive(Clone, Copy, Default)]
pub(super) struct DiskState {
    pub(super) stalled_until: Duration,
    /// End of the injected faults.
    pub(super) faulty_until: Duration,
    /// Whether the disk had a fault during this incarnation of the process.
    pub(super) had_fault: bool,
    /// Whether the power will fail during one of the next writes.
    pub(super) has_pending_crash: bool,
}

/// A shared handle to one incarnation of a machine's process, from its start to its end.
#[derive(Clone)]
pub struct Process {
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
    pub(super) rng: Random,
    pub(super) clock: SimulatedClock,
    pub(super) scheduler: Shared<Scheduler>,
    pub(super) disk_state: Shared<DiskState>,
    /// The cause of the exit that follows the current poll.
    pub(super) exit: Shared<Option<String>>,
}

impl Process {
    /// Returns the id of the process's node.
    pub const fn id(&self) -> NodeId {
        self.node
    }

    /// Returns the number of starts on this machine, including the start of this process.
    pub const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns a seed that is unique to this node and incarnation.
    pub fn seed(&self) -> u64 {
        self.random("seed").next()
    }

    /// Returns a random stream. Within one incarnation, the same name gives the same stream.
    pub fn random(&self, name: &str) -> Random {
        self.rng.stream(name, 0)
    }

    /// Returns the clocks of the process.
    pub fn clock(&self) -> SimulatedClock {
        self.clock.clone()
    }

    /// Returns a builder for the host of this process. The host uses the clocks and the seed of the
    /// process, and starts no thread, so its runs are deterministic.
    pub fn host_builder<G, T>(
        &self,
        cluster: &str,
        storage: G,
        transport: T,
    ) -> HostBuilder<(), (), G, T> {
        let builder = Host::<()>::builder(cluster, self.node)
            .storage(storage)
            .transport(transport);
        builder.clock(self.clock()).simulated(self.seed())
    }

    /// Returns the true time since the start of the simulation, for checkers. It does not advance
    /// while the process is polled.
    pub fn now(&self) -> Duration {
        self.scheduler.lock().queue.elapsed()
    }

    /// Returns a logical timestamp that is greater than all earlier timestamps of all processes. It
    /// orders invocations and responses in a history.
    pub fn stamp(&self) -> u64 {
        self.scheduler.lock().queue.next_sequence()
    }

    /// Returns whether faults have stopped. See
    /// [`Simulation::stop_faults`](super::Simulation::stop_faults).
    pub fn is_recovery_phase(&self) -> bool {
        self.scheduler.lock().faults.stopped_at().is_some()
    }

    /// Returns whether the disk had a fault during this incarnation. Without a fault, a storage
    /// error is a bug.
    pub fn may_disk_fail(&self) -> bool {
        let disk_state = self.disk_state.lock();
        disk_state.had_fault || disk_state.has_pending_crash
    }

    /// Adds a line to the journal, prefixed with the node's id.
    pub fn log(&self, what: impl Display) {
        let line = format!("node {}: {what}", self.node);
        self.scheduler.lock().log(Kind::Note, Some(self.node), line);
    }

    /// Records an event on this process's node, if the simulation is recording. `complete` fills in
    /// the details.
    pub(crate) fn record(&self, kind: Kind, complete: impl FnOnce(Event) -> Event) {
        let mut scheduler = self.scheduler.lock();
        let now = scheduler.queue.now();
        scheduler
            .journal
            .record(|| complete(Event::when(now, kind).on(self.node)));
    }

    /// Ends the process after the current poll. The process is restarted a little later, as by a
    /// supervisor.
    pub fn exit(&self, cause: impl Display) {
        self.exit.lock().get_or_insert_with(|| cause.to_string());
    }

    /// Sleeps for `wait` on the process's clock.
    pub async fn sleep(&self, wait: Duration) {
        self.timeout(wait, std::future::pending::<()>()).await;
    }

    /// Returns the output of `work`, or `None` if `work` takes longer than `limit` on the process's
    /// clock.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let deadline = self.clock.now() + limit;
        let mut timer = self.clock.timer();
        let mut work = pin!(work);
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => timer.poll_until(cx, deadline).map(|()| None),
        })
        .await
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process")
            .field("node", &self.node)
            .field("life", &self.incarnation)
            .finish_non_exhaustive()
    }
}
