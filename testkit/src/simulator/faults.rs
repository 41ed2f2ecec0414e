//! [`Faults`]: the fault rates of one run. They are drawn from the seed, so some runs have few
//! faults and others have many.

use std::time::Duration;

use quorate_consensus_api::Capabilities;

use crate::Random;
use crate::kernel::delay::Resolution;
use crate::kernel::disk::DiskLatency;
use crate::kernel::network::{FrameOrder, LinkModel};

/// The fault rates of a run. A field `*_one_in` is a probability of 1/n. A field `*_every_ms` is a
/// mean interval. In both, 0 means never.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Faults {
    /// The faults of the network.
    pub network: NetworkFaults,
    /// Minimum latency of a write, in microseconds.
    pub write_min_us: u64,
    /// Maximum latency of a write that does not stall, in microseconds.
    pub write_max_us: u64,
    /// Rate of writes that stall.
    pub stall_one_in: u64,
    /// Maximum extra latency of a stalled write, in microseconds.
    pub stall_max_us: u64,
    /// Mean interval between crashes of a random node, in milliseconds.
    pub crash_every_ms: u64,
    /// Rate of crashes that hit all nodes at once.
    pub blackout_one_in: u64,
    /// Maximum downtime of a crashed node, in milliseconds.
    pub down_max_ms: u64,
    /// Rate of replica steps that end in a crash after only part of their outputs was executed.
    pub crash_in_step_one_in: u64,
    /// Rate of restarts with another heartbeat interval and other election timeouts, as after a
    /// change of configuration.
    pub retime_one_in: u64,
    /// Mean interval between network partitions, in milliseconds.
    pub partition_every_ms: u64,
    /// Maximum duration of a partition, in milliseconds.
    pub partition_max_ms: u64,
    /// Mean interval between pauses of a random process, in milliseconds.
    pub pause_every_ms: u64,
    /// Maximum duration of a pause, in milliseconds.
    pub pause_max_ms: u64,
    /// Maximum initial skew between wall clocks, in milliseconds.
    pub wall_skew_max_ms: u64,
    /// Mean interval between forward or backward jumps of a wall clock, in milliseconds.
    pub wall_jump_every_ms: u64,
    /// Maximum size of a wall clock jump, in milliseconds. Most jumps are much smaller.
    pub wall_jump_max_ms: u64,
    /// Maximum drift of a monotonic clock, in parts per thousand.
    pub drift_max_permille: u64,
    /// Mean interval between I/O errors of a random disk, in milliseconds. Needs a
    /// [`Medium`](super::Medium).
    pub disk_error_every_ms: u64,
    /// Rate of disk errors that are of a rarer kind: a failed read, a short write, or a disk that
    /// stays full.
    pub rare_disk_error_one_in: u64,
    /// Mean interval between corruptions of a disk, or rollbacks to an older copy, in milliseconds.
    /// At most a minority of the disks is affected. Without a [`Medium`](super::Medium), the damage
    /// is to the last write before a power failure of all nodes.
    pub disk_damage_every_ms: u64,
    /// Mean interval between replacements of a disk by an empty disk, in milliseconds. At most a
    /// minority of the members is affected. If the engine supports membership changes, the member
    /// is removed and added again.
    pub disk_wipe_every_ms: u64,
    /// Number of entries between snapshots. Zero disables snapshots.
    pub snapshot_every_entries: u64,
    /// Number of clients that use sessions and retry each command several times.
    pub session_clients: u64,
    /// Rate of reads that use a read level other than linearizable.
    pub read_level_one_in: u64,
    /// Mean interval between requests for a membership change, in milliseconds. Needs an engine
    /// that supports them. With membership changes, no disk is corrupted or wiped, because the
    /// remaining members might have too few intact disks.
    pub change_every_ms: u64,
    /// Mean interval between requests for a leadership transfer, in milliseconds. Needs an engine
    /// that supports them.
    pub transfer_every_ms: u64,
    /// Rate of nodes that, as leaders, let followers send snapshots. This is not a fault, but it
    /// covers another code path.
    pub relay_one_in: u64,
    /// Rate of removed members that are shut down permanently and lose their disk once the removal
    /// is acknowledged. Needs membership changes.
    pub retire_one_in: u64,
    /// Maximum bytes of log that are kept for lagging members. This is not a fault.
    pub keep_bytes_max: u64,
    /// Bit mask of the faults to skip, by their number in the run. [`shrink`](super::shrink) uses
    /// it to simplify a failing run.
    pub skip: u64,
}

