//! [`Room`]: keeps a snapshot that is being written from filling the disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_consensus_api::DiskSpace;
use quorate_durable::internal::{Claim, Purpose};

use crate::disk::Folder;
use crate::shared::Shared;
use crate::snapshots::bases;
use crate::write::recycled::Recycled;

/// The disk space of an unfinished snapshot.
pub(super) struct Room {
    shared: Arc<Shared>,
    recycled: Arc<Recycled>,
    /// `None` if the snapshot may use all free space.
    claim: Option<Claim>,
    /// The snapshot's directory, if it is a directory of the operating system.
    path: Option<PathBuf>,
}

impl Room {
    pub(super) const fn new(shared: Arc<Shared>, recycled: Arc<Recycled>) -> Self {
        Self {
            shared,
            recycled,
            claim: None,
            path: None,
        }
    }

    /// Claims the `bytes` that the snapshot in `directory` is known to need.
    pub(super) fn claim(&mut self, directory: &dyn Folder, bytes: u64) -> io::Result<()> {
        self.path = directory.is_real().then(|| directory.path().to_owned());
        self.release_bases(bytes);
        if directory.is_real() && !self.is_log_full() {
            let claim = || Claim::new(directory.path(), bytes, Purpose::Snapshot);
            self.claim = Some(make_room(&self.recycled, claim)?);
        }
        Ok(())
    }

    /// Checks that the next `bytes` of the snapshot fit.
    pub(super) fn spend(&mut self, bytes: u64) -> io::Result<()> {
        self.release_bases(bytes);
        if self.is_log_full() {
            self.claim = None;
        }
        match &mut self.claim {
            Some(claim) => make_room(&self.recycled, || claim.spend(bytes)),
            None => Ok(()),
        }
    }

    /// Removes the older snapshots, unless the disk has room for them beside `bytes` more.
    fn release_bases(&self, bytes: u64) {
        if let Some(path) = &self.path {
            bases::release_if_short(&self.shared, path, bytes);
        }
    }

    /// Returns whether the log is full. Only a snapshot frees its space, so no reserve applies.
    fn is_log_full(&self) -> bool {
        self.shared.disk_space() != DiskSpace::Enough
    }
}

/// Runs `attempt`. While it is refused, deletes one recycled segment file and retries.
fn make_room<T>(recycled: &Recycled, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        let outcome = attempt();
        if outcome.is_ok() || !recycled.delete_recycled()? {
            return outcome;
        }
    }
}
