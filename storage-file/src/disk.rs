//! The file layer: all that the store needs of an operating system, as two small traits, and [`RealFolder`] over `std`.
//!
//! Everything above it runs unchanged on the simulated disk of its tests, which loses what was not synced.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use rustix::io::Errno;

/// A folder and its files. Names contain no separators.
pub trait Folder: Send + Sync + 'static {
    /// The path, for messages.
    fn path(&self) -> &Path;

    /// The names in it, in any order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file. It is an error if the name is taken. The name is durable after [`sync`](Self::sync).
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Renames a file and replaces any file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a name. Open handles stay valid.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creations, renames and removals durable.
    fn sync(&self) -> io::Result<()>;

    /// A subfolder, created durably if missing.
    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>>;

    /// The names of its subfolders, in any order. Names of files may be among them.
    fn folders(&self) -> io::Result<Vec<String>> {
        self.list()
    }

    /// Removes an empty subfolder. By default it stays.
    fn remove_folder(&self, name: &str) -> io::Result<()> {
        let _ = name;
        Ok(())
    }

    /// Locks a file against other processes and creates it if missing. `None` if another process holds the lock. Dropping unlocks.
    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>>;

    /// What identifies a file to the file system and differs for a copy: its number, and in the lower half its birth time, or 0 if
    /// unknown. `None` if there is no such number.
    fn file_number(&self, name: &str) -> io::Result<Option<u128>>;

    /// What is known of the folder's file system. Nothing by default.
    fn volume(&self) -> io::Result<Volume> {
        Ok(Volume::default())
    }

    /// A random number.
    fn random(&self) -> io::Result<u128>;
}

/// What identifies a file system.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Volume {
    /// Its id, if it changes when a snapshot takes the place of the original, as with btrfs and ZFS.
    pub number: Option<u64>,
    /// Whether files may get other [numbers](Folder::file_number) at any time.
    pub renumbers: bool,
}

impl Volume {
    /// A file system whose files may get other numbers whenever Linux reads them anew, such as FAT or SMB.
    pub const fn renumbering() -> Self {
        Self { number: None, renumbers: true }
    }
}

/// An open file. Reads and writes state their offset, so that they can run concurrently.
pub trait File: Send + Sync + 'static {
    /// Its length.
    fn size(&self) -> io::Result<u64>;

    /// Fills `into` with the bytes from `offset` on. Fails if the file ends before.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, extending the file if need be. Durable after [`sync`](Self::sync).
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Like [`write_at`](Self::write_at), for zeros that small writes will replace.
    fn fill_at(&self, zeros: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(zeros, offset)
    }

    /// Truncates the file, or extends it with zeros.
    fn set_size(&self, bytes: u64) -> io::Result<()>;

    /// Makes written data and the length durable. After an error the durable state is unknown.
    fn sync(&self) -> io::Result<()>;
}

/// Whether an operation failed because the disk is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an operation failed because the process or the system has too many open files. That is temporary, and the operation had no
/// effect.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    // ENFILE and EMFILE, which have no `ErrorKind`; the numbers are the same on every Unix.
    matches!(error.raw_os_error(), Some(23 | 24)) && cfg!(unix)
}

/// A lock that is held until it is dropped.
pub trait Lock: Send + Sync {}

/// A folder of the operating system.
#[derive(Debug)]
pub struct RealFolder {
    path: PathBuf,
    /// See [`FileLogConfig::owner_only`](crate::FileLogConfig#structfield.owner_only).
    owner_only: bool,
}

impl RealFolder {
    /// Opens the folder at `path`. Creates it durably, with its parents, if missing. New directories get mode 0700 and new files 0600.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::open_with(path, true)
    }

    /// Like [`open`](Self::open). Without `owner_only`, the umask alone limits the modes of new directories and files.
    pub fn open_with(path: &Path, owner_only: bool) -> io::Result<Self> {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        if !path.is_dir() {
            parent.map_or(Ok(()), |parent| Self::open_with(parent, owner_only).map(drop))?;
            match fs::DirBuilder::new().mode(if owner_only { 0o700 } else { 0o777 }).create(path) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }
        // An existing folder may have been created by a process that was killed before this sync.
        match sync_folder(parent.unwrap_or(Path::new("."))) {
            // Permission to create a folder does not imply permission to read its parent.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
        Ok(Self { path: path.to_owned(), owner_only })
    }

    /// The options for a file that may have to be created.
    fn file_options(&self) -> fs::OpenOptions {
        let mut options = fs::File::options();
        options.read(true).write(true).mode(if self.owner_only { 0o600 } else { 0o666 });
        options
    }

    /// The folder at `path`, whether or not it exists.
    #[cfg(feature = "tool")]
    pub(crate) const fn unchecked(path: PathBuf) -> Self {
        Self { path, owner_only: true }
    }
}

