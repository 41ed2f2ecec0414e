//! [`Logs`]: the shape and the index of every log in a folder. A folder of a single node has one, that of group 0.

use std::collections::HashMap;
use std::sync::Arc;

use consensus_api::mutation::mutated;
use consensus_api::{GroupId, LogSummary, Op};

use crate::batch::Section;
use crate::extents::Extents;
use crate::operation::{LogId, LogOp};
use crate::parts::Part;
use crate::segment::Segment;

/// What is known of one log without reading it.
#[derive(Default, Debug)]
pub(crate) struct Log {
    number: u64,
    pub(crate) outline: LogSummary,
    pub(crate) extents: Extents,
}

/// The logs of a folder, by group.
#[derive(Default, Debug)]
pub(crate) struct Logs {
    /// Group 0, which always exists.
    pub(crate) first: Log,
    /// One table, whereas the nodes of a tree would each lie in another page.
    others: HashMap<GroupId, Box<Log>>,
    /// Grows with each removal, and is at least the number of every log.
    removals: u64,
    /// The log of the last entry in the index.
    last_put: LogId,
}

impl Logs {
    /// Whether the folder has ever had another log than that of group 0.
    pub(crate) fn is_shared(&self) -> bool {
        !self.others.is_empty() || self.removals > 0
    }

    pub(crate) const fn removals(&self) -> u64 {
        self.removals
    }

    pub(crate) fn get(&self, id: LogId) -> Option<&Log> {
        self.of_group(id.group).filter(|log| log.number == id.number)
    }

    pub(crate) fn of_group(&self, group: GroupId) -> Option<&Log> {
        if group == GroupId::ZERO { Some(&self.first) } else { self.others.get(&group).map(|log| &**log) }
    }

    fn get_mut(&mut self, id: LogId) -> Option<&mut Log> {
        if id == LogId::FIRST {
            return Some(&mut self.first);
        }
        self.others.get_mut(&id.group).map(|log| &mut **log).filter(|log| log.number == id.number)
    }

    /// All logs, by group.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LogId, &Log)> {
        let others =
            self.others.iter().map(|(group, log)| (LogId { group: *group, number: log.number }, &**log));
        let mut others: Vec<_> = others.collect();
        others.sort_unstable_by_key(|(id, _)| id.group);
        [(LogId::FIRST, &self.first)].into_iter().chain(others)
    }

    /// Applies the parts of a batch to the summaries, and creates and removes logs.
    pub(crate) fn summarize(&mut self, parts: &[Part]) {
        for section in sections(parts) {
            let log = match section.first() {
                Some(Part::Log(LogOp::Select(id))) => self.select(*id),
                Some(Part::Log(LogOp::Remove { group, removals })) => {
                    self.remove(*group, *removals);
                    &mut self.first
                }
                _ => &mut self.first,
            };
            section.iter().for_each(|part| part.replay(&mut log.outline));
        }
    }

    /// Makes the entries of a batch visible to readers, after [`summarize`](Self::summarize). Its body begins at `body_at`.
    pub(crate) fn index(&mut self, parts: &[Part], body_at: u64, segment: &Arc<Segment>) {
        for section in sections(parts) {
            let id =
                if let Some(Part::Log(LogOp::Select(id))) = section.first() { *id } else { LogId::FIRST };
            let mut adjoins = self.last_put == id;
            adjoins |= mutated("file/extent-over-another-group");
            if section.iter().any(Part::has_entries) {
                self.last_put = id;
            }
            // A later batch may have removed it.
            let Some(log) = self.get_mut(id) else { continue };
            if !adjoins {
                log.extents.interrupt();
            }
            section.iter().for_each(|part| log.extents.take(part, body_at, segment));
        }
    }

    /// Adds the content of a segment. Section by section, so that shape and index agree even if a log ends and begins again in it.
    pub(crate) fn replay(&mut self, parts: &[Part], segment: &Arc<Segment>) {
        for section in sections(parts) {
            self.summarize(section);
            self.index(section, 0, segment);
        }
    }

    /// Forgets the entries in a segment, because they have moved to another file.
    pub(crate) fn forget(&mut self, segment: u64) {
        self.first.extents.forget(segment);
        self.others.values_mut().for_each(|log| log.extents.forget(segment));
    }

    fn select(&mut self, id: LogId) -> &mut Log {
        if id == LogId::FIRST {
            return &mut self.first;
        }
        // Its number may count a removal that a crash has undone. Its own removal must lead to a higher one.
        self.removals = self.removals.max(id.number);
        let log = self.others.entry(id.group).or_default();
        if log.number != id.number {
            **log = Log { number: id.number, ..Log::default() };
        }
        log
    }

    fn remove(&mut self, group: GroupId, removals: u64) {
        if !mutated("file/removed-group-comes-back") {
            self.others.remove(&group);
        }
        self.removals = self.removals.max(removals);
    }

    /// What each segment repeats, so that older ones can be removed.
    pub(crate) fn head(&self) -> Vec<Section> {
        let mut head = Vec::new();
        for (id, log) in self.iter() {
            let section = Section { log_op: id.selection(), ops: repeated(&log.outline) };
            if section.log_op.is_some() || !section.ops.is_empty() {
                head.push(section);
            }
        }
        if mutated("file/removals-forgotten") {
            return head;
        }
        if self.removals > 0 {
            let log_op = Some(LogOp::Remove { group: GroupId::ZERO, removals: self.removals });
            head.push(Section { log_op, ops: Vec::new() });
        }
        head
    }
}

/// Splits parts before each one that names a log.
fn sections(parts: &[Part]) -> impl Iterator<Item = &[Part]> {
    parts.chunk_by(|_, next| !matches!(next, Part::Log(_)))
}

/// All of a log but its entries.
fn repeated(outline: &LogSummary) -> Vec<Op> {
    let mut ops = Vec::new();
    ops.extend(outline.hard_state.clone().map(Op::HardState));
    ops.extend(outline.snapshot.clone().map(Op::SnapshotMark));
    if outline.compacted.0 > 0 {
        ops.push(Op::Compact { upto: outline.compacted, generation: outline.compacted_generation });
    }
    if outline.watermark.0 > 0 {
        ops.push(Op::Watermark(outline.watermark));
    }
    ops
}
