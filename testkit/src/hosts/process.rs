//! [`Process`]: what code in a simulated process can ask of the simulator.

use std::fmt::{self, Display};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use consensus_api::{Clock, NodeId};

use super::clock::SimulatedClock;
use super::scheduler::Scheduler;
use crate::Random;
use crate::recording::{Event, Kind};
use crate::shared::Shared;

/// What the simulator has done to a machine's disk.
#[derive(Clone, Copy, Default)]
pub(super) struct Condition {
    pub(super) stalled_until: Duration,
    /// Until then it has planned faults.
    pub(super) struck_until: Duration,
    /// It has had some during this life of the process.
    pub(super) is_struck: bool,
    /// It is to stop amid a write of this process.
    pub(super) is_doomed: bool,
}

/// One life of a machine's process, from a start to the next crash. A clone is another handle.
#[derive(Clone)]
pub struct Process {
    pub(super) node: NodeId,
    pub(super) life: u64,
    pub(super) chance: Random,
    pub(super) clock: SimulatedClock,
    pub(super) scheduler: Shared<Scheduler>,
    pub(super) condition: Shared<Condition>,
    /// Why it ends after this turn.
    pub(super) exit: Shared<Option<String>>,
}

impl Process {
    /// Its node.
    pub const fn id(&self) -> NodeId {
        self.node
    }

    /// How often a process was started on this machine, this one included.
    pub const fn life(&self) -> u64 {
        self.life
    }

    /// A seed that no other process and no other life has.
    pub fn seed(&self) -> u64 {
        self.random("seed").next()
    }

    /// A stream of random numbers. In one life the same name gives the same stream.
    pub fn random(&self, name: &str) -> Random {
        self.chance.stream(name, 0)
    }

    /// Its clocks.
    pub fn clock(&self) -> SimulatedClock {
        self.clock.clone()
    }

    /// True time since the start of the simulation, for checkers. It stands still during a turn.
    pub fn now(&self) -> Duration {
        self.scheduler.lock().queue.elapsed()
    }

    /// A number above all that any process got before: the order of calls and answers in a history.
    pub fn stamp(&self) -> u64 {
        self.scheduler.lock().queue.next_sequence()
    }

    /// Whether the faults are over: see [`Simulation::calm`](super::Simulation::calm).
    pub fn is_calm(&self) -> bool {
        self.scheduler.lock().faults.stopped_at().is_some()
    }

    /// Whether its disk has had a fault in this life. If not, an error of the storage is a bug.
    pub fn may_disk_fail(&self) -> bool {
        let condition = self.condition.lock();
        condition.is_struck || condition.is_doomed
    }

    /// Writes a line into the journal.
    pub fn tell(&self, what: impl Display) {
        let line = format!("node {}: {what}", self.node);
        self.scheduler.lock().log(Kind::Note, Some(self.node), line);
    }

    /// Records an event on this process's node, if the simulation is recording. `complete` fills in the details.
    pub(crate) fn record(&self, kind: Kind, complete: impl FnOnce(Event) -> Event) {
        let mut scheduler = self.scheduler.lock();
        let now = scheduler.queue.now();
        scheduler.journal.record(|| complete(Event::when(now, kind).on(self.node)));
    }

    /// Ends the process after this turn. It is started again a little later, as a supervisor would do.
    pub fn exit(&self, cause: impl Display) {
        self.exit.lock().get_or_insert_with(|| cause.to_string());
    }

    /// Waits so long, by the process's clock.
    pub async fn sleep(&self, wait: Duration) {
        self.timeout(wait, std::future::pending::<()>()).await;
    }

    /// The result of `work`, or `None` if it takes longer than `limit` by the process's clock.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let (deadline, mut timer, mut work) = (self.clock.now() + limit, self.clock.timer(), pin!(work));
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => timer.poll_until(cx, deadline).map(|()| None),
        })
        .await
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process").field("node", &self.node).field("life", &self.life).finish_non_exhaustive()
    }
}
