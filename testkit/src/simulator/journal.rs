//! [`Journal`]: the log of a run, in lines for people, or as a [`Recording`]. Kept only on request.

use std::collections::VecDeque;

use consensus_api::{Batch, EngineStatus, Frame, Index, Message, NodeId, Op, Time, WriteSeq};

use super::Violation;
use crate::recording::{Event, Kind, Recording};

/// The last lines of a run, and its events.
#[derive(Debug, Default)]
pub(super) struct Journal {
    lines: VecDeque<String>,
    /// How many to keep; none by default.
    lines_max: usize,
    recording: Option<Recording>,
    /// Whom the step concerns that is being carried out.
    pub(super) concerns: Option<NodeId>,
}

impl Journal {
    pub(super) fn keep(&mut self, lines_max: usize, recording: Option<Recording>) {
        (self.lines_max, self.recording) = (lines_max, recording);
    }

    /// Something for both: the lines, and the recording.
    pub(super) fn tell(
        &mut self,
        now: Time,
        kind: Kind,
        node: impl Into<Option<NodeId>>,
        what: impl FnOnce() -> String,
    ) {
        if self.lines_max == 0 && self.recording.is_none() {
            return;
        }
        let what = what();
        self.line(now, || what.clone());
        let event = Event { node: node.into().map(|node| node.0), ..Event::when(now, kind) };
        self.record(|| event.saying(what));
    }

    /// A line for a human reader.
    pub(super) fn line(&mut self, now: Time, what: impl FnOnce() -> String) {
        if self.lines_max == 0 {
            return;
        }
        if self.lines.len() == self.lines_max {
            self.lines.pop_front();
        }
        let micros = now.0 / 1000;
        self.lines.push_back(format!("{:>6}.{:06} s  {}", micros / 1_000_000, micros % 1_000_000, what()));
    }

    /// An event for the recording.
    pub(super) fn record(&mut self, event: impl FnOnce() -> Event) {
        if let Some(recording) = &mut self.recording {
            recording.push(event());
        }
    }

    /// Logs changes of a node's role and positions.
    pub(super) fn moved(&mut self, now: Time, node: NodeId, before: EngineStatus, after: EngineStatus) {
        let (role, generation, last) = (after.role.as_str(), after.generation, after.last);
        if before.role != after.role || before.generation != after.generation {
            self.line(now, || format!("node {node} is {role} at {generation}, its log ends at {last}"));
        }
        if (before.role, before.generation, before.leader) != (after.role, after.generation, after.leader) {
            self.record_standing(now, node, after);
        }
        if before.commit != after.commit {
            let (from, to) = (before.commit.next(), after.commit);
            self.line(now, || format!("node {node} commits {from} to {to}"));
            self.record(|| Event::when(now, Kind::Commit).on(node).about(from.0, to.0));
        }
    }

    /// The role and the positions of a node.
    pub(super) fn record_standing(&mut self, now: Time, node: NodeId, standing: EngineStatus) {
        self.record(|| {
            let leader =
                standing.leader.map_or("no leader known".to_owned(), |it| format!("leader: node {it}"));
            let text = format!("{leader}; its log ends at {}", standing.last);
            Event::when(now, Kind::Role).on(node).standing(standing).saying(text)
        });
    }

    /// A request ends.
    pub(super) fn answers(&mut self, now: Time, node: NodeId, op: u64, what: impl FnOnce() -> String) {
        self.record(|| Event::when(now, Kind::Answer).on(node).numbered(op).saying(what()));
    }

    /// A snapshot of all up to this entry was taken, received or restored.
    pub(super) fn snapshot(&mut self, now: Time, node: NodeId, upto: Index, what: &str) {
        self.record(|| Event::when(now, Kind::Snapshot).on(node).about(upto.0, upto.0).saying(what));
    }

    /// A message leaves, under this number.
    pub(super) fn sends<M: Message>(
        &mut self,
        now: Time,
        ends: (NodeId, NodeId),
        number: u64,
        frame: &Frame,
    ) {
        self.record(|| {
            let (text, entries) = node::describe::<M>(frame.clone());
            let event = Event::when(now, Kind::Send).on(ends.0).with(ends.1).numbered(number).saying(text);
            match entries {
                Some(entries) => event.about(entries.start().0, entries.end().0),
                None => event,
            }
        });
    }

    /// A message is lost.
    pub(super) fn drops(&mut self, now: Time, ends: (NodeId, NodeId), number: u64, why: &str) {
        self.record(|| Event::when(now, Kind::Drop).on(ends.0).with(ends.1).numbered(number).saying(why));
    }

    /// A node begins to write this to its log.
    pub(super) fn writes(&mut self, now: Time, node: NodeId, seq: WriteSeq, batch: &Batch) {
        self.record(|| {
            let (mut event, mut words) = (Event::when(now, Kind::Write).on(node).numbered(seq.0), Vec::new());
            for op in batch.ops() {
                match op {
                    Op::Put(entry) => {
                        let index = entry.index.0;
                        let first = event.first.or(event.last).map_or(index, |first| first.min(index));
                        let last = event.last.map_or(index, |last| last.max(index));
                        event = event.about(first, last);
                        event.term = Some(entry.generation.to_string());
                    }
                    Op::HardState(_) => words.push("votes and promises".to_owned()),
                    Op::TruncateFrom(from) => words.push(format!("removes all from entry {from} on")),
                    Op::Compact { upto, .. } => words.push(format!("compacts the log up to entry {upto}")),
                    Op::SnapshotMark(mark) => {
                        words.push(format!("a snapshot covers all up to entry {}", mark.index));
                    }
                    Op::Watermark(_) => {}
                }
            }
            event.saying(words.join("; "))
        });
    }

    /// A rule is broken.
    pub(super) fn breaks(&mut self, now: Time, violation: &Violation) {
        let event = Event { node: self.concerns.map(|node| node.0), ..Event::when(now, Kind::Violation) };
        self.record(|| event.saying(format!("{}: {}", violation.property, violation.what)));
    }

    pub(super) fn into_parts(self) -> (Vec<String>, Option<Recording>) {
        (self.lines.into(), self.recording)
    }
}
