//! Pool of compacted segment files that are reused as spares (preallocated segments). Their blocks are already allocated, so the log can
//! continue on a full disk. The files are deleted when another write needs their space.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};

use crate::disk::{File, Folder, is_full};
use crate::format::segment::{self, UNFINISHED};
use crate::mutex::lock;

/// Maximum number of recycled files for a log with a single group.
pub(crate) const RECYCLED_MAX: u64 = 4;

/// Pool of recycled segment files. The next start deletes all of them.
pub(crate) struct Recycled {
    folder: Arc<dyn Folder>,
    segment_bytes: u64,
    /// File names, oldest first.
    names: Mutex<VecDeque<String>>,
}

impl Recycled {
    /// Creates an empty pool for files of `segment_bytes` bytes in `folder`.
    pub(crate) fn new(folder: Arc<dyn Folder>, segment_bytes: u64) -> Self {
        Self { folder, segment_bytes, names: Mutex::default() }
    }

    /// Removes the segment `seq` durably. The file is recycled if it has the configured size, no reader uses it (`unread` is `Some`), and
    /// the pool has fewer than `kept_max` files.
    pub(crate) fn dispose(&self, seq: u64, unread: Option<&dyn File>, kept_max: u64) -> io::Result<()> {
        let name = segment::file_name(seq);
        let fits = |file: &dyn File| file.size().is_ok_and(|size| size == self.segment_bytes);
        let is_kept = (lock(&self.names).len() as u64) < kept_max && unread.is_some_and(fits);
        let kept = format!("{seq:016x}.recycled{UNFINISHED}");
        let gone = if is_kept { self.folder.rename(&name, &kept) } else { self.folder.remove(&name) };
        match &gone {
            // An interrupted attempt has already renamed or removed the file. A renamed file is not in `names`, so remove it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => drop(self.folder.remove(&kept)),
            Err(_) => return gone,
            Ok(()) => {}
        }
        // Until this sync, a power failure may restore the segment, so the file must not be overwritten earlier.
        self.folder.sync()?;
        if is_kept && gone.is_ok() {
            lock(&self.names).push_back(kept);
        }
        Ok(())
    }

    /// Renames the newest recycled file to `to`. Returns `false` if the pool is empty. After an error the file stays in the pool.
    pub(crate) fn take(&self, to: &str) -> io::Result<bool> {
        let Some(name) = lock(&self.names).pop_back() else { return Ok(false) };
        let taken = self.folder.rename(&name, to);
        if taken.is_err() {
            lock(&self.names).push_back(name);
        }
        taken.map(|()| true)
    }

    /// Deletes the oldest recycled file durably, to free its space. Returns `false` if the pool is empty.
    pub(crate) fn delete_recycled(&self) -> io::Result<bool> {
        let Some(name) = lock(&self.names).pop_front() else { return Ok(false) };
        let gone = self.folder.remove(&name);
        if gone.is_err() {
            lock(&self.names).push_front(name);
        }
        gone.and_then(|()| self.folder.sync()).map(|()| true)
    }

    /// Runs `attempt`. While it fails on a full disk, deletes one recycled file and retries.
    ///
    /// Must not wrap a sync: after a failed sync the state of the disk is unknown, and a successful retry proves nothing.
    pub(crate) fn retry_when_full<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match attempt() {
                Err(error)
                    if is_full(&error) && self.delete_recycled().is_ok_and(|is_deleted| is_deleted) => {}
                done => return done,
            }
        }
    }
}
