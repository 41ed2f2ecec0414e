//! [`Logs`]: the summary and entry index of every log in a data directory. A single node has only
//! the log of group 0.

use std::collections::HashMap;
use std::sync::Arc;

use quorate_consensus_api::{GroupId, LogSummary, Op};
use quorate_mutation::mutated;

use crate::format::batch::Section;
use crate::format::operation::{LogId, LogOp};
use crate::format::segment::Segment;
use crate::index::extents::Extents;
use crate::index::parts::Part;

/// In-memory state of one group's log.
#[derive(Default, Debug)]
pub(crate) struct Log {
    /// The number that distinguishes the log from removed logs of the same group.
    number: u64,
    pub(crate) summary: LogSummary,
    pub(crate) extents: Extents,
}

/// The logs of a data directory, by group.
#[derive(Default, Debug)]
pub(crate) struct Logs {
    /// Log of group 0, which always exists.
    pub(crate) first: Log,
    /// Logs of the other groups. A hash table, because each node of a tree would be in another
    /// memory page.
    others: HashMap<GroupId, Box<Log>>,
    /// Removal counter. Increases with each removal, and is at least the number of every log.
    removals: u64,
    /// Log of the entry that was indexed last.
    last_put: LogId,
}

impl Logs {
    /// Returns whether the directory has ever had a group other than 0.
    pub(crate) fn is_shared(&self) -> bool {
        !self.others.is_empty() || self.removals > 0
    }

    pub(crate) const fn removals(&self) -> u64 {
        self.removals
    }

    pub(crate) fn get(&self, id: LogId) -> Option<&Log> {
        self.of_group(id.group)
            .filter(|log| log.number == id.number)
    }

    pub(crate) fn of_group(&self, group: GroupId) -> Option<&Log> {
        if group == GroupId::ZERO {
            Some(&self.first)
        } else {
            self.others.get(&group).map(|log| &**log)
        }
    }

    fn get_mut(&mut self, id: LogId) -> Option<&mut Log> {
        if id == LogId::FIRST {
            return Some(&mut self.first);
        }
        self.others
            .get_mut(&id.group)
            .map(|log| &mut **log)
            .filter(|log| log.number == id.number)
    }

    /// Returns all logs, sorted by group.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LogId, &Log)> {
        let others = self.others.iter().map(|(group, log)| {
            (
                LogId {
                    group: *group,
                    number: log.number,
                },
                &**log,
            )
        });
        let mut others: Vec<_> = others.collect();
        others.sort_unstable_by_key(|(id, _)| id.group);
        [(LogId::FIRST, &self.first)].into_iter().chain(others)
    }

    /// Applies the parts of a batch to the log summaries, and creates and removes logs.
    pub(crate) fn apply_to_summaries(&mut self, parts: &[Part]) {
        for section in sections(parts) {
            let log = match section.first() {
                Some(Part::Log(LogOp::Select(id))) => self.select(*id),
                Some(Part::Log(LogOp::Remove { group, removals })) => {
                    self.remove(*group, *removals);
                    &mut self.first
                }
                _ => &mut self.first,
            };
            for part in section {
                part.replay(&mut log.summary);
            }
        }
    }

    /// Makes the entries of a batch visible to readers. Call after
    /// [`apply_to_summaries`](Self::apply_to_summaries). `body_at` is the offset of the batch body
    /// in `segment`.
    pub(crate) fn apply_to_index(&mut self, parts: &[Part], body_at: u64, segment: &Arc<Segment>) {
        for section in sections(parts) {
            let id = if let Some(Part::Log(LogOp::Select(id))) = section.first() {
                *id
            } else {
                LogId::FIRST
            };
            let mut adjoins = self.last_put == id;
            adjoins |= mutated("file/extent-over-another-group");
            if section.iter().any(Part::has_entries) {
                self.last_put = id;
            }
            // A later batch may have removed the log.
            let Some(log) = self.get_mut(id) else {
                continue;
            };
            if !adjoins {
                log.extents.end_extent();
            }
            for part in section {
                log.extents.apply_part(part, body_at, segment);
            }
        }
    }

    /// Applies the parts of a recovered segment. Works section by section, so that summary and
    /// index agree even if a log is removed and recreated within the segment.
    pub(crate) fn replay(&mut self, parts: &[Part], segment: &Arc<Segment>) {
        for section in sections(parts) {
            self.apply_to_summaries(section);
            self.apply_to_index(section, 0, segment);
        }
    }

    /// Removes the entries in `segment` from the index, after they have moved to another file.
    pub(crate) fn remove_segment(&mut self, segment: u64) {
        self.first.extents.remove_segment(segment);
        for log in self.others.values_mut() {
            log.extents.remove_segment(segment);
        }
    }

    /// Returns the log `id`. Creates an empty log if the group has no log with that number.
    fn select(&mut self, id: LogId) -> &mut Log {
        if id == LogId::FIRST {
            return &mut self.first;
        }
        // The log's number may count a removal that a crash has undone. Removing this log must
        // still yield a higher number.
        self.removals = self.removals.max(id.number);
        let log = self.others.entry(id.group).or_default();
        if log.number != id.number {
            **log = Log {
                number: id.number,
                ..Log::default()
            };
        }
        log
    }

    fn remove(&mut self, group: GroupId, removals: u64) {
        if !mutated("file/removed-group-comes-back") {
            self.others.remove(&group);
        }
        self.removals = self.removals.max(removals);
    }

    /// Returns the checkpoint that begins each segment: all state except entries, so that older
    /// segments can be removed.
    pub(crate) fn checkpoint(&self) -> Vec<Section> {
        let mut checkpoint = Vec::new();
        for (id, log) in self.iter() {
            let section = Section {
                log_op: id.selection(),
                ops: checkpoint_ops(&log.summary),
            };
            if section.log_op.is_some() || !section.ops.is_empty() {
                checkpoint.push(section);
            }
        }
        if mutated("file/removals-forgotten") {
            return checkpoint;
        }
        if self.removals > 0 {
            let log_op = Some(LogOp::Remove {
                group: GroupId::ZERO,
                removals: self.removals,
            });
            checkpoint.push(Section {
                log_op,
                ops: Vec::new(),
            });
        }
        checkpoint
    }
}

/// Splits `parts` before each [`Part::Log`], so that each slice belongs to one log.
fn sections(parts: &[Part]) -> impl Iterator<Item = &[Part]> {
    parts.chunk_by(|_, next| !matches!(next, Part::Log(_)))
}

/// Returns the operations that restore a log's hard state, snapshot mark, compaction point and
/// watermark.
fn checkpoint_ops(summary: &LogSummary) -> Vec<Op> {
    let mut ops = Vec::new();
    ops.extend(summary.hard_state.clone().map(Op::HardState));
    ops.extend(summary.snapshot.clone().map(Op::SnapshotMark));
    if summary.compacted.0 > 0 {
        ops.push(Op::Compact {
            upto: summary.compacted,
            generation: summary.compacted_generation,
        });
    }
    if summary.watermark.0 > 0 {
        ops.push(Op::Watermark(summary.watermark));
    }
    ops
}