/// Makes the names in a folder durable, as far as its file system supports that. Read-only file systems, mount points and shares of a
/// virtual machine's host may not; PostgreSQL and SQLite accept that too.
fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = fs::File::open(path)?;
    match or_plainly(folder.sync_all(), || Ok(rustix::fs::fsync(&folder)?)) {
        Err(error) if is_unknown(&error) => Ok(()),
        synced => synced,
    }
}

/// Whether a file system does not support the operation at all.
fn is_unknown(error: &io::Error) -> bool {
    let unknown = [Errno::INVAL, Errno::BADF, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS, Errno::NOTTY];
    Errno::from_io_error(error).is_some_and(|error| unknown.contains(&error))
}

/// The result of a sync. On macOS it also flushes the disk's own cache. A network share does not support that and gets the `plain` sync,
/// like with SQLite.
fn or_plainly(synced: io::Result<()>, plain: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    match synced {
        Err(error) if cfg!(any(target_vendor = "apple", test)) && is_unknown(&error) => plain(),
        synced => synced,
    }
}

/// Linux's numbers of file systems (`man 2 statfs`) whose files may get other numbers whenever Linux reads them anew.
#[cfg(target_os = "linux")]
const RENUMBERING: [u32; 7] = [
    0x4d44,      // FAT
    0x2011_bab0, // exFAT
    0x517b,      // SMB, in three versions
    0xff53_4d42,
    0xfe53_4d42,
    0x786f_4256, // folders that VirtualBox shares
    0x6573_5546, // FUSE: programs, some of which count the files that they were asked for
];
/// Those whose id is another one in a copy made from a snapshot.
#[cfg(target_os = "linux")]
const TOLD_FROM_SNAPSHOTS: [u32; 2] = [
    0x9123_683e, // btrfs
    0x2fc1_2fc1, // ZFS
];

/// Whether the syncs of other files may wait while this file system frees a large one. Those with snapshots do that in the background, and
/// for a share the server does.
#[cfg(target_os = "linux")]
#[allow(clippy::cast_sign_loss)] // what names a file system is a pattern of 32 bits
pub(crate) fn frees_in_place(path: &Path) -> io::Result<bool> {
    const NFS: u32 = 0x6969;
    let kind = rustix::fs::statfs(path)?.f_type as u32;
    Ok(kind != NFS && !RENUMBERING.contains(&kind) && !TOLD_FROM_SNAPSHOTS.contains(&kind))
}

#[cfg(not(target_os = "linux"))]
#[allow(clippy::unnecessary_wraps, reason = "as on Linux")]
pub(crate) const fn frees_in_place(_: &Path) -> io::Result<bool> {
    Ok(false)
}

impl Folder for RealFolder {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?;
        names.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(self.file_options().create_new(true).open(self.path.join(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(fs::File::options().read(true).write(true).open(self.path.join(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let to = self.path.join(to);
        fs::rename(self.path.join(from), &to)?;
        if self.volume()?.renumbers {
            // On FAT, the new entry has no length until the file is synced again.
            fs::File::open(to)?.sync_all()?;
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        sync_folder(&self.path)
    }

    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        Ok(Arc::new(Self::open_with(&self.path.join(name), self.owner_only)?))
    }

    fn remove_folder(&self, name: &str) -> io::Result<()> {
        fs::remove_dir(self.path.join(name))
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        let file = self.file_options().create(true).truncate(false).open(self.path.join(name))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(Locked(file)))),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        let file = fs::metadata(self.path.join(name))?;
        // A file's number alone may be that of an earlier, removed file.
        let born = file.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
        let born = born.map_or(0, |born| born.as_nanos() as u64);
        Ok(Some(u128::from(file.ino()) << 64 | u128::from(born)))
    }

    #[cfg(target_os = "linux")]
    #[allow(clippy::cast_sign_loss)] // what names a file system is a pattern of 32 bits
    fn volume(&self) -> io::Result<Volume> {
        let kind = rustix::fs::statfs(&self.path)?.f_type as u32;
        // Other file systems return the number of their disk, which may change, or an id that snapshots share.
        let number =
            TOLD_FROM_SNAPSHOTS.contains(&kind).then(|| rustix::fs::statvfs(&self.path)).transpose()?;
        Ok(Volume { number: number.map(|found| found.f_fsid), renumbers: RENUMBERING.contains(&kind) })
    }

    fn random(&self) -> io::Result<u128> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(io::Error::other)?;
        Ok(u128::from_le_bytes(bytes))
    }
}

/// A locked file.
pub(crate) struct Locked(pub(crate) fs::File);

impl Lock for Locked {}

impl Drop for Locked {
    /// Closing the file is not enough: a child process that is just being started has inherited it, and the lock with it.
    fn drop(&mut self) {
        let _ = self.0.unlock(); // an error has no consequence, because the file is closed now
    }
}

/// Linux caches what one call has written as one unit, a folio, and visits all of its blocks whenever one of them is written or synced.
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
        or_plainly(self.sync_data(), || Ok(rustix::fs::fsync(self)?))
    }
}

#[cfg(test)]
mod tests;
