//! [`ArchiveWriter`]: adds files to an archive, and prunes it.
//!
//! A file gets its name once it is complete and durable, and only the head is ever replaced. Each
//! error is a message for the operator.
//!
//! A new base is *staged* in a temporary directory. After a gap, so are the entries that follow the
//! base, because they cannot be restored without it.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{ClusterId, Index, LogTime};
use quorate_durable::Access;
use quorate_durable::internal::{Claim, LockedFile, Purpose, SYNC_BYTES};

use crate::handle::archive::ArchiveTail;
use crate::recovery::archive::entry_file::EntryFile;
use crate::recovery::archive::head::{self, ArchiveHead};
use crate::recovery::archive::layout::{LOCK, Layout, cannot};
use crate::recovery::archive::{Archive, base_file};
use crate::recovery::backup::BackupInfo;
use crate::recovery::history::WallTimes;

/// The directory of the staged files.
const STAGING: &str = "staging.tmp";
/// The name of the staged base.
const STAGED_BASE: &str = "base.tmp";
/// The name of a file of entries while it is written.
const NEXT_ENTRIES: &str = "next.tmp";
/// The name of the head while it is written.
const NEXT_HEAD: &str = "HEAD.tmp";
/// The least weight of a file in bytes. A small file takes a block of the disk, and a read.
const FILE_WEIGHT_MIN: u64 = 4096;

/// The exclusive right to change an archive. All methods block.
#[derive(Debug)]
pub struct ArchiveWriter {
    root: PathBuf,
    id: u64,
    lock: LockedFile,
}

/// The point at which an archiver continues an archive.
#[derive(Debug)]
pub struct ArchiveEnd {
    /// The newest readable base.
    pub base: BackupInfo,
    /// The last of the consecutive entries after `base`.
    pub tail: ArchiveTail,
    /// The weight of those entries: their size in bytes, with at least 4 KiB for each file.
    pub weight: u64,
    /// The stored head, or an empty head if that is missing or damaged. It has the wall times of
    /// all entries.
    pub head: ArchiveHead,
}

impl ArchiveWriter {
    /// Creates the directory `root` if it is missing, locks it, and removes the staged files.
    pub fn open(root: &Path) -> Result<Self, String> {
        let root = std::path::absolute(root).map_err(cannot("find", root))?;
        quorate_durable::create_directory(&root, Access::OwnerOnly)
            .map_err(|error| error.to_string())?;
        let path = root.join(LOCK);
        let lock = open_private(&path).map_err(cannot("open", &path))?;
        let lock = LockedFile::exclusive(lock).map_err(|error| match error {
            TryLockError::WouldBlock => format!(
                "another archiver writes to {}; stop it, or name another directory",
                root.display()
            ),
            TryLockError::Error(error) => cannot("lock", &path)(error),
        })?;
        let writer = Self {
            id: read_or_draw_id(lock.file()).map_err(cannot("write", &path))?,
            root,
            lock,
        };
        writer.discard_staged()?;
        Ok(writer)
    }

    /// Returns the absolute path of the archive.
    pub fn directory(&self) -> &Path {
        &self.root
    }

    /// Returns the random number that distinguishes this archive from others of the same cluster.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Returns the cluster of the archive, or `None` before its first base.
    pub fn cluster_id(&self) -> Result<Option<ClusterId>, String> {
        Ok(Layout::find(&self.root)?.map(|(layout, _)| layout.cluster))
    }

    /// Returns the end of what the newest readable base restores, or `None` without such a base.
    /// The archiver thus writes a missing or damaged last file again.
    pub fn end(&self) -> Result<Option<ArchiveEnd>, String> {
        let Some((layout, bases)) = Layout::find(&self.root)? else {
            return Ok(None);
        };
        let describe = |index: &Index| base_file::describe(&layout, *index).ok();
        let Some(base) = bases.iter().rev().find_map(describe) else {
            return Ok(None);
        };
        let mut spans = layout.spans(base.index)?;
        let mut chain = Vec::new();
        let mut last = base.index;
        let mut weight = 0;
        while let Some(span) = spans.next_upto(last.next())? {
            last = last.max(span.last);
            let bytes = fs::metadata(layout.entries(&span)).map_or(0, |file| file.len());
            weight += bytes.max(FILE_WEIGHT_MIN);
            chain.push(span);
        }
        chain.sort_by_key(|span| std::cmp::Reverse(span.last));
        let last_file = chain
            .iter()
            .find_map(|span| EntryFile::read(&layout, span).ok());
        let tail = last_file.map_or_else(|| base.archive_tail(), |file| file.tail());
        let head = ArchiveHead::read(&self.root).ok().flatten();
        let head = head.and_then(|head| head.of_cluster(layout.cluster, &self.root).ok());
        let mut head = head.unwrap_or_else(|| ArchiveHead::new(layout.cluster));
        head.wall_times = WallTimes::of(&mut Archive::read(&self.root)?);
        Ok(Some(ArchiveEnd {
            base,
            tail,
            weight,
            head,
        }))
    }

