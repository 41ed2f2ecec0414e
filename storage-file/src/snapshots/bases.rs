//! The files of a log's [bases](quorate_consensus_api::SnapshotStorage::keep_bases): chooses the
//! older snapshots that stay, and removes them when the disk lacks space.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::{DiskSpace, Index, LogSummary, SnapshotMark};
use quorate_durable::internal::Space;

use super::block_guard::BlockGuard;
use super::file::UnfinishedFile;
use super::{file_name, finished_indices};
use crate::damage::Subject;
use crate::disk::Folder;
use crate::format::operation::LogId;
use crate::format::segment::UNFINISHED;
use crate::kept_bases::BaseFiles;
use crate::shared::Shared;
use crate::write::recycled::Recycled;

/// Name of the base at index 0, which has a mark and no data. The name has no index, so that no
/// release restores the file as a snapshot.
const BEGINNING: &str = "BEGINNING";
/// Maximum number of bases of a log: the base of the retained history, and the base that replaces
/// it once the history has moved on.
const BASES_MAX: usize = 2;
/// Maximum free space in bytes above the disk's reserve at which the bases are removed. It covers
/// the writes between two measurements.
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// Returns the name of the file of the base at `index`.
pub(crate) fn name_of(index: Index) -> String {
    if index == Index::ZERO {
        BEGINNING.to_owned()
    } else {
        file_name(index.0)
    }
}

/// Records the oldest intact snapshots from the index `first` on as the bases of `log`. Returns the
/// names of the other files that the newest snapshot has replaced.
pub(crate) fn choose(
    directory: &Arc<dyn Folder>,
    log: LogId,
    first: Option<Index>,
    shared: &Shared,
) -> io::Result<Vec<String>> {
    let mut older = finished_indices(&**directory)?;
    let has_newest = older.pop().is_some();
    let has_beginning = directory.list()?.iter().any(|name| name == BEGINNING);
    let beginning = has_beginning.then(|| (Index::ZERO, BEGINNING.to_owned()));
    let older = older.iter().map(|&index| (Index(index), file_name(index)));
    let damaged = shared.damage.subjects();
    let mut indexes = Vec::new();
    let mut obsolete = Vec::new();
    for (index, name) in beginning.into_iter().chain(older) {
        let is_wanted = has_newest && first.is_some_and(|first| index >= first);
        let is_usable = name == name_of(index) && !damaged.contains(&Subject::Snapshot(log, index));
        if is_wanted && is_usable && indexes.len() < BASES_MAX {
            indexes.push(index);
        } else {
            obsolete.push(name);
        }
    }
    let directory = directory.clone();
    shared.bases.set(log, BaseFiles { directory, indexes });
    Ok(obsolete)
}

/// Returns the lowest index at which the log `summary` can be replayed, if it has any entry.
pub(crate) fn first_usable(summary: &LogSummary) -> Option<Index> {
    (summary.last() > summary.compacted).then_some(summary.compacted)
}

/// Writes the base at index 0, if the log is about to replace its initial membership with the mark
/// `next`. The caller syncs the directory.
pub(super) fn save_beginning(
    directory: &dyn Folder,
    log: LogId,
    next: &SnapshotMark,
    shared: &Shared,
    recycled: &Arc<Recycled>,
) -> io::Result<()> {
    if shared.bases.wanted_from(log) != Some(Index::ZERO) {
        return Ok(());
    }
    let logged = shared.logs().get(log).and_then(|log| {
        // The log lacks the entries of a received snapshot, and of an initial state.
        let has_entries = log.summary.last() >= next.index;
        log.summary.snapshot.clone().filter(|_| has_entries)
    });
    let Some(initial) = logged.filter(|mark| mark.index == Index::ZERO) else {
        return Ok(());
    };
    let temporary_name = format!("{BEGINNING}{UNFINISHED}");
    let saved = UnfinishedFile::create(directory, &temporary_name, &initial, recycled)
        .and_then(UnfinishedFile::finish)
        .and_then(|()| directory.rename(&temporary_name, BEGINNING));
    // If the removal fails, the next start retries.
    saved.inspect_err(|_| drop(directory.remove(&temporary_name)))
}

/// Removes the finished snapshot `name`, unless another thread has removed it.
pub(super) fn remove_file(directory: &dyn Folder, name: &str) -> io::Result<()> {
    // Without the guard the kernel frees the whole file at once, which only delays the log.
    let _guard = BlockGuard::acquire(&directory.path().join(name));
    match directory.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Removes the files of bases that are no longer kept.
pub(crate) fn remove(BaseFiles { directory, indexes }: BaseFiles) {
    for name in indexes.into_iter().map(name_of) {
        if let Err(error) = remove_file(&*directory, &name) {
            tracing::warn!(%error, "cannot remove an older snapshot; trying again later");
        }
    }
}

/// Removes the bases of all logs if the log is full, or if writing `bytes` more to the real
/// directory `path` would come close to the disk's reserve.
pub(crate) fn release_if_short(shared: &Shared, path: &Path, bytes: u64) {
    let is_short = |space: Space| {
        let reserve = space.reserve_bytes();
        space.free_bytes.saturating_sub(bytes) < reserve + reserve.min(MARGIN_BYTES_MAX)
    };
    if shared.bases.is_empty()
        || shared.disk_space() == DiskSpace::Enough && !Space::of(path).is_some_and(is_short)
    {
        return;
    }
    tracing::warn!(
        "the disk is nearly full, so older snapshots are removed, and the log cannot go back before its newest snapshot; \
         free space or enlarge the disk"
    );
    shared.bases.take_all().for_each(remove);
}
