//! [`Setup`]: the machines of a simulation, and their behaviour without faults.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::kernel::delay::Resolution;
use crate::kernel::disk::DiskLatency;
use crate::kernel::network::{FrameOrder, LinkModel};

/// The configuration of a [`Simulation`](super::Simulation). Start from [`Setup::new`], and change
/// the fields that you need.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Setup {
    /// The seed of all randomness.
    pub seed: u64,
    /// Number of machines. Their node ids start at 1.
    pub nodes: u64,
    /// The network's delay and fault rates at the start and in the recovery phase.
    pub network_faults: NetworkFaults,
    /// Time that a disk takes to write and sync all queued batches.
    pub disk_delay: RangeInclusive<Duration>,
    /// Scheduling delay: the time from the wake-up of a process until it is polled. That poll also
    /// handles all wake-ups in between.
    pub turn_delay: RangeInclusive<Duration>,
    /// Maximum drift of a monotonic clock from true time, in parts per million.
    pub drift_ppm_max: u64,
    /// Maximum skew of a wall clock without a fault. The skew also stays within `wall_bound`.
    pub wall_skew_max: Duration,
    /// The error bound that wall clocks report in
    /// [`Clock::wall_bound`](quorate_consensus_api::Clock::wall_bound).
    pub wall_bound: Option<Duration>,
    /// Maximum duration of a random fault.
    pub fault_duration_max: Duration,
    /// Timeout of [`Simulation::call`](super::Simulation::call), after which the run fails.
    pub call_timeout: Duration,
    /// Whether each journal line is also printed to standard error.
    pub prints_journal: bool,
    /// Bit mask of the random faults to skip, by their number in the run; only the first 64 can be
    /// skipped. It applies to [`Simulation::run_with_faults`](super::Simulation::run_with_faults)
    /// and [`groups::run`](crate::groups::run).
    pub skip: u64,
}

impl Setup {
    /// Returns a setup of `nodes` machines on a local network, with fast disks and accurate clocks.
    pub const fn new(seed: u64, nodes: u64) -> Self {
        Self {
            seed,
            nodes,
            network_faults: NetworkFaults::RELIABLE,
            disk_delay: Duration::from_micros(100)..=Duration::from_millis(4),
            turn_delay: Duration::ZERO..=Duration::from_micros(100),
            drift_ppm_max: 500,
            wall_skew_max: Duration::from_millis(50),
            wall_bound: None,
            fault_duration_max: Duration::from_secs(5),
            call_timeout: Duration::from_secs(120),
            prints_journal: false,
            skip: 0,
        }
    }

    /// Returns the latency of a disk. Stalls are injected as
    /// [`Fault::DiskStall`](super::Fault::DiskStall) instead.
    pub(super) fn disk_latency(&self) -> DiskLatency {
        let normal = self.disk_delay.clone();
        DiskLatency {
            resolution: Resolution::Nanos,
            normal,
            stall_one_in: 0,
            stall_max: Duration::ZERO,
        }
    }
}

/// The delay and the fault rates of the network. A field `*_one_in` is a probability of 1/n; 0
/// means never.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetworkFaults {
    /// Delay of a frame. The frames of a lane stay in order, except for late frames and duplicates.
    pub delay: RangeInclusive<Duration>,
    /// Rate of frames that are lost silently.
    pub lost_one_in: u64,
    /// Rate of frames that are duplicated. The duplicate is late.
    pub doubled_one_in: u64,
    /// Rate of frames that are late, so that later frames overtake them.
    pub late_one_in: u64,
    /// Maximum extra delay of a late frame.
    pub lateness_max: Duration,
}

impl NetworkFaults {
    /// A network without faults: every frame arrives once, in order, within 1 ms.
    pub const RELIABLE: Self = Self {
        delay: Duration::from_micros(100)..=Duration::from_millis(1),
        lost_one_in: 0,
        doubled_one_in: 0,
        late_one_in: 0,
        lateness_max: Duration::ZERO,
    };

    pub(super) fn link_model(&self) -> LinkModel {
        LinkModel {
            order: FrameOrder::FifoPerLane,
            delay: self.delay.clone(),
            loss_one_in: self.lost_one_in,
            duplicate_one_in: self.doubled_one_in,
            late_one_in: self.late_one_in,
            late_max: self.lateness_max,
            in_flight_max: 0,
        }
    }
}
