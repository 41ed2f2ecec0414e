//! [`Archive`]: a directory with backups of a cluster, and the committed entries between them.
//!
//! A base is such a backup. A *gap* is a run of entries that the archiver has missed; a base
//! follows each gap. `storage-file/FORMAT.md` specifies the files.
//!
//! | module | job |
//! |---|---|
//! | `layout` | the names of the files |
//! | `entry_file`, `base_file` | the content of the files |
//! | `head` | the file that says how far the archive must reach |
//! | `chain` | reads consecutive entries across files |
//! | `survey` | finds the ranges that can be restored, and the faults |
//! | `writer` | adds and prunes files, for the archiver of the crate `quorate-client` |

mod base_file;
mod chain;
pub(crate) mod entry_file;
pub(crate) mod head;
mod layout;
mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod writer;

use std::path::{Path, PathBuf};

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{ClusterId, Entry, GroupId, Index};
use quorate_text::program_name;

pub use self::survey::{ArchiveRange, ArchiveSurvey};
use crate::recovery::archive::chain::Chain;
use crate::recovery::archive::entry_file::EntryFile;
use crate::recovery::archive::head::ArchiveHead;
use crate::recovery::archive::layout::{Layout, Span};
use crate::recovery::archive::survey::Surveyor;
use crate::recovery::backup::BackupInfo;
use crate::recovery::history::{Base, History, HistoryError, HistoryInfo, Until, WallTimes};

/// Size in bytes at which [`History::entries`] reads no further file.
const PIECE_BYTES: usize = 1 << 20;

/// An archive, opened for reading. As a [`History`], it restores or replays any position in its
/// [ranges](Self::list).
///
/// It writes nothing and takes no lock, so it also reads a read-only copy, and the directory of a
/// running archiver. The history ends where the archive ended when it was opened. All methods
/// block.
#[derive(Debug)]
pub struct Archive {
    layout: Layout,
    /// The indexes of the bases, in ascending order.
    bases: Vec<Index>,
    info: HistoryInfo,
    /// The reason why entries may follow the last entry that the archive has.
    end_fault: Option<String>,
    /// The last entry whose absence is a fault.
    settled: Index,
    /// The last base that has passed its verification.
    verified: Option<Index>,
    /// The bases that were skipped because they are damaged, each with its fault.
    damaged: Vec<(Index, String)>,
    /// The reader that has returned the last entries.
    chain: Option<Chain>,
}

impl Archive {
    /// Returns whether `path` is a directory with a base or with the lock of an archiver.
    pub fn exists(path: impl AsRef<Path>) -> bool {
        layout::is_archive(path.as_ref())
    }

    /// Opens the archive in `directory`.
    ///
    /// # Errors
    /// [`HistoryError::Source`] if the directory has no readable base, or bases of several clusters.
    pub fn open(directory: impl Into<PathBuf>) -> Result<Self, HistoryError> {
        Self::read(&directory.into()).map_err(HistoryError::Source)
    }

    fn read(root: &Path) -> Result<Self, String> {
        let program = program_name();
        let mut fault = format!(
            "{} has no base of an archive; name the directory of `{program} archive`, and wait until its first base, or the copy, is complete. For the directory of a stopped node, use `{program} recover`",
            root.display()
        );
        // A running archiver writes its head after the files that the head promises.
        let head = ArchiveHead::read(root);
        let Some((layout, bases)) = Layout::find(root)? else {
            return Err(fault);
        };
        let head = head.and_then(|head| {
            head.map(|head| head.of_cluster(layout.cluster, root))
                .transpose()
        });
        let last = layout.last_entry()?.max(bases.last().copied());
        for base in bases.iter().rev() {
            match base_file::describe(&layout, *base) {
                Ok(base) => {
                    let last = last.unwrap_or_default();
                    return Ok(Self::new(layout, bases, &base, last, head));
                }
                Err(error) => fault = error,
            }
        }
        Err(fault)
    }

    /// Returns the archive whose newest readable base is `base`, and whose files end at `last`.
    fn new(
        layout: Layout,
        bases: Vec<Index>,
        base: &BackupInfo,
        last: Index,
        head: Result<Option<ArchiveHead>, String>,
    ) -> Self {
        let mut info = HistoryInfo {
            last,
            committed: last,
            group: base.group.or_else(|| group_of_entries(&layout, last)),
            ..base.history_info()
        };
        let mut end_fault = None;
        let mut settled = Index(u64::MAX);
        let mut wall_times = WallTimes::default();
        // Members of 0.1.3 write no clock records, and do not name their group in a base.
        let mut indexed = match base.group {
            Some(_) => bases.first().copied().unwrap_or(last),
            None => last,
        };
        match head {
            Ok(None) => {}
            Ok(Some(head)) => {
                end_fault = head.missing_after(last);
                if head.last <= last {
                    info.complete_until = info.complete_until.max(head.complete_until);
                }
                if !head.engine.is_empty() && head.last >= base.index {
                    info.engine.clone_from(&head.engine);
                }
                if head.gap.is_none_or(|(after, _)| after < last) {
                    settled = head.settled;
                }
                info.clock_faults = head.clock_faults;
                wall_times = head.wall_times;
                indexed = head.last;
            }
            Err(fault) => {
                end_fault = Some(format!("{fault}, so the newest files may be missing"));
            }
        }
        let mut archive = Self {
            layout,
            bases,
            info,
            end_fault,
            settled,
            verified: None,
            damaged: Vec::new(),
            chain: None,
        };
        // The head lags by a few seconds, and the newest entries may show a step of the clocks.
        wall_times.read(&mut archive, Index(indexed.0.saturating_add(1)));
        archive.info.wall_times = Some(wall_times);
        archive.chain = None;
        archive
    }

