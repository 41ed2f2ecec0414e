//! [`Machine`]: a disk, a wall clock, and at most one running process.

use std::error::Error;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use quorate_consensus_api::StorageError;

use super::clock::WallClock;
use super::disk::{Disk, SlowStorage};
use super::executor::Executor;
use super::network::SimulatedTransport;
use super::process::{DiskState, Process};
use super::setup::Setup;
use crate::Random;
use crate::kernel::disk::DiskFault;
use crate::shared::Shared;

/// The error of a program that failed to start.
pub type BootError = Box<dyn Error + Send + Sync>;

/// The resources that a program gets at each start.
#[derive(Debug)]
pub struct Boot<S> {
    /// The new process.
    pub process: Process,
    /// The storage on the machine's disk, not yet attached.
    pub storage: SlowStorage<S>,
    /// The transport to the other machines, not yet attached.
    pub transport: SimulatedTransport,
}

type Starting<A> = Pin<Box<dyn Future<Output = Result<A, BootError>> + Send>>;

/// A disk and the program that starts on it, with their types erased.
pub(super) trait Installation<A> {
    fn boot(
        &mut self,
        process: Process,
        transport: SimulatedTransport,
        setup: &Setup,
    ) -> Result<Starting<A>, StorageError>;
    fn let_power_fail_after(&mut self, operations: u64);
    fn end(&mut self, end: End);
    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool;
    fn limit_free_space(&mut self, bytes: u64) -> bool;
    fn cancel_faults(&mut self);
}

/// The only implementation of [`Installation`].
pub(super) struct Installed<D, P> {
    pub(super) disk: D,
    pub(super) program: Rc<P>,
}

impl<A, D, P, F> Installation<A> for Installed<D, P>
where
    D: Disk,
    P: Fn(Boot<D::Storage>) -> F,
    F: Future<Output = Result<A, BootError>> + Send + 'static,
{
    fn boot(
        &mut self,
        process: Process,
        transport: SimulatedTransport,
        setup: &Setup,
    ) -> Result<Starting<A>, StorageError> {
        let storage = SlowStorage::new(self.disk.open()?, process.clone(), setup.disk_latency());
        Ok(Box::pin((self.program)(Boot {
            process,
            storage,
            transport,
        })))
    }

    fn let_power_fail_after(&mut self, operations: u64) {
        self.disk.let_power_fail_after(operations);
    }

    fn end(&mut self, end: End) {
        match end {
            End::PowerLoss => self.disk.crash(),
            End::Kill => self.disk.kill(),
        }
    }

    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool {
        self.disk.inject(fault, rng)
    }

    fn limit_free_space(&mut self, bytes: u64) -> bool {
        self.disk.limit_free_space(bytes)
    }

    fn cancel_faults(&mut self) {
        self.disk.cancel_faults();
    }
}

/// The way in which a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    PowerLoss,
    Kill,
}

/// A crash that waits for a write to interrupt.
#[derive(Clone, Copy)]
pub(super) struct PendingCrash {
    pub(super) end: End,
    /// The downtime after the crash. `None` means until the machine is started explicitly.
    pub(super) down_for: Option<Duration>,
}

/// A running process.
pub(super) struct Running<A> {
    pub(super) process: Process,
    /// The result of the program, once it has returned.
    pub(super) app: Shared<Option<A>>,
    pub(super) executor: Executor,
    pub(super) paused_until: Duration,
    pub(super) pending_crash: Option<PendingCrash>,
}

impl<A> Drop for Running<A> {
    fn drop(&mut self) {
        // A handle may spawn a task when it is dropped.
        let _runtime_guard = self.executor.handle().enter();
        let _app = self.app.lock().take();
    }
}

/// A simulated *machine*: a disk, a wall clock, and at most one running process.
pub(super) struct Machine<A> {
    pub(super) installation: Box<dyn Installation<A>>,
    pub(super) disk_state: Shared<DiskState>,
    pub(super) wall: Shared<WallClock>,
    /// The wall clock settings without faults.
    pub(super) normal_wall: WallClock,
    /// Number of processes that have started on this machine.
    pub(super) starts: u64,
    pub(super) running: Option<Running<A>>,
    pub(super) is_poll_scheduled: bool,
}

impl<A> Machine<A> {
    pub(super) fn new(
        installation: Box<dyn Installation<A>>,
        setup: &Setup,
        rng: &mut Random,
    ) -> Self {
        let skew_max = setup
            .wall_skew_max
            .min(setup.wall_bound.unwrap_or(Duration::MAX))
            .as_millis() as u64;
        let skew_millis = rng.between(0, 2 * skew_max).cast_signed() - skew_max.cast_signed();
        let normal_wall = WallClock {
            skew_millis,
            bound: setup.wall_bound,
        };
        let disk_state = Shared::default();
        let wall = Shared::new(normal_wall);
        Self {
            installation,
            disk_state,
            wall,
            normal_wall,
            starts: 0,
            running: None,
            is_poll_scheduled: false,
        }
    }

    /// Returns the running process, unless it is paused.
    pub(super) fn unpaused(&self, now: Duration) -> Option<&Running<A>> {
        self.running
            .as_ref()
            .filter(|running| running.paused_until <= now)
    }
}
