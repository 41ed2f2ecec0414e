//! [`Files`]: measures the size of a log's files, and the space on its file system.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_consensus_api::health::DiskUsage;
use quorate_consensus_api::internal::DirectoryUsage;
use quorate_durable::internal::{Claim, Space};

use crate::format::segment::{self, UNFINISHED};
use crate::snapshots;

/// The lengths of a log's files, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Files {
    /// The segments, the spare, the recycled files and the snapshots.
    total: u64,
    /// The largest finished snapshot of any group.
    largest_snapshot: u64,
    /// The snapshots that are being written or received.
    unfinished_snapshots: u64,
}

impl Files {
    /// Lists the data directory `directory`. A file that is removed meanwhile counts as 0.
    pub(super) fn of(directory: &Path) -> Self {
        let mut files = Self::default();
        for (name, path) in entries(directory) {
            if name == snapshots::DIRECTORY {
                // The snapshots of a group are in a subdirectory.
                files.add_snapshots(&path, 1);
            } else if name.ends_with(UNFINISHED) || segment::seq_of(&name).is_some() {
                files.total += fs::metadata(path).map_or(0, |found| found.len());
            }
        }
        files
    }

    /// Adds the files in `directory`, and in up to `depth` levels of subdirectories.
    fn add_snapshots(&mut self, directory: &Path, depth: u32) {
        for (name, path) in entries(directory) {
            match fs::metadata(&path) {
                Ok(found) if found.is_file() => self.add_snapshot(&name, found.len()),
                Ok(_) if depth > 0 => self.add_snapshots(&path, depth - 1),
                _ => {}
            }
        }
    }

    fn add_snapshot(&mut self, name: &str, bytes: u64) {
        self.total += bytes;
        if snapshots::index_of(name).is_some() {
            self.largest_snapshot = self.largest_snapshot.max(bytes);
        } else if name.ends_with(UNFINISHED) || name.ends_with(snapshots::PARTIAL) {
            self.unfinished_snapshots += bytes;
        }
    }

    /// Returns the usage of `directory`, which has these files, if its file system has a size.
    pub(super) fn usage(self, directory: &Path) -> Option<DirectoryUsage> {
        let space = Space::of(directory)?;
        Some(DirectoryUsage {
            path: directory.to_owned(),
            file_system: space.file_system,
            disk: DiskUsage {
                data_bytes: self.total,
                free_bytes: space.free_bytes,
                capacity_bytes: space.capacity_bytes,
            },
            reserve_bytes: space.reserve_bytes(),
            copy_bytes: self.largest_snapshot.max(Claim::refused_bytes(&space)),
            temporary_bytes: self.unfinished_snapshots,
        })
    }
}

/// Returns the name and the path of each entry of `directory`.
fn entries(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
}
