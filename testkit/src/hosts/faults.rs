//! [`Fault`]: scripted and random faults of machines and of the network.

use std::time::Duration;

use quorate_consensus_api::NodeId;

use super::clock::WallClock;
use super::machine::{End, PendingCrash};
use super::process::DiskState;
use super::scheduler::Event;
use super::setup::NetworkFaults;
use super::simulation::Simulation;
use crate::Random;
use crate::kernel::bandwidth::Bandwidth;
use crate::kernel::delay::{Resolution, skewed};
use crate::kernel::disk::DiskFault;
use crate::kernel::partition::{self, DirectedLink};
use crate::kernel::schedule::draw_interval;
use crate::recording::Kind;

/// Maximum time that a pending crash waits for a write to interrupt.
const CRASH_WAIT_MAX: Duration = Duration::from_millis(500);
/// Approximate number of disk operations in a segment rotation plus a snapshot.
const CRASH_OPERATIONS_MAX: u64 = 24;
/// The limits of a wall clock's jump. Each jump draws one of them.
const WALL_JUMP_MILLIS_MAX: [u64; 3] = [2_000, 60_000, 400 * 86_400_000];
const DISK_ERRORS: [DiskFault; 4] = [
    DiskFault::Error,
    DiskFault::Full,
    DiskFault::FailedRead,
    DiskFault::ShortWrite,
];

/// A kind of fault. The simulator draws the affected machines and the duration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Fault {
    /// A machine loses power, usually during a write.
    Crash,
    /// A process is killed, usually during a write. Its unsynced data is lost only if the power
    /// fails later.
    Kill,
    /// All machines lose power, each during one of its next writes.
    Blackout,
    /// A process is paused, and later resumed.
    Pause,
    /// The network is partitioned into two sides.
    Partition,
    /// Some links are cut, in one direction or in both.
    Cut,
    /// A burst of network faults: frames are lost, delayed and duplicated.
    NetworkBurst,
    /// A read, a write or a sync fails.
    DiskError,
    /// A disk is full.
    DiskFull,
    /// A disk completes no write.
    DiskStall,
    /// A wall clock jumps by up to 400 days, and reports no error bound until it is corrected.
    WallJump,
}

impl Fault {
    /// All kinds of faults.
    pub const ALL: [Self; 11] = [
        Self::Crash,
        Self::Kill,
        Self::Blackout,
        Self::Pause,
        Self::Partition,
        Self::Cut,
        Self::NetworkBurst,
        Self::DiskError,
        Self::DiskFull,
        Self::DiskStall,
        Self::WallJump,
    ];

    /// The kinds of faults that cause no disk error and no wrong wall clock.
    pub(crate) const BASIC: [Self; 8] = [
        Self::Crash,
        Self::Kill,
        Self::Blackout,
        Self::Pause,
        Self::Partition,
        Self::Cut,
        Self::NetworkBurst,
        Self::DiskStall,
    ];
}