    /// Replaces the head.
    pub fn write_head(&self, head: &ArchiveHead) -> Result<(), String> {
        self.check_in_place()?;
        let [path, temporary] = [head::FILE, NEXT_HEAD].map(|name| self.root.join(name));
        quorate_durable::replace_file(&path, &temporary, &head.encode(), Access::OwnerOnly)
            .map_err(|error| error.to_string())
    }

    /// Adds `file` to the archive, or to the staged files. Returns its weight.
    pub fn write_entries(
        &self,
        cluster: ClusterId,
        file: &EntryFile,
        is_staged: bool,
    ) -> Result<u64, String> {
        self.check_in_place()?;
        let layout = self.layout(cluster, is_staged);
        let span = &file.header.span;
        let content = file.encode();
        let weight = (content.len() as u64).max(FILE_WEIGHT_MIN);
        let _claim =
            Claim::new(&self.root, weight, Purpose::Copy).map_err(|error| error.to_string())?;
        let directory = layout.directory(span.first);
        let temporary = directory.join(NEXT_ENTRIES);
        let path = layout.entries(span);
        quorate_durable::create_directory(&directory, Access::OwnerOnly)
            .and_then(|()| {
                quorate_durable::replace_file(&path, &temporary, &content, Access::OwnerOnly)
            })
            .map_err(|error| error.to_string())?;
        Ok(weight)
    }

    /// Fails if `file` would take the space for a second base of `state_bytes`. An archive cannot
    /// be pruned without a second base.
    pub fn check_room_for_base(&self, file: &EntryFile, state_bytes: u64) -> Result<(), String> {
        let claim = |bytes| Claim::new(&self.root, bytes, Purpose::Copy).map(drop);
        let Err(error) = claim(state_bytes.saturating_add(file.bytes())) else {
            return Ok(());
        };
        let is_staging = self.root.join(STAGING).exists();
        if is_staging || claim(state_bytes).is_err() || self.only_base()?.is_none() {
            return Ok(());
        }
        Err(format!("the next base needs the remaining space: {error}"))
    }

    /// Returns the description of the base, if the archive has exactly one.
    fn only_base(&self) -> Result<Option<BackupInfo>, String> {
        Ok(match Layout::find(&self.root)? {
            Some((layout, bases)) if bases.len() == 1 => {
                base_file::describe(&layout, bases[0]).ok()
            }
            _ => None,
        })
    }

    /// Creates the staged base, whose state has `state_bytes`. It may use most of the disk's
    /// reserve if the only base is older than the wall time `cutoff`, because it then frees that
    /// base.
    pub fn stage_base(&self, state_bytes: u64, cutoff: LogTime) -> Result<StagedBase, String> {
        self.check_in_place()?;
        let purpose = match self.only_base()? {
            Some(base) if base.taken_at < cutoff => Purpose::Snapshot,
            _ => Purpose::Copy,
        };
        let claim = Claim::new(&self.root, state_bytes, purpose);
        let claim = claim.map_err(|error| error.to_string())?;
        let staging = self.root.join(STAGING);
        quorate_durable::create_directory(&staging, Access::OwnerOnly)
            .map_err(|error| error.to_string())?;
        let path = staging.join(STAGED_BASE);
        let file = open_private(&path).and_then(|file| file.set_len(0).map(|()| file));
        Ok(StagedBase {
            file: file.map_err(cannot("create", &path))?,
            path,
            claim,
            unsynced_bytes: 0,
        })
    }

    /// Moves the staged base of the entry `index` into the archive, and then the staged entries.
    pub fn commit_staged(&self, cluster: ClusterId, index: Index) -> Result<(), String> {
        self.check_in_place()?;
        let layout = self.layout(cluster, false);
        let staged = self.layout(cluster, true);
        let base = staged.root.join(STAGED_BASE);
        base_file::identify(&base, index, cluster)?;
        quorate_durable::rename(&base, &layout.base(index)).map_err(|error| error.to_string())?;
        let mut spans = staged.spans(index)?;
        while let Some(span) = spans.next()? {
            quorate_durable::create_directory(&layout.directory(span.first), Access::OwnerOnly)
                .and_then(|()| {
                    quorate_durable::rename(&staged.entries(&span), &layout.entries(&span))
                })
                .map_err(|error| error.to_string())?;
        }
        self.discard_staged()
    }

