//! Sets the [`Limits`] of the victims, and enforces them where a driver meets them: in the state
//! machine, on the disk and in the transport.
//!
//! All sizes are scaled down, except for the size at which a frame is large.

use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId, SendError};
use quorate_node::low_level::{ApplyWork, OutgoingFrame};

use super::cases::{Degradation, Scope};
use super::{Episode, LENGTH};
use crate::cluster::{Limits, MemberPosition};
use crate::kernel::bandwidth::Bandwidth;
use crate::kernel::disk::DiskSize;
use crate::simulator::run::Checked;
use crate::simulator::{NodeEvent, Simulation};

/// The smallest frame limit that a node accepts.
const FRAME_BYTES_MIN: usize = 64 << 10;
/// The size of a state whose copy does not fit.
const LARGE_STATE_BYTES: u64 = 1 << 20;

impl<E: Engine> Simulation<E> {
    /// Draws limits, and gives them to all victims.
    pub(super) fn impose_limits(&mut self, episode: &mut Episode) -> Checked {
        let scope = episode.case.scope;
        let shared_stream = episode.random.stream("limits", 0);
        for at in episode.victims.clone() {
            let random = &mut shared_stream.clone();
            let is_endless = random.one_in(3);
            let mut millis = |low, high| Duration::from_millis(random.between(low, high));
            let member = &mut self.members[at];
            let limits = &mut member.limits;
            match episode.case.kind {
                Degradation::StuckApply => limits.entry_time = LENGTH,
                Degradation::SlowApply => limits.entry_time = millis(300, 1_500),
                Degradation::SlowRestore => limits.restore_time = millis(7_000, 20_000),
                Degradation::SlowTransfer => limits.chunk_time = millis(1_500, 3_000),
                Degradation::StuckSnapshot => limits.snapshot_time = LENGTH,
                Degradation::SlowDisk if is_endless => limits.write_time = LENGTH,
                Degradation::SlowDisk => limits.write_time = millis(100, 3_000),
                Degradation::FullDisk if scope == Scope::AllFollowers => {
                    // No snapshot fits, so the log soon fills the disk, and stays full.
                    limits.snapshot_bytes = LARGE_STATE_BYTES;
                    limits.disk_size = Some(DiskSize(member.disk.used_bytes() + (6 << 10)));
                }
                Degradation::FullDisk if is_endless => limits.disk_size = Some(DiskSize(0)),
                Degradation::FullDisk => {
                    let free_bytes = random.below(4 << 10);
                    limits.disk_size = Some(DiskSize(member.disk.used_bytes() + free_bytes));
                }
                Degradation::NoRoomForExport => {
                    limits.disk_size = Some(DiskSize(LARGE_STATE_BYTES));
                    limits.export_bytes = LARGE_STATE_BYTES;
                }
                Degradation::ThinLinks => {
                    // A quorum does not need the links of a follower, so they can be far thinner.
                    let factor = if scope == Scope::Follower { 10 } else { 1 };
                    let bandwidth = Bandwidth::new(random.between(140_000, 220_000) / factor);
                    if episode.case.includes_leader() {
                        episode.requests.allow_for(bandwidth);
                    }
                    self.limit_links(at, bandwidth);
                }
                Degradation::LowFrameLimit | Degradation::LoweredFrameLimit => {
                    limits.send_bytes_max = Some(FRAME_BYTES_MIN);
                }
                Degradation::Backlog => {}
            }
            if self.takes_requests(at) {
                self.advance_replica(at)?;
            }
        }
        Ok(())
    }

    fn limit_links(&mut self, at: MemberPosition, bandwidth: Bandwidth) {
        for other in &self.members {
            self.network
                .set_bandwidth(self.members[at].id, other.id, bandwidth);
        }
    }

    /// Removes all limits, and lets the state machines execute their queues.
    pub(in crate::simulator) fn end_episode(&mut self) {
        if self.degraded_until.is_none() {
            return;
        }
        self.network.clear_bandwidths();
        for at in 0..self.members.len() {
            let member = &mut self.members[at];
            member.limits = Limits::default();
            for _ in 0..member.running.as_ref().map_or(0, |it| it.apply.len()) {
                self.schedule_for_node(at, Duration::ZERO, NodeEvent::Apply);
            }
        }
    }

    /// Reports the free space and the frame limit to a replica.
    pub(in crate::simulator) fn report_limits(&mut self, at: MemberPosition) {
        let member = &mut self.members[at];
        let space = member.disk_space();
        if let Some(running) = &mut member.running {
            running.replica.set_room(space);
            let bytes_max = member.limits.send_bytes_max.unwrap_or(usize::MAX);
            running.replica.set_send_bytes_max(bytes_max);
        }
    }

    /// Executes the next item in the node's apply queue, unless that item needs more time.
    pub(in crate::simulator) fn apply_when_due(&mut self, at: MemberPosition) -> Checked {
        let now = self.queue.now();
        let member = &mut self.members[at];
        let limits = &mut member.limits;
        let (time, mark) = match member.running.as_ref().and_then(|it| it.apply.front()) {
            Some(ApplyWork::Entry { .. }) => (limits.entry_time, "slow entries"),
            Some(ApplyWork::Restore(_)) => (limits.restore_time, "slow restores"),
            _ => return self.apply(at),
        };
        if time.is_zero() || limits.busy_until.take_if(|end| *end <= now).is_some() {
            return self.apply(at);
        }
        if limits.busy_until.is_none() {
            limits.busy_until = Some(now + time);
            self.count(mark);
        }
        Ok(())
    }

    /// Lets each slow state machine continue with its queue.
    pub(super) fn resume_slow_work(&mut self) {
        let now = self.queue.now();
        for at in 0..self.members.len() {
            let member = &self.members[at];
            let limits = &member.limits;
            let is_slow = !(limits.entry_time + limits.restore_time).is_zero();
            let has_work = member.running.iter().any(|it| !it.apply.is_empty());
            if is_slow && has_work && limits.busy_until.is_none_or(|end| end <= now) {
                self.schedule_for_node(at, Duration::ZERO, NodeEvent::Apply);
            }
        }
    }

    /// Returns whether the export for a transfer to `to` does not fit, and records that.
    pub(in crate::simulator) fn refuse_export(&mut self, at: MemberPosition, to: NodeId) -> bool {
        let now = self.queue.now();
        let member = &mut self.members[at];
        if member.has_room_for(member.limits.export_bytes) {
            return false;
        }
        member.limits.refused_exports.push((to, now));
        self.journal.line(now, || {
            format!("node {} has no room for an export for node {to}", member.id)
        });
        self.count("exports without disk space");
        true
    }

    /// Returns whether `frame` exceeds the limit of the transport, and reports that to the replica.
    pub(in crate::simulator) fn refuse_as_too_large(
        &mut self,
        at: MemberPosition,
        frame: &OutgoingFrame,
    ) -> bool {
        let now = self.queue.now();
        let member = &mut self.members[at];
        let local = member.local(now);
        let bytes = frame.frame.len();
        let is_too_large = member.limits.send_bytes_max.is_some_and(|max| bytes > max);
        let Some(running) = member.running.as_mut().filter(|_| is_too_large) else {
            return false;
        };
        let replica = &mut running.replica;
        if frame.forwards.is_some() {
            replica.not_sent(local, frame.to, frame.forwards, SendError::TooLarge);
        } else {
            replica.frame_too_large(local, frame.to, bytes);
            member.limits.refused_frame_at = Some(now);
        }
        true
    }
}