/// Scripted faults. They last until they are undone, or until [`stop_faults`](Self::stop_faults).
impl<A: Clone + Send + 'static> Simulation<A> {
    /// Cuts the power of a machine. The machine stays down until it is [started](Self::start).
    pub fn crash(&mut self, node: impl Into<NodeId>) {
        self.end(node.into(), End::PowerLoss, None);
    }

    /// Cuts the power of all machines. Each machine stays down until it is [started](Self::start).
    pub fn crash_all(&mut self) {
        for node in self.nodes() {
            self.crash(node);
        }
    }

    /// Kills a process. The machine stays down until it is [started](Self::start).
    pub fn kill(&mut self, node: impl Into<NodeId>) {
        self.end(node.into(), End::Kill, None);
    }

    /// Kills a process, and starts it again at once.
    pub fn restart(&mut self, node: impl Into<NodeId>) {
        let node = node.into();
        self.kill(node);
        self.start(node);
    }

    /// Cuts the power of a machine during the disk operation that follows the next `operations`
    /// operations, or after 500 ms at the latest.
    pub fn crash_amid_writes(&mut self, node: impl Into<NodeId>, operations: u64) {
        self.schedule_crash(
            node.into(),
            operations,
            PendingCrash {
                end: End::PowerLoss,
                down_for: None,
            },
        );
    }

    /// Works like [`crash_amid_writes`](Self::crash_amid_writes), and restarts the process after
    /// `down_for`.
    pub fn crash_amid_writes_for(
        &mut self,
        node: impl Into<NodeId>,
        operations: u64,
        down_for: Duration,
    ) {
        self.schedule_crash(
            node.into(),
            operations,
            PendingCrash {
                end: End::PowerLoss,
                down_for: Some(down_for),
            },
        );
    }

    /// Pauses a process. Its clocks keep running, and frames queue up for it.
    pub fn pause(&mut self, node: impl Into<NodeId>) {
        self.pause_until(node.into(), Duration::MAX);
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, node: impl Into<NodeId>) {
        self.pause_until(node.into(), self.now());
    }

    /// Drops all frames from `from` to `to`.
    pub fn cut(&mut self, from: impl Into<NodeId>, to: impl Into<NodeId>) {
        self.cut_until(&[(from.into(), to.into())], Duration::MAX);
    }

    /// Drops all frames between two machines, in both directions.
    pub fn sever(&mut self, one: impl Into<NodeId>, other: impl Into<NodeId>) {
        let one = one.into();
        let other = other.into();
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Drops all frames from and to a machine.
    pub fn isolate(&mut self, node: impl Into<NodeId>) {
        let node = node.into();
        self.nodes()
            .into_iter()
            .filter(|other| *other != node)
            .for_each(|other| self.sever(node, other));
    }

    /// Ends all cuts.
    pub fn heal(&mut self) {
        self.log_event(Kind::Heal, None, "the network heals");
        self.sockets.lock().heal();
    }

    /// Sets the delay and the fault rates for the frames that are sent from now on.
    pub fn set_network_faults(&mut self, faults: NetworkFaults) {
        self.log(format_args!("{faults:?}"));
        self.sockets.lock().network.set_model(faults.link_model());
    }

    /// Limits the bandwidth between two machines, in each direction. A frame then delays the later
    /// frames of its connection. Snapshots and large frames have connections of their own.
    pub fn limit_bandwidth(
        &mut self,
        one: impl Into<NodeId>,
        other: impl Into<NodeId>,
        bytes_per_second: u64,
    ) {
        let one = one.into();
        let other = other.into();
        self.log_event(
            Kind::Link,
            one,
            format_args!("the link of nodes {one} and {other} has {bytes_per_second} bytes/s"),
        );
        let bandwidth = Bandwidth::new(bytes_per_second);
        self.sockets
            .lock()
            .network
            .set_bandwidth(one, other, bandwidth);
    }

    /// Leaves `bytes` of free space on a disk. Returns false if the disk has no size.
    pub fn limit_free_space(&mut self, node: impl Into<NodeId>, bytes: u64) -> bool {
        let node = node.into();
        self.log_event(
            Kind::Fault,
            node,
            format_args!("the disk of node {node} has {bytes} bytes free"),
        );
        let machine = self.machine(node);
        let mut disk_state = machine.disk_state.lock();
        disk_state.had_fault = true;
        disk_state.faulty_until = Duration::MAX;
        machine.installation.limit_free_space(bytes)
    }

    /// Injects a disk fault. Returns false if the disk does not support the fault.
    pub fn inject_disk_fault(&mut self, node: impl Into<NodeId>, fault: DiskFault) -> bool {
        self.inject_disk_fault_until(node.into(), fault, Duration::MAX)
    }

    /// Stalls a disk: it completes no write for `duration`.
    pub fn stall_disk(&mut self, node: impl Into<NodeId>, duration: Duration) {
        let node = node.into();
        let until = self.now().saturating_add(duration);
        self.log_event(
            Kind::Fault,
            node,
            format_args!("the disk of node {node} stalls for {duration:?}"),
        );
        self.machine(node).disk_state.lock().stalled_until = until;
    }

    /// Sets a wall clock's offset from true time, and the error bound that it reports. A bound
    /// below the skew simulates a faulty time service.
    pub fn set_wall(&mut self, node: impl Into<NodeId>, skew_millis: i64, bound: Option<Duration>) {
        let node = node.into();
        self.log_event(
            Kind::Fault,
            node,
            format_args!(
                "the wall clock of node {node} is {skew_millis} ms ahead, and states {bound:?}"
            ),
        );
        *self.machine(node).wall.lock() = WallClock { skew_millis, bound };
    }

    /// Starts the recovery phase: runs every process, heals every link, and resets the network
    /// faults and the wall clocks to the setup. A process whose disk had a fault is restarted,
    /// because one of its groups may have stopped.
    pub fn stop_faults(&mut self) {
        self.log("faults stop");
        self.heal();
        self.set_network_faults(self.setup.network_faults.clone());
        self.sockets.lock().network.clear_bandwidths();
        for node in self.nodes() {
            self.crash_if_pending(node);
            let machine = self.machine(node);
            *machine.wall.lock() = machine.normal_wall;
            machine.installation.cancel_faults();
            let DiskState { had_fault, .. } = std::mem::take(&mut *machine.disk_state.lock());
            match &mut machine.running {
                Some(_) if had_fault => self.kill(node),
                Some(running) => running.paused_until = Duration::ZERO,
                None => {}
            }
            self.start(node);
        }
        let now = self.now();
        self.scheduler.lock().faults.stop(now);
    }

    fn schedule_crash(&mut self, node: NodeId, operations: u64, pending_crash: PendingCrash) {
        let machine = self.machine(node);
        let Some(running) = &mut machine.running else {
            return;
        };
        running.pending_crash = Some(pending_crash);
        machine.disk_state.lock().has_pending_crash = true;
        machine.installation.let_power_fail_after(operations);
        let incarnation = machine.starts;
        self.scheduler
            .lock()
            .queue
            .schedule_in(CRASH_WAIT_MAX, Event::CrashTimeout { node, incarnation });
    }

    fn inject_disk_fault_until(&mut self, node: NodeId, fault: DiskFault, until: Duration) -> bool {
        self.log_event(
            Kind::Fault,
            node,
            format_args!(
                "the disk of node {node} has a fault: {fault:?}{}",
                until_when(until)
            ),
        );
        self.scheduler
            .lock()
            .queue
            .schedule_at(until, Event::DiskFaultEnd(node));
        let mut rng = Random::new(self.rng.next());
        let machine = self.machine(node);
        let mut disk_state = machine.disk_state.lock();
        disk_state.had_fault = true;
        disk_state.faulty_until = disk_state.faulty_until.max(until);
        machine.installation.inject(fault, &mut rng)
    }

    fn pause_until(&mut self, node: NodeId, until: Duration) {
        let Some(running) = &mut self.machine(node).running else {
            return;
        };
        running.paused_until = until;
        self.log_event(
            Kind::Pause,
            node,
            format_args!("node {node} is paused{}", until_when(until)),
        );
        self.scheduler
            .lock()
            .queue
            .schedule_at(until, Event::PauseEnd);
    }

    fn cut_until(&mut self, links: &[DirectedLink], until: Duration) {
        if !links.is_empty() {
            self.log_event(
                Kind::Partition,
                None,
                format_args!(
                    "cut links: {}{}",
                    partition::describe(links),
                    until_when(until)
                ),
            );
        }
        links
            .iter()
            .for_each(|(from, to)| self.sockets.lock().cut(*from, *to, until));
    }
}

