//! [`ReplicaFaults`]: faults of single replicas, for programs that start and remove their groups
//! themselves.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Frame, GroupId, NodeId};

use super::bundle;
use super::process::Process;
use crate::kernel::delay::skewed;
use crate::kernel::network::Packet;
use crate::shared::Shared;

/// Number of frames that are kept for replay, per group and link.
const KEPT_FRAMES_MAX: usize = 4;

/// A fault of one replica. The replica's host and the other groups on that host keep working.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum ReplicaFault {
    /// The replica's log cannot be opened, so the replica cannot start. A running replica is not
    /// affected.
    Absent,
    /// The replica's incoming frames are dropped. Its outgoing frames and the host heartbeats are
    /// delivered.
    Deaf,
    /// The replica's log reports no write as durable, so its state machine gets no further entries.
    Stalled,
}

/// Counters of the effects that [`ReplicaFaults`] had in a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct ReplicaFaultCounts {
    /// Failed starts of an [absent](ReplicaFault::Absent) replica whose log exists on the disk.
    pub refused_starts: u64,
    /// Frames dropped by [`ReplicaFault::Deaf`].
    pub untaken_frames: u64,
    /// Polls in which a [stalled](ReplicaFault::Stalled) replica waited for a write.
    pub stalled_writes: u64,
    /// Processes that ended while several groups had a write in flight.
    pub ends_amid_batches: u64,
    /// Processes that ended while they were removing a log.
    pub ends_amid_removals: u64,
    /// Frames from or to a removed replica that were replayed after its successor started.
    pub echoes: u64,
}

/// The operations in flight on the storage of a process.
#[derive(Default)]
pub(super) struct PendingWork {
    /// The groups with a write in flight.
    pub(super) writing: Vec<GroupId>,
    pub(super) removals: usize,
}

/// A group, a sender and a receiver.
type GroupLink = (GroupId, NodeId, NodeId);

/// The state that all clones of a `ReplicaFaults` share.
#[derive(Default)]
pub(super) struct State {
    /// The end of each fault.
    until: BTreeMap<(NodeId, ReplicaFault, GroupId), Duration>,
    pub(super) counts: ReplicaFaultCounts,
    pub(super) work: BTreeMap<NodeId, PendingWork>,
    replay_delay_max: Option<Duration>,
    /// The last frames that arrived on each link, newest first.
    recent: BTreeMap<GroupLink, VecDeque<Frame>>,
    /// The last frames from and to each removed replica.
    removed_replicas: BTreeMap<(NodeId, GroupId), Vec<(GroupLink, Frame)>>,
}

/// A shared handle to the faults of all replicas of a simulation. The faults apply to hosts whose
/// storage and transport are [wrapped](Self::wrap). Wrapping does not change a run until a fault is
/// set. A fault ends at its own time, not with the recovery phase.
#[derive(Clone, Default)]
pub struct ReplicaFaults(pub(super) Shared<State>);

impl ReplicaFaults {
    /// Sets a fault of a replica until the [time](super::Simulation::now) `until`. The fault
    /// survives restarts.
    pub fn set(&self, node: NodeId, group: GroupId, fault: ReplicaFault, until: Duration) {
        self.0.lock().until.insert((node, fault, group), until);
    }

    /// Enables the replay of stale frames. When a replica starts on a disk from which an earlier
    /// replica of its group was removed, the last frames from and to the earlier replica arrive
    /// again within `delay_max`.
    pub fn replay_within(&self, delay_max: Duration) {
        self.0.lock().replay_delay_max = Some(delay_max);
    }

    /// Returns the counters so far.
    pub fn counts(&self) -> ReplicaFaultCounts {
        self.0.lock().counts
    }

    /// Returns the number of groups with a write in flight in a machine's latest process.
    pub fn groups_writing(&self, node: NodeId) -> usize {
        self.0
            .lock()
            .work
            .get(&node)
            .map_or(0, |work| work.writing.len())
    }

    /// Returns whether a machine's latest process is in the middle of removing a log.
    pub fn is_removing(&self, node: NodeId) -> bool {
        self.0
            .lock()
            .work
            .get(&node)
            .is_some_and(|work| work.removals > 0)
    }
}

impl State {
    /// Returns the end of a fault, if the fault is active.
    pub(super) fn fault_end(
        &self,
        fault: ReplicaFault,
        process: &Process,
        group: GroupId,
    ) -> Option<Duration> {
        self.until
            .get(&(process.id(), fault, group))
            .copied()
            .filter(|until| process.now() < *until)
    }

    /// Filters an incoming frame, and keeps it for replay. Returns the part that the process
    /// receives.
    pub(super) fn admit(
        &mut self,
        from: NodeId,
        process: &Process,
        mut frame: Frame,
    ) -> Option<Frame> {
        if self.until.is_empty() && self.replay_delay_max.is_none() {
            return Some(frame);
        }
        for group in bundle::groups(&frame) {
            if self.fault_end(ReplicaFault::Deaf, process, group).is_some() {
                self.counts.untaken_frames += 1;
                frame = bundle::without(group, frame)?;
            } else {
                let recent = self.recent.entry((group, from, process.id())).or_default();
                recent.truncate(KEPT_FRAMES_MAX - 1);
                recent.push_front(frame.clone());
            }
        }
        Some(frame)
    }

    /// Saves the last frames from and to a replica that is being removed.
    pub(super) fn keep_last_frames(&mut self, node: NodeId, group: GroupId) {
        let links = self.recent.iter().filter(|((link_group, from, to), _)| {
            *link_group == group && [from, to].contains(&&node)
        });
        let frames =
            links.flat_map(|(link, frames)| frames.iter().map(|frame| (*link, frame.clone())));
        self.removed_replicas
            .insert((node, group), frames.collect());
    }

    /// Schedules the replay of the frames that were saved for the predecessor of a starting
    /// replica.
    pub(super) fn replay(&mut self, process: &Process, group: GroupId) {
        let frames = self.removed_replicas.remove(&(process.id(), group));
        let Some((frames, delay_max)) = frames.zip(self.replay_delay_max) else {
            return;
        };
        let mut rng = process
            .random("echoes")
            .stream("before", self.counts.echoes);
        for ((_, from, to), frame) in frames {
            self.counts.echoes += 1;
            process.scheduler.lock().queue.schedule_in(
                skewed(&mut rng, delay_max),
                Packet::injected(from, to, frame).into(),
            );
        }
    }
}

impl fmt::Debug for ReplicaFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hindrances")
            .field("tally", &self.counts())
            .finish_non_exhaustive()
    }
}
