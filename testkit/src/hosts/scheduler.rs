//! [`Scheduler`]: the event queue, the fault schedule and the journal of a simulation of processes.

use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::task::Waker;
use std::time::Duration;

use quorate_consensus_api::NodeId;

use super::setup::Setup;
use crate::kernel::journal::Journal;
use crate::kernel::network::Packet;
use crate::kernel::queue::EventQueue;
use crate::kernel::schedule::FaultSchedule;
use crate::recording::Kind;

/// Number of lines that the journal keeps.
const JOURNAL_LINES_MAX: usize = 2000;

/// Bytes of a frame's body that enter the digest. Hashing whole snapshots would take most of a
/// run's time.
const HASHED_BODY_BYTES_MAX: usize = 256;

/// An event of the simulation.
pub(super) enum Event {
    /// A timer expires, or a disk completes its work.
    Wake(Waker),
    /// A process polls its tasks until all are pending.
    Poll(NodeId),
    Frame(Packet),
    /// A sender learns whether its connection works.
    Probe {
        from: NodeId,
        to: NodeId,
    },
    /// A node restarts, unless it was started since that incarnation.
    Start {
        node: NodeId,
        after_incarnation: u64,
    },
    /// A crash that was to interrupt a write of this incarnation happens without a write.
    CrashTimeout {
        node: NodeId,
        incarnation: u64,
    },
    /// The faults of a disk end, unless a later fault has extended them.
    DiskFaultEnd(NodeId),
    /// A wall clock is corrected.
    WallJumpEnd(NodeId),
    /// A pause ends. The event only makes the simulation check for runnable processes.
    PauseEnd,
}

impl From<Packet> for Event {
    fn from(packet: Packet) -> Self {
        Self::Frame(packet)
    }
}

/// The state that the simulation shares with the clocks, disks and transports of its processes.
pub(super) struct Scheduler {
    pub(super) queue: EventQueue<Event>,
    pub(super) faults: FaultSchedule,
    pub(super) journal: Journal,
    /// The running digest of all events so far.
    trace: DefaultHasher,
}

impl Scheduler {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            queue: EventQueue::default(),
            faults: FaultSchedule::skipping(setup.skip),
            journal: Journal::new(JOURNAL_LINES_MAX, setup.prints_journal),
            trace: DefaultHasher::new(),
        }
    }

    /// Pops the next event, and adds it to the digest. Advances time to `end` if no event is due by
    /// then.
    pub(super) fn next_event(&mut self, end: Duration) -> Option<Event> {
        let (key, event) = self.queue.pop_until(end)?;
        key.hash(&mut self.trace);
        if let Event::Frame(Packet {
            from, to, frame, ..
        }) = &event
        {
            let body = &frame.body[..frame.body.len().min(HASHED_BODY_BYTES_MAX)];
            (from, to, &frame.head, body, frame.len()).hash(&mut self.trace);
        }
        Some(event)
    }

    /// Adds a line to the journal, and an event to the recording.
    pub(super) fn log(&mut self, kind: Kind, node: Option<NodeId>, text: impl Display) {
        self.journal
            .log(self.queue.now(), kind, node, || text.to_string());
    }

    /// Returns the last `count` lines of the journal.
    pub(super) fn last_lines(&self, count: usize) -> String {
        self.journal
            .last_lines(count)
            .flat_map(|line| [line.as_str(), "\n"])
            .collect()
    }

    pub(super) fn digest(&self) -> u64 {
        self.trace.finish()
    }
}
