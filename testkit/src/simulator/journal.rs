//! Journal entries for the events of a replica: role changes, commits, writes, snapshots and
//! responses.

use quorate_consensus_api::{Batch, EngineStatus, Index, NodeId, Op, Time, WriteSeq};

use crate::kernel::journal::Journal;
use crate::recording::{Event, Kind};

impl Journal {
    /// Logs the changes of a node's role, generation, leader and commit index.
    pub(super) fn status_changed(
        &mut self,
        now: Time,
        node: NodeId,
        before: EngineStatus,
        after: EngineStatus,
    ) {
        let role = after.role.as_str();
        let generation = after.generation;
        let last = after.last;
        if before.role != after.role || before.generation != after.generation {
            self.line(now, || {
                format!("node {node} is {role} at {generation}, its log ends at {last}")
            });
        }
        if (before.role, before.generation, before.leader)
            != (after.role, after.generation, after.leader)
        {
            self.record_status(now, node, after);
        }
        if before.commit != after.commit {
            let from = before.commit.next();
            let to = after.commit;
            self.line(now, || format!("node {node} commits {from} to {to}"));
            self.record(|| Event::when(now, Kind::Commit).on(node).about(from.0, to.0));
        }
    }

    /// Records a node's role, generation, leader and last index.
    pub(super) fn record_status(&mut self, now: Time, node: NodeId, status: EngineStatus) {
        self.record(|| {
            let leader = status.leader.map_or("no leader known".to_owned(), |it| {
                format!("leader: node {it}")
            });
            let text = format!("{leader}; its log ends at {}", status.last);
            Event::when(now, Kind::Role)
                .on(node)
                .with_status(status)
                .with_text(text)
        });
    }

    /// Records the response to a request.
    pub(super) fn response(
        &mut self,
        now: Time,
        node: NodeId,
        op: u64,
        what: impl FnOnce() -> String,
    ) {
        self.record(|| {
            Event::when(now, Kind::Answer)
                .on(node)
                .numbered(op)
                .with_text(what())
        });
    }

    /// Records that a snapshot up to `upto` was taken, received or restored.
    pub(super) fn snapshot(&mut self, now: Time, node: NodeId, upto: Index, what: &str) {
        self.record(|| {
            Event::when(now, Kind::Snapshot)
                .on(node)
                .about(upto.0, upto.0)
                .with_text(what)
        });
    }

    /// Records that a node submits `batch` to its log.
    pub(super) fn writes(&mut self, now: Time, node: NodeId, seq: WriteSeq, batch: &Batch) {
        self.record(|| {
            let mut event = Event::when(now, Kind::Write).on(node).numbered(seq.0);
            let mut parts = Vec::new();
            for op in batch.ops() {
                match op {
                    Op::Put(entry) => {
                        let index = entry.index.0;
                        let first = event
                            .first
                            .or(event.last)
                            .map_or(index, |first| first.min(index));
                        let last = event.last.map_or(index, |last| last.max(index));
                        event = event.about(first, last);
                        event.term = Some(entry.generation.to_string());
                    }
                    Op::HardState(_) => parts.push("votes and promises".to_owned()),
                    Op::TruncateFrom(from) => {
                        parts.push(format!("removes all from entry {from} on"));
                    }
                    Op::Compact { upto, .. } => {
                        parts.push(format!("compacts the log up to entry {upto}"));
                    }
                    Op::SnapshotMark(mark) => {
                        parts.push(format!("a snapshot covers all up to entry {}", mark.index));
                    }
                    Op::Watermark(_) => {}
                }
            }
            event.with_text(parts.join("; "))
        });
    }
}
