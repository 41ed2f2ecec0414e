//! Measures the size of a log's files, and the space on its file system.

use std::fs;
use std::io;
use std::path::Path;

use consensus_api::health::DiskUsage;

use crate::format::segment::{self, UNFINISHED};
use crate::snapshots;

/// Returns the usage of the file system of `directory`. The free space excludes the blocks that are
/// reserved for root.
pub(super) fn of_file_system(directory: &Path, data_bytes: u64) -> io::Result<DiskUsage> {
    let found = rustix::fs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    Ok(DiskUsage {
        data_bytes,
        free_bytes: bytes(found.f_bavail),
        capacity_bytes: bytes(found.f_blocks),
    })
}

/// Returns the total length of the segments, the spare, the recycled files and the snapshots in the
/// data directory `directory`.
pub(super) fn data_bytes(directory: &Path) -> u64 {
    let is_part_of_log = |name: &str| {
        name == snapshots::DIRECTORY
            || name.ends_with(UNFINISHED)
            || segment::seq_of(name).is_some()
    };
    let entries =
        entries(directory).filter(|entry| entry.file_name().to_str().is_some_and(is_part_of_log));
    // The snapshots of a group are two levels down.
    entries.map(|entry| bytes_of(&entry.path(), 2)).sum()
}

/// Returns the length of a file, or of the files up to `depth` levels below a directory. A file
/// that was removed meanwhile counts as 0.
fn bytes_of(path: &Path, depth: u32) -> u64 {
    match fs::metadata(path) {
        Ok(found) if found.is_file() => found.len(),
        Ok(_) if depth > 0 => entries(path)
            .map(|entry| bytes_of(&entry.path(), depth - 1))
            .sum(),
        _ => 0,
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}
