//! [`ArchiveSurvey`]: the ranges of an archive that can be restored, and the faults of its files.

use std::collections::VecDeque;

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{ChangePosition, Index, LogTime};

use crate::recovery::archive::base_file;
use crate::recovery::archive::chain::read_linked;
use crate::recovery::archive::entry_file::EntryFile;
use crate::recovery::archive::layout::{Layout, Span};
use crate::recovery::backup::BackupInfo;

/// Maximum number of faults that a survey describes.
const FAULTS_MAX: usize = 100;

/// The result of [`Archive::list`](super::Archive::list) and of
/// [`Archive::check`](super::Archive::check).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct ArchiveSurvey {
    /// The ranges that can be restored, the oldest first. A gap or a fault separates them.
    pub ranges: Vec<ArchiveRange>,
    /// The descriptions of the first 100 damaged or missing files. A gap is no fault.
    pub faults: Vec<String>,
    /// The descriptions of the first 100 files that are missing among the newest files of an
    /// archiver that was running. A copy that is made meanwhile may lack them, so they are no
    /// faults.
    pub missing_newest: Vec<String>,
}

/// A part of an archive in which every position and every time can be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ArchiveRange {
    /// The first position at which a restore can end.
    pub first: ChangePosition,
    /// The last position at which a restore can end. It follows the last entry.
    pub last: ChangePosition,
    /// The wall time of the first state. A restore can end at any later time in the range.
    pub first_time: LogTime,
    /// The wall time of the last entry.
    pub last_time: LogTime,
    /// The number of bases.
    pub bases: usize,
}

/// Builds an [`ArchiveSurvey`] in one pass over the files, in the order of the log.
pub(super) struct Surveyor<'a> {
    layout: &'a Layout,
    /// The indexes of all bases, whether they are intact or not.
    indexes: &'a [Index],
    /// The index and the log time of each intact base that no range includes yet.
    bases: VecDeque<(Index, LogTime)>,
    /// The last entry whose absence is a fault.
    settled: Index,
    survey: ArchiveSurvey,
}

impl<'a> Surveyor<'a> {
    pub(super) fn new(layout: &'a Layout, indexes: &'a [Index], settled: Index) -> Self {
        Self {
            layout,
            indexes,
            bases: VecDeque::new(),
            settled,
            survey: ArchiveSurvey::default(),
        }
    }

    /// Surveys the names of the files that `is_readable` accepts.
    pub(super) fn list(
        mut self,
        is_readable: impl Fn(&Span) -> bool,
    ) -> Result<ArchiveSurvey, String> {
        for index in self.indexes {
            self.add_base(base_file::describe(self.layout, *index));
        }
        self.walk(|span| Ok(is_readable(span)))
    }

    /// Surveys the contents of the files.
    pub(super) fn check(mut self, progress: &mut dyn FnMut(u64)) -> Result<ArchiveSurvey, String> {
        let layout = self.layout;
        for index in self.indexes {
            let verified = base_file::verify(layout, *index, &Cancellation::default());
            progress(verified.as_ref().map_or(0, |base| base.state_bytes));
            self.add_base(verified);
        }
        let mut last = Index::ZERO;
        let mut checksum = None;
        self.walk(|span| {
            let file = read_linked(layout, span, last, checksum)?;
            progress(file.bytes());
            if span.last > last {
                last = span.last;
                checksum = file.tail().checksum;
            }
            Ok(true)
        })
    }

    fn add_base(&mut self, base: Result<BackupInfo, String>) {
        match base {
            Ok(base) => self.bases.push_back((base.index, base.log_time)),
            Err(fault) => self.add_fault(fault),
        }
    }

    fn add_fault(&mut self, fault: String) {
        if self.survey.faults.len() < FAULTS_MAX {
            self.survey.faults.push(fault);
        }
    }

    /// Visits the files after the oldest base. Earlier files are left from an interrupted pruning.
    fn walk(
        mut self,
        mut is_usable: impl FnMut(&Span) -> Result<bool, String>,
    ) -> Result<ArchiveSurvey, String> {
        let mut named = self.indexes.first().copied().unwrap_or_default();
        let mut spans = self.layout.spans(named.next())?;
        while let Some(span) = spans.next()? {
            if span.first > named.next() && !self.follows_gap(&span) {
                let missing = format!(
                    "a file is missing between entry {named} and {}",
                    self.layout.entries(&span).display()
                );
                if named < self.settled {
                    self.add_fault(missing);
                } else if self.survey.missing_newest.len() < FAULTS_MAX {
                    self.survey.missing_newest.push(missing);
                }
            }
            named = named.max(span.last);
            match is_usable(&span) {
                Ok(true) => self.add_entries(&span),
                Ok(false) => {}
                Err(fault) => self.add_fault(fault),
            }
        }
        while let Some((index, time)) = self.bases.pop_front() {
            self.include_base(index, time);
        }
        Ok(self.survey)
    }

    /// Returns whether the archiver began `span` at a base, without the entries before it.
    fn follows_gap(&self, span: &Span) -> bool {
        self.indexes.binary_search(&Index(span.first.0 - 1)).is_ok()
            && EntryFile::read(self.layout, span).is_ok_and(|file| file.header.previous.is_none())
    }

    /// Extends the last range by `span`, after the bases at which a range may begin.
    fn add_entries(&mut self, span: &Span) {
        while !self.extend(span)
            && let Some(&(index, time)) = self.bases.front()
            && index < span.last
        {
            self.bases.pop_front();
            self.include_base(index, time);
        }
    }

    /// Extends the last range by `span`, if no entry lies between them. Returns whether none does.
    fn extend(&mut self, span: &Span) -> bool {
        match self.survey.ranges.last_mut() {
            Some(range) if span.first <= range.last.index => {
                range.last = range.last.max(ChangePosition::after_entry(span.last));
                range.last_time = range.last_time.max(span.time);
                true
            }
            _ => false,
        }
    }

    /// Counts a base in the last range, or begins a range at the base.
    fn include_base(&mut self, index: Index, time: LogTime) {
        let position = ChangePosition::after_entry(index);
        match self.survey.ranges.last_mut() {
            Some(range) if position <= range.last => range.bases += 1,
            _ => self.survey.ranges.push(ArchiveRange {
                first: position,
                last: position,
                first_time: time,
                last_time: time,
                bases: 1,
            }),
        }
    }
}