    /// Returns the ID of the archived cluster, or of the archived group of a host.
    pub const fn cluster_id(&self) -> ClusterId {
        self.layout.cluster
    }

    /// Returns the faults of the damaged bases that the last call of [`History::base`] has skipped.
    pub fn skipped_bases(&self) -> impl Iterator<Item = &str> {
        self.damaged.iter().map(|(_, fault)| fault.as_str())
    }

    /// Returns the ranges that can be restored. Trusts the names of the files, so it finds missing
    /// files, and little other damage.
    ///
    /// # Errors
    /// [`HistoryError::Source`] if a directory cannot be listed.
    pub fn list(&self) -> Result<ArchiveSurvey, HistoryError> {
        Surveyor::new(&self.layout, &self.bases, self.settled)
            .list(|_| true)
            .map(|survey| self.with_head(survey))
            .map_err(HistoryError::Source)
    }

    /// Reads every file, and verifies its checksums and its link to the previous file. Calls
    /// `progress` with the number of bytes of each file that it has read.
    ///
    /// # Errors
    /// As for [`list`](Self::list). Damage is no error, but a [fault](ArchiveSurvey::faults).
    pub fn check(&self, mut progress: impl FnMut(u64)) -> Result<ArchiveSurvey, HistoryError> {
        Surveyor::new(&self.layout, &self.bases, self.settled)
            .check(&mut progress)
            .map(|survey| self.with_head(survey))
            .map_err(HistoryError::Source)
    }

    /// Adds the fault of the archive's end to `survey`, and replaces its log times by wall times.
    fn with_head(&self, mut survey: ArchiveSurvey) -> ArchiveSurvey {
        if self.info.last < self.settled {
            survey.faults.extend(self.end_fault.clone());
        } else {
            survey.missing_newest.extend(self.end_fault.clone());
        }
        if let Some(wall_times) = &self.info.wall_times {
            for range in &mut survey.ranges {
                range.first_time = wall_times.wall_of(range.first_time);
                range.last_time = wall_times.wall_of(range.last_time);
            }
        }
        survey
    }

    /// Returns the base `index`, if `until` includes it. Verifies the whole file first, because a
    /// restore cannot change to an older base once it has begun.
    fn open_base(&mut self, index: Index, until: Until) -> Result<Option<Base>, String> {
        if !until.includes(index, base_file::describe(&self.layout, index)?.log_time) {
            return Ok(None);
        }
        if self.verified != Some(index) {
            base_file::verify(&self.layout, index, &Cancellation::default())?;
            self.verified = Some(index);
        }
        base_file::open(&self.layout, index).map(|(base, _)| Some(base))
    }

    /// Returns the error for a state that cannot be reached. `lost` is an entry that cannot be read.
    fn unreachable(&self, cause: String, lost: Option<Index>) -> HistoryError {
        let mut bases = self.bases.clone();
        bases.retain(|base| self.damaged.iter().all(|(damaged, _)| damaged != base));
        let is_readable = |span: &Span| lost.is_none_or(|lost| !span.contains(lost));
        let survey = Surveyor::new(&self.layout, &bases, self.settled).list(is_readable);
        let ranges = survey.map_or_default(|survey| survey.ranges);
        let causes: Vec<&str> = self.skipped_bases().chain([cause.as_str()]).collect();
        HistoryError::Unreachable {
            cause: causes.join("; "),
            ranges: ranges
                .iter()
                .map(|range| (range.first, range.last))
                .collect(),
            remedy: Some("use another copy of the archive".to_owned()),
        }
    }

    /// Returns the entries of one file, from `first` on.
    fn read_file(&mut self, first: Index) -> Result<Vec<Entry>, String> {
        match &mut self.chain {
            Some(chain) if chain.next() == first => chain.read(),
            other => other.insert(Chain::new(&self.layout, first)?).read(),
        }
    }
}

impl History for Archive {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        self.damaged.clear();
        for index in self.bases.clone().into_iter().rev() {
            match self.open_base(index, until) {
                Ok(Some(base)) => return Ok(base),
                Ok(None) => {}
                Err(fault) => {
                    tracing::warn!("{fault}; trying an older base");
                    self.damaged.push((index, fault));
                }
            }
        }
        let cause = format!("the archive has no base that restores the state before {until}");
        Err(self.unreachable(cause, None))
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        if let Some(fault) = self.end_fault.as_ref().filter(|_| first > self.info.last) {
            return Err(self.unreachable(fault.clone(), None));
        }
        let mut piece: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        while next <= self.info.last && bytes < PIECE_BYTES {
            match self.read_file(next) {
                Ok(entries) => {
                    bytes += entries.iter().map(Entry::record_len).sum::<usize>();
                    next = Index(next.0 + entries.len() as u64);
                    piece.extend(entries);
                }
                Err(fault) if piece.is_empty() => return Err(self.unreachable(fault, Some(next))),
                // The caller may not need the rest. Otherwise the next call fails.
                Err(_) => break,
            }
        }
        piece.retain(|entry| entry.index <= self.info.last);
        Ok(piece)
    }

    fn warnings(&self) -> Vec<String> {
        let skipped =
            |fault| format!("a damaged base is skipped, and an older base is used: {fault}");
        self.skipped_bases().map(skipped).collect()
    }
}

/// Returns the group in the file with the entry `last`. Bases before 0.1.4 do not name their group.
fn group_of_entries(layout: &Layout, last: Index) -> Option<GroupId> {
    let span = layout.spans(last).ok()?.next().ok()??;
    Some(EntryFile::read(layout, &span).ok()?.header.group)
}
