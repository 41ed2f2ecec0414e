//! [`Setup`]: the machines of a simulation, and how they behave without faults.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::kernel::delay::Resolution;
use crate::kernel::disk::DiskLatency;
use crate::kernel::network::{FrameOrder, LinkModel};

/// What a [`Simulation`](super::Simulation) begins with. Take [`Setup::new`], and change the fields that you need.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Setup {
    /// All that is left to chance follows from it.
    pub seed: u64,
    /// The number of machines. They are the nodes 1, 2 and so on.
    pub nodes: u64,
    /// The network at the start, and in the calm.
    pub weather: Weather,
    /// How long a disk takes to write and sync what has queued.
    pub disk_delay: RangeInclusive<Duration>,
    /// How long a process that has work waits for its turn. What happens meanwhile is handled in the same turn.
    pub turn_delay: RangeInclusive<Duration>,
    /// How much faster or slower than true time a monotonic clock may run, in millionths.
    pub drift_ppm_max: u64,
    /// How far a wall clock may be off without a fault. It stays within `wall_bound`, too.
    pub wall_skew_max: Duration,
    /// The error that wall clocks state in [`Clock::wall_bound`](consensus_api::Clock::wall_bound).
    pub wall_bound: Option<Duration>,
    /// The longest that a fault lasts which the simulator draws.
    pub fault_duration_max: Duration,
    /// How long [`Simulation::call`](super::Simulation::call) waits before it fails the run.
    pub patience: Duration,
    /// Whether the journal is printed as it is written.
    pub tells: bool,
    /// Bit mask of the random faults to skip, by their number in the run; only the first 64 can be skipped. It applies to
    /// [`Simulation::run_with_faults`](super::Simulation::run_with_faults) and [`groups::run`](crate::groups::run).
    pub skip: u64,
}

impl Setup {
    /// So many machines on a local network, with quick disks and good clocks.
    pub const fn new(seed: u64, nodes: u64) -> Self {
        Self {
            seed,
            nodes,
            weather: Weather::FAIR,
            disk_delay: Duration::from_micros(100)..=Duration::from_millis(4),
            turn_delay: Duration::ZERO..=Duration::from_micros(100),
            drift_ppm_max: 500,
            wall_skew_max: Duration::from_millis(50),
            wall_bound: None,
            fault_duration_max: Duration::from_secs(5),
            patience: Duration::from_secs(120),
            tells: false,
            skip: 0,
        }
    }

    /// Returns the latency of a disk. Stalls are injected as [`Fault::DiskStall`](super::Fault::DiskStall) instead.
    pub(super) fn disk_latency(&self) -> DiskLatency {
        let normal = self.disk_delay.clone();
        DiskLatency { resolution: Resolution::Nanos, normal, stall_one_in: 0, stall_max: Duration::ZERO }
    }
}

/// What the network does to frames. Odds of 0 mean never.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Weather {
    /// How long a frame travels. The frames of a lane keep their order, except for late ones and duplicates.
    pub delay: RangeInclusive<Duration>,
    /// One frame in so many is lost, and nobody is told.
    pub lost_one_in: u64,
    /// One frame in so many arrives a second time, late.
    pub doubled_one_in: u64,
    /// One frame in so many is late, and others overtake it.
    pub late_one_in: u64,
    /// How late a frame may be.
    pub lateness_max: Duration,
}

impl Weather {
    /// Every frame arrives once, in order, within a millisecond.
    pub const FAIR: Self = Self {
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
