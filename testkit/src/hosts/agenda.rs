//! [`Agenda`]: virtual time, what is due when, and the record of what has happened.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::task::Waker;
use std::time::Duration;

use consensus_api::{Frame, NodeId};

/// The journal keeps the last so many lines.
const JOURNAL_LINES_MAX: usize = 2000;

/// Enough to tell two runs apart. Hashing whole snapshots would take most of a run's time.
const HASHED_BODY_BYTES_MAX: usize = 256;

/// Something that is due.
pub(super) enum Event {
    /// A timer rings, or a disk is done.
    Wake(Waker),
    /// A process runs until it has nothing left to do.
    Turn(NodeId),
    Frame {
        from: NodeId,
        to: NodeId,
        frame: Frame,
    },
    /// A sender finds out whether its frames get through.
    Probe {
        from: NodeId,
        to: NodeId,
    },
    /// The process after this life is started, unless it has been.
    Start {
        node: NodeId,
        after_life: u64,
    },
    /// The failure that waits for a write of this life comes without one.
    Doom {
        node: NodeId,
        life: u64,
    },
    /// The faults of a disk end, unless it was struck again.
    DiskRight(NodeId),
    /// A wall clock is set right.
    WallRight(NodeId),
    /// A fault ends that only has to be looked at again.
    Nothing,
}

/// An event's place in the agenda. Of two at the same time the one that was planned first comes first.
pub(super) type Slot = (Duration, u64);

#[derive(Default)]
pub(super) struct Agenda {
    /// True time since the start.
    pub(super) now: Duration,
    pub(super) is_calm: bool,
    pub(super) tells: bool,
    events: BTreeMap<Slot, Event>,
    stamps: u64,
    journal: VecDeque<String>,
    trace: DefaultHasher,
}

impl Agenda {
    /// A number above all earlier ones.
    pub(super) const fn stamp(&mut self) -> u64 {
        self.stamps += 1;
        self.stamps
    }

    pub(super) fn plan_at(&mut self, at: Duration, event: Event) -> Slot {
        let slot = (at.max(self.now), self.stamp());
        self.events.insert(slot, event);
        slot
    }

    pub(super) fn plan_in(&mut self, wait: Duration, event: Event) -> Slot {
        self.plan_at(self.now.saturating_add(wait), event)
    }

    pub(super) fn cancel(&mut self, slot: Slot) -> Option<Event> {
        self.events.remove(&slot)
    }

    /// Moves on to the next event, or to `end` if there is none until then.
    pub(super) fn next(&mut self, end: Duration) -> Option<Event> {
        let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= end) else {
            self.now = self.now.max(end);
            return None;
        };
        let (slot, event) = first.remove_entry();
        self.now = slot.0;
        slot.hash(&mut self.trace);
        if let Event::Frame { from, to, frame } = &event {
            let body = &frame.body[..frame.body.len().min(HASHED_BODY_BYTES_MAX)];
            (from, to, &frame.head, body, frame.len()).hash(&mut self.trace);
        }
        Some(event)
    }

    /// Empties it. Wakers hold tasks, which hold the agenda.
    pub(super) fn clear(&mut self) -> BTreeMap<Slot, Event> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn tell(&mut self, what: impl Display) {
        let line = format!("{:12.6} s  {what}", self.now.as_secs_f64());
        if self.tells {
            eprintln!("{line}");
        }
        if self.journal.len() == JOURNAL_LINES_MAX {
            self.journal.pop_front();
        }
        self.journal.push_back(line);
    }

    /// The last lines of the journal.
    pub(super) fn journal(&self, lines_max: usize) -> String {
        let last = self.journal.iter().skip(self.journal.len().saturating_sub(lines_max));
        last.flat_map(|line| [line.as_str(), "\n"]).collect()
    }

    pub(super) fn digest(&self) -> u64 {
        self.trace.finish()
    }
}
