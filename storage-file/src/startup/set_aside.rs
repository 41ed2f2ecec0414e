//! Sets damaged log files aside by renaming them, for the recovery modes `Quarantine` and
//! `UnsafeTruncate`. No data is deleted.

use std::io;

use quorate_consensus_api::{StorageError, StoreId};

use super::truncated_view::Cut;
use crate::disk::Folder;
use crate::format::copy_guard;
use crate::format::identity;
use crate::format::segment::{self, ASIDE};
use crate::recovery;

/// Sets all segments, `PLACE` (the file that detects copies) and `IDENTITY` aside.
/// The snapshots stay: they are verified when read, and hold only committed entries.
pub(crate) fn whole_log(directory: &dyn Folder, store: StoreId) -> Result<(), StorageError> {
    let set_aside = || {
        let names = directory.list()?;
        let segments = names.iter().filter(|name| segment::seq_of(name).is_some());
        let with_name = |wanted: &'static str| names.iter().filter(move |name| *name == wanted);
        // `IDENTITY` is renamed last, so that after a crash in between the remaining files are
        // rejected for the same reason.
        segments
            .chain(with_name(copy_guard::FILE))
            .chain(with_name(identity::FILE))
            .try_for_each(|name| directory.rename(name, &free_name(&names, name, store)))?;
        directory.sync()
    };
    set_aside().map_err(StorageError::io(
        "cannot set aside the log in",
        directory.path(),
    ))
}

/// Sets the log aside without creating a new log. The next start finds no owner, and creates a log
/// that replaces the files set aside.
#[cfg(feature = "tool")]
pub(crate) fn for_next_start(directory: &dyn Folder, store: StoreId) -> Result<(), StorageError> {
    whole_log(directory, store)?;
    let set_aside = || {
        let snapshots = directory.folder(crate::snapshots::DIRECTORY)?;
        let names = snapshots.list()?;
        if names.iter().any(|name| name == identity::FILE) {
            snapshots.rename(identity::FILE, &free_name(&names, identity::FILE, store))?;
        }
        snapshots.sync()
    };
    set_aside().map_err(StorageError::io(
        "cannot set aside the log in",
        directory.path(),
    ))
}

/// Truncates the log at `cut`. Later segments and a copy of the segment are set aside, and the rest
/// of the segment is zeroed.
pub(super) fn truncate_log(
    directory: &dyn Folder,
    cut: Cut,
    store: StoreId,
) -> Result<(), StorageError> {
    let Cut { seq, offset } = cut;
    if !cut.keeps(seq) {
        return segments_from(directory, seq, store);
    }
    let name = &segment::file_name(seq);
    segments_from(directory, seq + 1, store)?;
    let truncate = || -> io::Result<()> {
        let segment = directory.open(name)?;
        let size = segment.size()?;
        let mut bytes = vec![0; size as usize];
        segment.read_at(&mut bytes, 0)?;
        // Keep the copy made by an interrupted attempt: the copy is complete, but the segment may
        // be zeroed already.
        let copy = format!("{offset}.{}", name_aside(name, store));
        if !directory.list()?.contains(&copy) {
            segment::write_atomically(directory, &copy, &bytes)?;
        }
        let kept_bytes = bytes.len().min(offset as usize);
        bytes[kept_bytes..].fill(0);
        segment.write_at(&bytes[kept_bytes..], kept_bytes as u64)?;
        // The file must be as long as any length recorded in the segment, or recovery reports a
        // truncated file.
        let stated_len = segment::stated_bytes(&bytes[..kept_bytes]).max(size);
        segment.set_size(stated_len)?;
        segment.sync()
    };
    truncate().map_err(StorageError::io(
        "cannot truncate",
        directory.path().join(name),
    ))
}

/// Sets aside the segments numbered `first` and higher, newest first.
fn segments_from(directory: &dyn Folder, first: u64, store: StoreId) -> Result<(), StorageError> {
    let seqs = recovery::list(directory)?;
    let set_aside = || -> io::Result<()> {
        for seq in seqs.iter().rev().filter(|seq| **seq >= first) {
            let name = segment::file_name(*seq);
            directory.rename(&name, &name_aside(&name, store))?;
            directory.sync()?;
        }
        Ok(())
    };
    set_aside().map_err(StorageError::io(
        "cannot set aside segments in",
        directory.path(),
    ))
}

/// Returns whether `name` is the name of a file that was set aside.
pub(crate) fn is_aside(name: &str) -> bool {
    name.strip_suffix(ASIDE)
        .is_some_and(|name| name.ends_with('.'))
}

/// Returns a name that is not in `names` for setting `name` aside. An interrupted attempt may have
/// taken the usual name.
fn free_name(names: &[String], name: &str, store: StoreId) -> String {
    let numbered = |number: usize| match number {
        0 => name_aside(name, store),
        _ => name_aside(&format!("{name}.{number}"), store),
    };
    let is_taken = |wanted: &String| names.contains(wanted);
    (0..=names.len())
        .map(numbered)
        .find(|wanted| !is_taken(wanted))
        .unwrap_or_else(|| numbered(names.len() + 1))
}

fn name_aside(name: &str, store: StoreId) -> String {
    format!("{name}.{store}.{ASIDE}")
}
