//! Files of compacted segments, kept to become the next spares. Their blocks are allocated, so the log can continue even on a full disk.
//! Anything else that needs the space gets it.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};

use crate::disk::{File, Folder, is_full};
use crate::segment::{self, UNFINISHED};
use crate::shared::lock;

/// So many files are kept of a log that one group has to itself.
pub(crate) const KEPT_MAX: u64 = 4;

/// The files that are kept. A start removes all of them.
pub(crate) struct Recycled {
    folder: Arc<dyn Folder>,
    segment_bytes: u64,
    /// Their names, oldest first.
    names: Mutex<VecDeque<String>>,
}

impl Recycled {
    /// Keeps files of this length in the log's folder.
    pub(crate) fn new(folder: Arc<dyn Folder>, segment_bytes: u64) -> Self {
        Self { folder, segment_bytes, names: Mutex::default() }
    }

    /// Removes the file of segment `seq` durably. Keeps it for reuse if it fits, no reader has it open, and fewer than `kept_max` are kept.
    pub(crate) fn dispose(&self, seq: u64, unread: Option<&dyn File>, kept_max: u64) -> io::Result<()> {
        let name = segment::file_name(seq);
        let fits = |file: &dyn File| file.size().is_ok_and(|size| size == self.segment_bytes);
        let is_kept = (lock(&self.names).len() as u64) < kept_max && unread.is_some_and(fits);
        let kept = format!("{seq:016x}.recycled{UNFINISHED}");
        let gone = if is_kept { self.folder.rename(&name, &kept) } else { self.folder.remove(&name) };
        match &gone {
            // An interrupted attempt has renamed or removed the file already. If it was renamed, it is not in the list, so remove it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => drop(self.folder.remove(&kept)),
            Err(_) => return gone,
            Ok(()) => {}
        }
        // Before this sync a power failure may bring the segment back, so its file must not be written to.
        self.folder.sync()?;
        if is_kept && gone.is_ok() {
            lock(&self.names).push_back(kept);
        }
        Ok(())
    }

    /// Renames the newest kept file to `to`. `false` if there is none. After an error the file stays in the list.
    pub(crate) fn take(&self, to: &str) -> io::Result<bool> {
        let Some(name) = lock(&self.names).pop_back() else { return Ok(false) };
        let taken = self.folder.rename(&name, to);
        if taken.is_err() {
            lock(&self.names).push_back(name);
        }
        taken.map(|()| true)
    }

    /// Removes the oldest kept file durably, to free its space. `false` if there is none.
    pub(crate) fn give_back(&self) -> io::Result<bool> {
        let Some(name) = lock(&self.names).pop_front() else { return Ok(false) };
        let gone = self.folder.remove(&name);
        if gone.is_err() {
            lock(&self.names).push_front(name);
        }
        gone.and_then(|()| self.folder.sync()).map(|()| true)
    }

    /// Runs an operation that needs space. While the disk is full, frees one kept file after the other and retries. Not for a sync: after
    /// a failed one the state of the disk is unknown, and another one proves nothing.
    pub(crate) fn with_room<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match attempt() {
                Err(error) if is_full(&error) && self.give_back().is_ok_and(|is_given| is_given) => {}
                done => return done,
            }
        }
    }
}