/// The latency and the fault rates of the network. The conventions of [`Faults`] apply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NetworkFaults {
    /// Minimum delay of a frame, in microseconds.
    pub delay_min_us: u64,
    /// Maximum delay of a frame without a latency spike, in microseconds.
    pub delay_max_us: u64,
    /// Rate of frames with a latency spike. Later frames overtake them.
    pub spike_one_in: u64,
    /// Maximum extra delay of a latency spike, in microseconds.
    pub spike_max_us: u64,
    /// Rate of frames that are lost.
    pub loss_one_in: u64,
    /// Rate of frames that are duplicated.
    pub duplicate_one_in: u64,
    /// Rate of links that are slow. A slow link multiplies the delay by 50, up to 100 ms.
    pub slow_one_in: u64,
    /// Maximum number of frames in flight from one node to another; further frames are dropped. 0
    /// means no limit.
    pub queue_frames_max: u64,
    /// Mean interval between broken connections, in milliseconds. Frames in flight are lost, and
    /// both ends are notified.
    pub break_every_ms: u64,
    /// Mean interval between frames of random bytes, in milliseconds.
    pub garbage_every_ms: u64,
    /// Mean interval between connections from unknown peers, in milliseconds: non-members, and
    /// nodes of other clusters.
    pub unknown_peer_every_ms: u64,
}

impl NetworkFaults {
    pub(super) const fn link_model(&self) -> LinkModel {
        LinkModel {
            order: FrameOrder::Unordered,
            delay: Duration::from_micros(self.delay_min_us)
                ..=Duration::from_micros(self.delay_max_us),
            loss_one_in: self.loss_one_in,
            duplicate_one_in: self.duplicate_one_in,
            late_one_in: self.spike_one_in,
            late_max: Duration::from_micros(self.spike_max_us),
            in_flight_max: self.queue_frames_max,
        }
    }

    /// Returns the model of the recovery phase: the same delays, and no faults.
    pub(super) const fn reliable_link_model(&self) -> LinkModel {
        Self {
            loss_one_in: 0,
            duplicate_one_in: 0,
            spike_one_in: 0,
            queue_frames_max: 0,
            ..*self
        }
        .link_model()
    }
}

/// Maximum size of a wall clock jump.
const TEN_YEARS_MS: u64 = 315_576_000_000;

/// The names of the kinds of faults that [`Faults::without`] can disable.
pub const KINDS: [&str; 30] = [
    "delays",
    "spikes",
    "loss",
    "duplicates",
    "slow-links",
    "overflow",
    "breaks",
    "nonsense",
    "stalls",
    "crashes",
    "blackouts",
    "crashes-in-step",
    "retiming",
    "partitions",
    "pauses",
    "skew",
    "jumps",
    "drift",
    "disk-errors",
    "disk-damage",
    "disk-wipes",
    "sessions",
    "read-levels",
    "changes",
    "transfers",
    "strangers",
    "relays",
    "retirements",
    "rare-disk-errors",
    "kept-logs",
];

impl Faults {
    /// Draws fault rates. Each kind of fault is enabled in about two of three runs.
    pub fn draw(random: &mut Random) -> Self {
        let mut sometimes = |low, high| {
            if random.one_in(3) {
                0
            } else {
                random.between(low, high)
            }
        };
        let no_faults = Self::none();
        let mut faults = Self {
            network: NetworkFaults {
                delay_min_us: 20,
                delay_max_us: 20 + sometimes(10, 5_000),
                spike_one_in: sometimes(5, 200),
                spike_max_us: 2_000_000,
                loss_one_in: sometimes(5, 200),
                duplicate_one_in: sometimes(5, 200),
                ..no_faults.network
            },
            write_min_us: 50,
            write_max_us: 50 + sometimes(10, 20_000),
            stall_one_in: sometimes(20, 500),
            stall_max_us: 3_000_000,
            crash_every_ms: sometimes(500, 20_000),
            blackout_one_in: sometimes(3, 20),
            down_max_ms: 10_000,
            partition_every_ms: sometimes(1_000, 20_000),
            partition_max_ms: 10_000,
            pause_every_ms: sometimes(2_000, 30_000),
            pause_max_ms: 6_000,
            wall_skew_max_ms: sometimes(1, 5_000),
            drift_max_permille: sometimes(1, 50),
            snapshot_every_entries: sometimes(5, 200),
            ..no_faults
        };
        faults.network.slow_one_in = sometimes(3, 20);
        faults.network.queue_frames_max = sometimes(10, 200);
        faults.network.break_every_ms = sometimes(200, 5_000);
        faults.network.garbage_every_ms = sometimes(200, 5_000);
        faults.crash_in_step_one_in = sometimes(500, 5_000);
        faults.retime_one_in = sometimes(2, 10);
        faults.wall_jump_every_ms = sometimes(1_000, 10_000);
        faults.wall_jump_max_ms = TEN_YEARS_MS;
        faults.disk_error_every_ms = sometimes(500, 10_000);
        faults.disk_damage_every_ms = sometimes(2_000, 30_000);
        faults.session_clients = sometimes(1, 3);
        faults.read_level_one_in = sometimes(1, 4);
        faults.change_every_ms = sometimes(200, 5_000);
        faults.transfer_every_ms = sometimes(500, 10_000);
        faults.network.unknown_peer_every_ms = sometimes(200, 5_000);
        faults.relay_one_in = sometimes(1, 2);
        faults.disk_wipe_every_ms = sometimes(2_000, 30_000);
        faults.retire_one_in = sometimes(1, 2);
        faults.rare_disk_error_one_in = sometimes(2, 5);
        faults.keep_bytes_max = sometimes(1 << 10, 64 << 10);
        faults
    }