fn until_when(until: Duration) -> String {
    if until == Duration::MAX {
        String::new()
    } else {
        format!(" until {:.6} s", until.as_secs_f64())
    }
}

/// Random faults. Each fault ends by itself, within
/// [`Setup::fault_duration_max`](super::Setup::fault_duration_max).
impl<A: Clone + Send + 'static> Simulation<A> {
    /// Runs for `duration`, and injects a fault of one of `kinds` every `interval` on average.
    pub fn run_with_faults(&mut self, kinds: &[Fault], interval: Duration, duration: Duration) {
        let end = self.now().saturating_add(duration);
        while self.now() < end {
            let wait = draw_interval(&mut self.rng, interval, Resolution::Nanos);
            self.run_for(wait.min(end.saturating_sub(self.now())));
            let fault = self.rng.pick(kinds);
            if let Some(fault) =
                fault.filter(|_| self.now() < end && self.scheduler.lock().faults.admit())
            {
                self.inject(*fault);
            }
        }
    }

    /// Numbers the next random fault, and returns a stream for its parameters. Returns `None` if
    /// [`Setup::skip`](super::Setup::skip) names it.
    pub(crate) fn admit_fault(&self, parent: &Random) -> Option<Random> {
        self.scheduler.lock().faults.admit_with_stream(parent)
    }

    /// Injects one fault on a random machine, for a random duration.
    pub fn inject(&mut self, fault: Fault) {
        let node = NodeId(self.rng.between(1, self.setup.nodes));
        self.inject_at(node, fault);
    }

    /// Injects one fault for a random duration. A fault that affects a single machine affects
    /// `node`.
    pub fn inject_at(&mut self, node: impl Into<NodeId>, fault: Fault) {
        let duration = skewed(&mut self.rng, self.setup.fault_duration_max);
        self.inject_for(node, fault, duration);
    }

    /// Injects one fault for `duration`. A fault that affects a single machine affects `node`.
    pub fn inject_for(&mut self, node: impl Into<NodeId>, fault: Fault, duration: Duration) {
        self.scheduler.lock().faults.resume();
        let node = node.into();
        let until = self.now().saturating_add(duration);
        match fault {
            Fault::Crash => self.crash_during_write(node, End::PowerLoss, duration),
            Fault::Kill => self.crash_during_write(node, End::Kill, duration),
            Fault::Blackout => {
                self.nodes()
                    .into_iter()
                    .for_each(|node| self.crash_during_write(node, End::PowerLoss, duration));
            }
            Fault::Pause => self.pause_until(node, until),
            Fault::Partition | Fault::Cut => {
                let links = partition::around(
                    node,
                    &self.nodes(),
                    fault == Fault::Partition,
                    &mut self.rng,
                );
                self.cut_until(&links, until);
            }
            Fault::NetworkBurst => self.inject_network_burst(until),
            Fault::DiskError => {
                let error = self.rng.choose(DISK_ERRORS);
                self.inject_disk_fault_until(node, error, until);
            }
            Fault::DiskFull => {
                self.inject_disk_fault_until(node, DiskFault::StaysFull, until);
            }
            Fault::DiskStall => self.stall_disk(node, duration),
            Fault::WallJump => {
                let limit = self.rng.choose(WALL_JUMP_MILLIS_MAX);
                let skew_millis =
                    self.rng.between(0, 2 * limit).cast_signed() - limit.cast_signed();
                self.set_wall(node, skew_millis, None);
                self.scheduler
                    .lock()
                    .queue
                    .schedule_at(until, Event::WallJumpEnd(node));
            }
        }
    }

    fn crash_during_write(&mut self, node: NodeId, end: End, down_for: Duration) {
        if self.machine(node).running.is_none() {
            return;
        }
        if self.rng.one_in(4) {
            return self.end(node, end, Some(down_for));
        }
        let limit = if self.rng.one_in(2) {
            2
        } else {
            CRASH_OPERATIONS_MAX
        };
        let operations = self.rng.below(limit);
        self.schedule_crash(
            node,
            operations,
            PendingCrash {
                end,
                down_for: Some(down_for),
            },
        );
    }

    fn inject_network_burst(&mut self, until: Duration) {
        let rng = &mut self.rng;
        let mut odds = || rng.choose([0, 2, 5, 20]);
        let lost_one_in = odds();
        let doubled_one_in = odds();
        let late_one_in = odds();
        let delay = Duration::ZERO..=skewed(rng, Duration::from_millis(100));
        let lateness_max = self.setup.fault_duration_max;
        let burst = NetworkFaults {
            delay,
            lost_one_in,
            doubled_one_in,
            late_one_in,
            lateness_max,
        };
        self.log(format_args!("{burst:?}{}", until_when(until)));
        self.sockets
            .lock()
            .network
            .set_temporary_model(burst.link_model(), until);
    }
}