    /// Removes the staged files.
    pub fn discard_staged(&self) -> Result<(), String> {
        self.check_in_place()?;
        let staging = self.root.join(STAGING);
        unless_missing(fs::remove_dir_all(&staging)).map_err(cannot("remove", &staging))
    }

    /// Removes the files that no restore to the wall time `cutoff`, or to a later time, needs.
    /// Returns the number of bases that it has removed.
    ///
    /// The base that becomes the oldest is verified first. The older bases go before their entries,
    /// so after a crash each remaining base still has its entries.
    pub fn prune(&self, cutoff: LogTime, cancellation: &Cancellation) -> Result<usize, String> {
        let Some((layout, bases)) = Layout::find(&self.root)? else {
            return Ok(0);
        };
        let can_be_oldest = |position: &usize| {
            let index = bases[*position];
            base_file::describe(&layout, index).is_ok_and(|base| base.taken_at < cutoff)
                && base_file::verify(&layout, index, cancellation).is_ok()
        };
        let oldest = (1..bases.len()).rev().find(can_be_oldest).unwrap_or(0);
        self.check_in_place()?;
        for index in &bases[..oldest] {
            remove(&layout.base(*index))?;
        }
        quorate_durable::sync_directory(&self.root).map_err(|error| error.to_string())?;
        let upto = bases[oldest];
        for start in layout.directories()? {
            if start > upto || cancellation.is_cancelled() {
                break;
            }
            self.check_in_place()?;
            for span in layout.spans_in(start)? {
                if span.last <= upto {
                    remove(&layout.entries(&span))?;
                }
            }
            let directory = layout.directory(start);
            if directory != layout.directory(upto) {
                remove(&directory.join(NEXT_ENTRIES))?;
                // It stays if it has a file that reaches beyond the base, or a file of another
                // program.
                let _ = fs::remove_dir(directory);
            }
        }
        Ok(oldest)
    }

    fn layout(&self, cluster: ClusterId, is_staged: bool) -> Layout {
        let root = if is_staged {
            self.root.join(STAGING)
        } else {
            self.root.clone()
        };
        Layout { root, cluster }
    }

    /// Fails unless the directory has the file that this writer has locked. A write would create a
    /// missing directory again, or would change the archive of another cluster.
    fn check_in_place(&self) -> Result<(), String> {
        let locked = self.lock.file().metadata();
        if let (Ok(locked), Ok(found)) = (locked, fs::metadata(self.root.join(LOCK)))
            && is_same_file(&locked, &found)
        {
            return Ok(());
        }
        Err(format!(
            "{} was moved, replaced or unmounted; put it back, or restart the archiver",
            self.root.display()
        ))
    }
}

impl BackupInfo {
    /// Returns the end of an archive that ends with this backup.
    pub(crate) const fn archive_tail(&self) -> ArchiveTail {
        ArchiveTail {
            index: self.index,
            checksum: None,
            time: self.log_time,
        }
    }
}

/// A base that is being written. All methods block.
#[derive(Debug)]
pub struct StagedBase {
    file: File,
    path: PathBuf,
    claim: Claim,
    unsynced_bytes: u64,
}

impl StagedBase {
    /// Appends the next bytes of the backup.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.claim
            .spend(bytes.len() as u64)
            .and_then(|()| self.file.write_all(bytes))
            .map_err(cannot("write", &self.path))?;
        self.unsynced_bytes += bytes.len() as u64;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    /// Makes the written bytes durable.
    pub fn sync(&mut self) -> Result<(), String> {
        self.unsynced_bytes = 0;
        quorate_durable::sync_all(&self.file).map_err(cannot("sync", &self.path))
    }
}

#[cfg(unix)]
fn is_same_file(first: &fs::Metadata, second: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;

    (first.dev(), first.ino()) == (second.dev(), second.ino())
}

/// Windows does not move a directory with an open file.
#[cfg(not(unix))]
const fn is_same_file(_: &fs::Metadata, _: &fs::Metadata) -> bool {
    true
}

/// Opens or creates a file that only its owner may read, because a state can hold secrets.
fn open_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Returns the ID in the lock file. Writes a new ID if the file has none.
fn read_or_draw_id(mut lock: &File) -> io::Result<u64> {
    let mut id = [0; size_of::<u64>()];
    if lock.read_exact(&mut id).is_err() {
        getrandom::fill(&mut id).map_err(|error| io::Error::other(error.to_string()))?;
        lock.rewind()?;
        lock.write_all(&id)?;
        quorate_durable::sync_all(lock)?;
    }
    Ok(u64::from_le_bytes(id))
}

fn remove(path: &Path) -> Result<(), String> {
    unless_missing(fs::remove_file(path)).map_err(cannot("remove", path))
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
