//! [`Machine`]: a disk, a wall clock, and the process that runs there, if one does.

use std::error::Error;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use consensus_api::StorageError;

use super::clock::Wall;
use super::disk::{Disk, SlowStorage};
use super::executor::Executor;
use super::network::SimulatedTransport;
use super::process::{Condition, Process};
use super::setup::Setup;
use crate::Random;
use crate::kernel::disk::DiskFault;
use crate::shared::Shared;

/// Why a program could not start.
pub type BootError = Box<dyn Error + Send + Sync>;

/// What a program gets at each start.
#[derive(Debug)]
pub struct Boot<S> {
    /// The new process.
    pub process: Process,
    /// The storage on the machine's disk, not yet attached.
    pub storage: SlowStorage<S>,
    /// Its way to the other machines, not yet attached.
    pub transport: SimulatedTransport,
}

type Starting<A> = Pin<Box<dyn Future<Output = Result<A, BootError>> + Send>>;

/// A disk with a program that starts on it, whatever their types.
pub(super) trait Installation<A> {
    fn boot(
        &mut self,
        process: Process,
        transport: SimulatedTransport,
        setup: &Setup,
    ) -> Result<Starting<A>, StorageError>;
    fn let_power_fail_after(&mut self, operations: u64);
    fn end(&mut self, end: End);
    fn strike(&mut self, fault: DiskFault, chance: &mut Random) -> bool;
    fn calm(&mut self);
}

/// The one implementation.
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
        Ok(Box::pin((self.program)(Boot { process, storage, transport })))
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

    fn strike(&mut self, fault: DiskFault, chance: &mut Random) -> bool {
        self.disk.strike(fault, chance)
    }

    fn calm(&mut self) {
        self.disk.calm();
    }
}

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    PowerLoss,
    Kill,
}

/// An end that comes in the midst of a write.
#[derive(Clone, Copy)]
pub(super) struct Doom {
    pub(super) end: End,
    /// How long the machine then stays down; `None` for until it is started.
    pub(super) down_for: Option<Duration>,
}

/// A process that runs.
pub(super) struct Running<A> {
    pub(super) process: Process,
    /// What its program returned.
    pub(super) app: Shared<Option<A>>,
    pub(super) executor: Executor,
    pub(super) paused_until: Duration,
    pub(super) doom: Option<Doom>,
}

impl<A> Drop for Running<A> {
    fn drop(&mut self) {
        // A handle may spawn a task when it is dropped.
        let _within = self.executor.handle().enter();
        let _app = self.app.lock().take();
    }
}

pub(super) struct Machine<A> {
    pub(super) installation: Box<dyn Installation<A>>,
    pub(super) condition: Shared<Condition>,
    pub(super) wall: Shared<Wall>,
    /// Its wall clock without faults.
    pub(super) usual_wall: Wall,
    pub(super) lives: u64,
    pub(super) running: Option<Running<A>>,
    pub(super) has_turn_planned: bool,
}

impl<A> Machine<A> {
    pub(super) fn new(installation: Box<dyn Installation<A>>, setup: &Setup, chance: &mut Random) -> Self {
        let skew_max = setup.wall_skew_max.min(setup.wall_bound.unwrap_or(Duration::MAX)).as_millis() as u64;
        let skew_millis = chance.between(0, 2 * skew_max).cast_signed() - skew_max.cast_signed();
        let usual_wall = Wall { skew_millis, bound: setup.wall_bound };
        let (condition, wall) = (Shared::default(), Shared::new(usual_wall));
        Self { installation, condition, wall, usual_wall, lives: 0, running: None, has_turn_planned: false }
    }

    /// The process, unless it is paused.
    pub(super) fn awake(&self, now: Duration) -> Option<&Running<A>> {
        self.running.as_ref().filter(|running| running.paused_until <= now)
    }
}