    /// Returns rates with all faults disabled.
    pub const fn none() -> Self {
        Self {
            network: NetworkFaults {
                delay_min_us: 20,
                delay_max_us: 200,
                spike_one_in: 0,
                spike_max_us: 0,
                loss_one_in: 0,
                duplicate_one_in: 0,
                slow_one_in: 0,
                queue_frames_max: 0,
                break_every_ms: 0,
                garbage_every_ms: 0,
                unknown_peer_every_ms: 0,
            },
            write_min_us: 50,
            write_max_us: 500,
            stall_one_in: 0,
            stall_max_us: 0,
            crash_every_ms: 0,
            blackout_one_in: 0,
            down_max_ms: 0,
            crash_in_step_one_in: 0,
            retime_one_in: 0,
            partition_every_ms: 0,
            partition_max_ms: 0,
            pause_every_ms: 0,
            pause_max_ms: 0,
            wall_skew_max_ms: 0,
            wall_jump_every_ms: 0,
            wall_jump_max_ms: 0,
            drift_max_permille: 0,
            disk_error_every_ms: 0,
            rare_disk_error_one_in: 0,
            disk_damage_every_ms: 0,
            disk_wipe_every_ms: 0,
            snapshot_every_entries: 0,
            session_clients: 0,
            read_level_one_in: 0,
            change_every_ms: 0,
            transfer_every_ms: 0,
            relay_one_in: 0,
            retire_one_in: 0,
            keep_bytes_max: 0,
            skip: 0,
        }
    }

    pub(super) const fn disk_latency(&self) -> DiskLatency {
        DiskLatency {
            resolution: Resolution::Micros,
            normal: Duration::from_micros(self.write_min_us)
                ..=Duration::from_micros(self.write_max_us),
            stall_one_in: self.stall_one_in,
            stall_max: Duration::from_micros(self.stall_max_us),
        }
    }

    /// Disables the faults that an engine with these capabilities does not support, and faults that
    /// exclude each other.
    #[must_use]
    pub(crate) fn for_engine(mut self, engine: Capabilities) -> Self {
        if !engine.membership_change {
            self.change_every_ms = 0;
        }
        if !engine.leadership_transfer {
            self.transfer_every_ms = 0;
        }
        if self.change_every_ms > 0 {
            self.disk_damage_every_ms = 0;
            self.disk_wipe_every_ms = 0;
        } else {
            self.retire_one_in = 0;
        }
        self
    }

    /// Disables one kind of fault, named as in [`FAULT_KINDS`](super::FAULT_KINDS). An unknown name
    /// changes nothing.
    #[must_use]
    pub fn without(mut self, kind: &str) -> Self {
        let network = &mut self.network;
        match kind {
            "delays" => network.delay_max_us = network.delay_min_us,
            "spikes" => network.spike_one_in = 0,
            "loss" => network.loss_one_in = 0,
            "duplicates" => network.duplicate_one_in = 0,
            "slow-links" => network.slow_one_in = 0,
            "overflow" => network.queue_frames_max = 0,
            "breaks" => network.break_every_ms = 0,
            "nonsense" => network.garbage_every_ms = 0,
            "stalls" => self.stall_one_in = 0,
            "crashes" => self.crash_every_ms = 0,
            "blackouts" => self.blackout_one_in = 0,
            "crashes-in-step" => self.crash_in_step_one_in = 0,
            "retiming" => self.retime_one_in = 0,
            "partitions" => self.partition_every_ms = 0,
            "pauses" => self.pause_every_ms = 0,
            "skew" => self.wall_skew_max_ms = 0,
            "jumps" => self.wall_jump_every_ms = 0,
            "drift" => self.drift_max_permille = 0,
            "disk-errors" => self.disk_error_every_ms = 0,
            "disk-damage" => self.disk_damage_every_ms = 0,
            "disk-wipes" => self.disk_wipe_every_ms = 0,
            "sessions" => self.session_clients = 0,
            "read-levels" => self.read_level_one_in = 0,
            "changes" => self.change_every_ms = 0,
            "transfers" => self.transfer_every_ms = 0,
            "strangers" => network.unknown_peer_every_ms = 0,
            "relays" => self.relay_one_in = 0,
            "retirements" => self.retire_one_in = 0,
            "rare-disk-errors" => self.rare_disk_error_one_in = 0,
            "kept-logs" => self.keep_bytes_max = 0,
            _ => {}
        }
        self
    }
}
