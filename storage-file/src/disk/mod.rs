//! File system abstraction: the traits [`Folder`] (a directory) and [`File`], and their
//! implementation [`RealFolder`] on `std::fs`.
//!
//! The rest of the crate uses these traits, so it runs unchanged on the simulated disk of the
//! tests, which loses unsynced writes.

pub(crate) mod read_only;

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use quorate_durable::Access;
use quorate_durable::internal::LockedFile;

/// A directory and its files. File names contain no path separators.
pub trait Folder: Send + Sync + 'static {
    /// Returns the directory's path, for error messages.
    fn path(&self) -> &Path;

    /// Returns the names in the directory, in any order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file, or fails if the name exists. The name is durable after
    /// [`sync`](Self::sync).
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Renames a file and replaces any file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Unlinks a file. Open handles stay valid.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creations, renames and removals durable.
    fn sync(&self) -> io::Result<()>;

    /// Opens a subdirectory, and creates it durably if it is missing.
    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>>;

    /// Returns the names of the subdirectories, in any order. The list may also contain file names.
    fn folders(&self) -> io::Result<Vec<String>> {
        self.list()
    }

    /// Removes an empty subdirectory. The default implementation does nothing.
    fn remove_folder(&self, name: &str) -> io::Result<()> {
        let _ = name;
        Ok(())
    }

    /// Locks a file against other processes, and creates the file if it is missing. Returns `None`
    /// if another process holds the lock.
    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>>;

    /// Returns an ID that differs between a file and its copies: the inode number in the upper 64
    /// bits, and the birth time, or 0 if unknown, in the lower 64 bits. Returns `None` if the file
    /// system has no inode numbers.
    fn file_number(&self, name: &str) -> io::Result<Option<u128>>;

    /// Returns the properties of the directory's file system. The default implementation returns
    /// [`Volume::default`].
    fn volume(&self) -> io::Result<Volume> {
        Ok(Volume::default())
    }

    /// Returns whether [`path`](Self::path) names this directory in the operating system. Only then
    /// is the log scrubbed and its disk usage measured, both without this trait. The default
    /// implementation returns `false`.
    fn is_real(&self) -> bool {
        false
    }

    /// Returns an ID that changes whenever unsynced writes may have been lost, such as the boot ID
    /// of the operating system. The default implementation returns `None`, which means unknown.
    fn boot(&self) -> Option<u128> {
        None
    }

    /// Returns a random number, for store IDs and checksum salts.
    fn random(&self) -> io::Result<u128>;
}

/// Properties of a file system that matter for detecting copies of a log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Volume {
    /// File system ID, if the ID changes when a snapshot replaces the original, as on btrfs and
    /// ZFS.
    pub number: Option<u64>,
    /// True if the [inode numbers](Folder::file_number) of files may change at any time.
    pub renumbers: bool,
}

impl Volume {
    /// Describes a file system whose inode numbers may change whenever Linux reloads a file, such
    /// as FAT or SMB.
    pub const fn renumbering() -> Self {
        Self {
            number: None,
            renumbers: true,
        }
    }
}

/// An open file. Reads and writes are positional, so they can run concurrently.
pub trait File: Send + Sync + 'static {
    /// Returns the file's length in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Fills `into` with the bytes at `offset`. Fails if the file is too short.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, and extends the file if necessary. The data is durable
    /// after [`sync`](Self::sync).
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Writes zeros at `offset` to preallocate a range that small writes will overwrite later.
    /// Defaults to [`write_at`](Self::write_at).
    fn fill_at(&self, zeros: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(zeros, offset)
    }

    /// Truncates the file, or extends it with zeros.
    fn set_size(&self, bytes: u64) -> io::Result<()>;

    /// Makes written data and the length durable. After an error the durable state is unknown.
    fn sync(&self) -> io::Result<()>;
}

/// Returns whether `error` reports a full disk or an exceeded quota.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Returns whether `error` reports too many open files in the process or the system. The condition
/// is temporary, and the failed operation had no effect.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    // ENFILE and EMFILE, which have no `ErrorKind`; the numbers are the same on every Unix.
    matches!(error.raw_os_error(), Some(23 | 24)) && cfg!(unix)
}

/// Guard of a file lock. Dropping the guard releases the lock.
pub trait Lock: Send + Sync {}

/// A directory on the operating system's file system.
#[derive(Debug)]
pub struct RealFolder {
    path: PathBuf,
    /// See [`FileLogConfig::owner_only`](crate::FileLogConfig#structfield.owner_only).
    owner_only: bool,
}

impl RealFolder {
    /// Opens the directory `path`, and creates it and its parents durably if they are missing. New
    /// directories get mode 0700 and new files 0600.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::open_with(path, true)
    }

    /// Opens the directory `path` like [`open`](Self::open). If `owner_only` is `false`, only the
    /// umask limits the modes of new directories and files.
    pub fn open_with(path: &Path, owner_only: bool) -> io::Result<Self> {
        let access = if owner_only {
            Access::OwnerOnly
        } else {
            Access::Umask
        };
        // Callers add the operation and the path, and need the error number of the system.
        quorate_durable::create_directory(path, access).map_err(|error| error.cause)?;
        Ok(Self {
            path: path.to_owned(),
            owner_only,
        })
    }

    /// Returns read-write open options with the mode for a new file.
    fn file_options(&self) -> fs::OpenOptions {
        let mut options = fs::File::options();
        options
            .read(true)
            .write(true)
            .mode(if self.owner_only { 0o600 } else { 0o666 });
        options
    }

    /// Returns a handle for `path` without checking or creating the directory.
    pub(crate) const fn unchecked(path: PathBuf) -> Self {
        Self {
            path,
            owner_only: true,
        }
    }
}

