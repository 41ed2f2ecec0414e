//! [`Hindrances`]: faults of single replicas, for programs that start and remove their groups themselves.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use consensus_api::{Frame, GroupId, NodeId};

use super::bundle;
use super::process::Process;
use crate::kernel::delay::skewed;
use crate::kernel::network::Packet;
use crate::shared::Shared;

/// Of each group and link, so many frames are kept to come again.
const KEPT_FRAMES_MAX: usize = 4;

/// What keeps one replica from its work, while its host and the other groups there go on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Hindrance {
    /// Its log cannot be opened, so it is not started. One that runs goes on.
    Absent,
    /// It takes no frames. Its own frames leave, and its host pulses.
    Deaf,
    /// Its log reports nothing as durable, so its state machine gets nothing more.
    Stalled,
}

/// What has in fact happened to the replicas of a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Tally {
    /// Starts of an [absent](Hindrance::Absent) replica whose log is on the disk.
    pub refused_starts: u64,
    /// Frames that a [deaf](Hindrance::Deaf) replica did not take.
    pub untaken_frames: u64,
    /// How often a [stalled](Hindrance::Stalled) replica waited for a write.
    pub stalled_writes: u64,
    /// Processes that ended while several groups had a write under way.
    pub ends_amid_batches: u64,
    /// Processes that ended while they removed a log.
    pub ends_amid_removals: u64,
    /// Frames from or to a removed replica that were sent again to meet its successor.
    pub echoes: u64,
}

/// What the storage of a process has begun and not finished.
#[derive(Default)]
pub(super) struct Work {
    /// The groups with a write under way.
    pub(super) writing: Vec<GroupId>,
    pub(super) removals: usize,
}

/// A group, a sender and a receiver.
type Way = (GroupId, NodeId, NodeId);

#[derive(Default)]
pub(super) struct State {
    until: BTreeMap<(NodeId, Hindrance, GroupId), Duration>,
    pub(super) tally: Tally,
    pub(super) work: BTreeMap<NodeId, Work>,
    echo_delay_max: Option<Duration>,
    recent: BTreeMap<Way, VecDeque<Frame>>,
    /// The last frames from and to each replica that was removed.
    earlier_lives: BTreeMap<(NodeId, GroupId), Vec<(Way, Frame)>>,
}

/// The hindrances of all replicas of a simulation. They act on hosts whose storage and transport are [wrapped](Self::wrap), and change
/// nothing in a run until one is set. Each ends at its time, not with the calm. A clone is another handle.
#[derive(Clone, Default)]
pub struct Hindrances(pub(super) Shared<State>);

impl Hindrances {
    /// Hinders a replica until this [time](super::Simulation::now), also across restarts.
    pub fn set(&self, node: NodeId, group: GroupId, hindrance: Hindrance, until: Duration) {
        self.0.lock().until.insert((node, hindrance, group), until);
    }

    /// From now on, when a replica is started on a disk from which an earlier one of its group was removed, the last frames from and to that
    /// one arrive again within so long.
    pub fn echo_within(&self, delay_max: Duration) {
        self.0.lock().echo_delay_max = Some(delay_max);
    }

    /// What has happened so far.
    pub fn tally(&self) -> Tally {
        self.0.lock().tally
    }

    /// How many groups of a machine's last process have a write under way.
    pub fn groups_writing(&self, node: NodeId) -> usize {
        self.0.lock().work.get(&node).map_or(0, |work| work.writing.len())
    }

    /// Whether a machine's last process has begun to remove a log, and not finished.
    pub fn is_removing(&self, node: NodeId) -> bool {
        self.0.lock().work.get(&node).is_some_and(|work| work.removals > 0)
    }
}

impl State {
    /// When a hindrance that is in force ends.
    pub(super) fn end_of(&self, hindrance: Hindrance, at: &Process, group: GroupId) -> Option<Duration> {
        self.until.get(&(at.id(), hindrance, group)).copied().filter(|until| at.now() < *until)
    }

    /// What a process takes of a frame that has arrived.
    pub(super) fn admit(&mut self, from: NodeId, at: &Process, mut frame: Frame) -> Option<Frame> {
        if self.until.is_empty() && self.echo_delay_max.is_none() {
            return Some(frame);
        }
        for group in bundle::groups(&frame) {
            if self.end_of(Hindrance::Deaf, at, group).is_some() {
                self.tally.untaken_frames += 1;
                frame = bundle::without(group, frame)?;
            } else {
                let recent = self.recent.entry((group, from, at.id())).or_default();
                recent.truncate(KEPT_FRAMES_MAX - 1);
                recent.push_front(frame.clone());
            }
        }
        Some(frame)
    }

    /// A replica is being removed.
    pub(super) fn keep_last_frames(&mut self, node: NodeId, group: GroupId) {
        let ways =
            self.recent.iter().filter(|((of, from, to), _)| *of == group && [from, to].contains(&&node));
        let frames = ways.flat_map(|(way, frames)| frames.iter().map(|frame| (*way, frame.clone())));
        self.earlier_lives.insert((node, group), frames.collect());
    }

    /// A replica is being started.
    pub(super) fn echo(&mut self, at: &Process, group: GroupId) {
        let frames = self.earlier_lives.remove(&(at.id(), group));
        let Some((frames, delay_max)) = frames.zip(self.echo_delay_max) else { return };
        let mut chance = at.random("echoes").stream("before", self.tally.echoes);
        for ((_, from, to), frame) in frames {
            self.tally.echoes += 1;
            at.scheduler
                .lock()
                .queue
                .schedule_in(skewed(&mut chance, delay_max), Packet::injected(from, to, frame).into());
        }
    }
}

impl fmt::Debug for Hindrances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hindrances").field("tally", &self.tally()).finish_non_exhaustive()
    }
}
