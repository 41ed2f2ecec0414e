//! Pool of compacted segment files that are reused as spares (preallocated segments). Their blocks
//! are already allocated, so the log can continue on a full disk. The files are deleted when
//! another write needs their space.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};

use quorate_lock::lock;

use crate::disk::{File, Folder, is_full};
use crate::format::segment::{self, UNFINISHED};

/// Maximum number of recycled files for a log with a single group.
pub(crate) const RECYCLED_MAX: u64 = 4;

/// Pool of recycled segment files. The next start deletes all of them.
pub(crate) struct Recycled {
    directory: Arc<dyn Folder>,
    segment_bytes: u64,
    /// File names, oldest first.
    names: Mutex<VecDeque<String>>,
}

impl Recycled {
    /// Creates an empty pool for files of `segment_bytes` bytes in `directory`.
    pub(crate) fn new(directory: Arc<dyn Folder>, segment_bytes: u64) -> Self {
        Self {
            directory,
            segment_bytes,
            names: Mutex::default(),
        }
    }

    /// Removes the segment `seq` durably. The file is recycled if it has the configured size, no
    /// reader uses it (`unused_file` is `Some`), and the pool has fewer than `pool_files_max`
    /// files.
    pub(crate) fn dispose(
        &self,
        seq: u64,
        unused_file: Option<&dyn File>,
        pool_files_max: u64,
    ) -> io::Result<()> {
        let name = segment::file_name(seq);
        let fits = |file: &dyn File| file.size().is_ok_and(|size| size == self.segment_bytes);
        let is_recycled =
            (lock(&self.names).len() as u64) < pool_files_max && unused_file.is_some_and(fits);
        let recycled_name = format!("{seq:016x}.recycled{UNFINISHED}");
        let removed = if is_recycled {
            self.directory.rename(&name, &recycled_name)
        } else {
            self.directory.remove(&name)
        };
        match &removed {
            // An interrupted attempt has already renamed or removed the file. A renamed file is not
            // in `names`, so remove it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                drop(self.directory.remove(&recycled_name));
            }
            Err(_) => return removed,
            Ok(()) => {}
        }
        // Until this sync, a power failure may restore the segment, so the file must not be
        // overwritten earlier.
        self.directory.sync()?;
        if is_recycled && removed.is_ok() {
            lock(&self.names).push_back(recycled_name);
        }
        Ok(())
    }

    /// Renames the newest recycled file to `to`. Returns `false` if the pool is empty. After an
    /// error the file stays in the pool.
    pub(crate) fn take(&self, to: &str) -> io::Result<bool> {
        let Some(name) = lock(&self.names).pop_back() else {
            return Ok(false);
        };
        let renamed = self.directory.rename(&name, to);
        if renamed.is_err() {
            lock(&self.names).push_back(name);
        }
        renamed.map(|()| true)
    }

    /// Deletes the oldest recycled file durably, to free its space. Returns `false` if the pool is
    /// empty.
    pub(crate) fn delete_recycled(&self) -> io::Result<bool> {
        let Some(name) = lock(&self.names).pop_front() else {
            return Ok(false);
        };
        let removed = self.directory.remove(&name);
        if removed.is_err() {
            lock(&self.names).push_front(name);
        }
        removed.and_then(|()| self.directory.sync()).map(|()| true)
    }

    /// Runs `attempt`. While it fails on a full disk, deletes one recycled file and retries.
    ///
    /// Must not wrap a sync: after a failed sync the state of the disk is unknown, and a successful
    /// retry proves nothing.
    pub(crate) fn retry_when_full<T>(
        &self,
        mut attempt: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match attempt() {
                Err(error)
                    if is_full(&error)
                        && self.delete_recycled().is_ok_and(|is_deleted| is_deleted) => {}
                done => return done,
            }
        }
    }
}