/// Magic numbers (`man 2 statfs`) of the file systems whose inode numbers may change whenever Linux
/// reloads a file.
#[cfg(target_os = "linux")]
const RENUMBERING_FILE_SYSTEMS: [u32; 7] = [
    0x4d44,      // FAT
    0x2011_bab0, // exFAT
    0x517b,      // SMB, in three versions
    0xff53_4d42,
    0xfe53_4d42,
    0x786f_4256, // VirtualBox shared folders
    0x6573_5546, // FUSE: some implementations number files in lookup order
];
/// Magic numbers of the file systems whose snapshots get another file system ID.
#[cfg(target_os = "linux")]
const WITH_SNAPSHOT_IDS: [u32; 2] = [
    0x9123_683e, // btrfs
    0x2fc1_2fc1, // ZFS
];

/// Returns whether freeing a large file on the file system of `path` can stall the syncs of other
/// files. File systems with snapshots free space in the background, and on a network share the
/// server does.
#[cfg(target_os = "linux")]
#[allow(clippy::cast_sign_loss)] // the magic number is a pattern of 32 bits
pub(crate) fn freeing_stalls_syncs(path: &Path) -> io::Result<bool> {
    const NFS: u32 = 0x6969;
    let kind = rustix::fs::statfs(path)?.f_type as u32;
    Ok(kind != NFS
        && !RENUMBERING_FILE_SYSTEMS.contains(&kind)
        && !WITH_SNAPSHOT_IDS.contains(&kind))
}

#[cfg(not(target_os = "linux"))]
#[allow(clippy::unnecessary_wraps, reason = "as on Linux")]
pub(crate) const fn freeing_stalls_syncs(_: &Path) -> io::Result<bool> {
    Ok(false)
}

impl Folder for RealFolder {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?;
        names
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(
            self.file_options()
                .create_new(true)
                .open(self.path.join(name))?,
        ))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(
            fs::File::options()
                .read(true)
                .write(true)
                .open(self.path.join(name))?,
        ))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let to = self.path.join(to);
        fs::rename(self.path.join(from), &to)?;
        if self.volume()?.renumbers {
            // On FAT, the new directory entry has no length until the file is synced again.
            fs::File::open(to)?.sync_all()?;
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        quorate_durable::sync_directory(&self.path).map_err(|error| error.cause)
    }

    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        Ok(Arc::new(Self::open_with(
            &self.path.join(name),
            self.owner_only,
        )?))
    }

    fn remove_folder(&self, name: &str) -> io::Result<()> {
        fs::remove_dir(self.path.join(name))
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        let file = self
            .file_options()
            .create(true)
            .truncate(false)
            .open(self.path.join(name))?;
        lock_unless_held(LockedFile::exclusive(file))
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        let file = fs::metadata(self.path.join(name))?;
        // The inode number alone is not enough, because it may be reused after a file is removed.
        let birth_time = file
            .created()
            .ok()
            .and_then(|birth_time| birth_time.duration_since(UNIX_EPOCH).ok());
        let birth_time = birth_time.map_or(0, |birth_time| birth_time.as_nanos() as u64);
        Ok(Some(u128::from(file.ino()) << 64 | u128::from(birth_time)))
    }

    #[cfg(target_os = "linux")]
    #[allow(clippy::cast_sign_loss)] // the magic number is a pattern of 32 bits
    fn volume(&self) -> io::Result<Volume> {
        let kind = rustix::fs::statfs(&self.path)?.f_type as u32;
        // Other file systems return their device number, which may change, or an ID that their
        // snapshots share.
        let number = if WITH_SNAPSHOT_IDS.contains(&kind) {
            Some(rustix::fs::statvfs(&self.path)?.f_fsid)
        } else {
            None
        };
        Ok(Volume {
            number,
            renumbers: RENUMBERING_FILE_SYSTEMS.contains(&kind),
        })
    }

    fn is_real(&self) -> bool {
        true
    }

    fn boot(&self) -> Option<u128> {
        let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        u128::from_str_radix(&id.trim().replace('-', ""), 16).ok()
    }

    fn random(&self) -> io::Result<u128> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(io::Error::other)?;
        Ok(u128::from_le_bytes(bytes))
    }
}

impl Lock for LockedFile {}

/// Converts the result of an attempt to lock a file into the result of [`Folder::lock`].
fn lock_unless_held(
    attempt: Result<LockedFile, fs::TryLockError>,
) -> io::Result<Option<Box<dyn Lock>>> {
    match attempt {
        Ok(lock) => Ok(Some(Box::new(lock))),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Size in bytes of each write in `fill_at`. Linux caches the data of one write call as one folio,
/// and visits all blocks of the folio whenever any of them is written or synced.
const FOLIO_BYTES: usize = 16 << 10;

impl File for fs::File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn fill_at(&self, zeros: &[u8], offset: u64) -> io::Result<()> {
        let offsets = (offset..).step_by(FOLIO_BYTES);
        zeros
            .chunks(FOLIO_BYTES)
            .zip(offsets)
            .try_for_each(|(zeros, offset)| self.write_all_at(zeros, offset))
    }

    fn set_size(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        quorate_durable::sync_data(self)
    }
}

#[cfg(test)]
mod tests;
