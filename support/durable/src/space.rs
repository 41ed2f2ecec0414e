//! [`Space`]: the size and the free space of a file system, and the space that files take.

use std::fs::{self, Metadata};
use std::path::Path;

/// Upper limit of a file system's reserve in bytes.
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The size and the free space of a file system at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// The device number of the file system.
    pub file_system: u64,
    /// The free space in bytes, without the blocks that only root may use.
    pub free_bytes: u64,
    /// The size in bytes.
    pub capacity_bytes: u64,
}

impl Space {
    /// Measures the file system of `path`. Returns `None` if its size is unknown.
    #[cfg(unix)]
    pub fn of(path: &Path) -> Option<Self> {
        use std::os::unix::fs::MetadataExt;

        let found = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let space = Self {
            file_system: fs::metadata(path).ok()?.dev(),
            free_bytes: bytes(found.f_bavail),
            capacity_bytes: bytes(found.f_blocks),
        };
        // Some network file systems report a size of 0.
        (space.capacity_bytes > 0).then_some(space)
    }

    /// Returns `None`, because only Unix reports the size of a file system.
    #[cfg(not(unix))]
    pub fn of(_: &Path) -> Option<Self> {
        None
    }

    /// Returns the number of bytes that copies leave free for the live state and the log: a tenth
    /// of the file system, up to 1 GiB.
    pub fn reserve_bytes(&self) -> u64 {
        (self.capacity_bytes / 10).min(RESERVE_BYTES_MAX)
    }
}

/// Returns the space in bytes that a file takes, or all files below a directory. Holes, and files
/// that are removed meanwhile, count as 0.
pub fn allocated_bytes(path: &Path) -> u64 {
    sum_of_files(path, bytes_of_file)
}

/// Returns the space like [`allocated_bytes`], without the files that have several hard links.
pub fn unshared_bytes(path: &Path) -> u64 {
    sum_of_files(path, |file| {
        #[cfg(unix)]
        if std::os::unix::fs::MetadataExt::nlink(file) > 1 {
            return 0;
        }
        bytes_of_file(file)
    })
}

fn sum_of_files(path: &Path, bytes: fn(&Metadata) -> u64) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries
                .map(|entry| sum_of_files(&entry.path(), bytes))
                .sum()
        }
        Ok(found) => bytes(&found),
        Err(_) => 0,
    }
}

#[cfg(unix)]
fn bytes_of_file(file: &Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(file).saturating_mul(512)
}

#[cfg(not(unix))]
fn bytes_of_file(file: &Metadata) -> u64 {
    file.len()
}
