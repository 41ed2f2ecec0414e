//! [`PointInTime`]: a snapshot to be written, with what the node adds to it.

use std::fmt;
use std::io::{self, Write};

use consensus_api::{Snapshot, SnapshotMark};

use crate::applier::proofreading::Proofreading;
use crate::applier::sessions::SessionsStored;
use crate::snapshot_header::SnapshotHeader;

/// A state at one point of the log, to be written out.
pub struct PointInTime<T> {
    /// What the snapshot covers.
    pub mark: SnapshotMark,
    pub(crate) header: SnapshotHeader,
    pub(crate) sessions: SessionsStored,
    pub(crate) state: T,
    pub(crate) proofreading: Proofreading,
}

impl<T> PointInTime<T> {
    /// Has the state read back whatever its size.
    #[must_use]
    pub fn proofread_any_size(self) -> Self {
        Self { proofreading: Proofreading { any_size: true, ..self.proofreading }, ..self }
    }
}

impl<T> fmt::Debug for PointInTime<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PointInTime").field("mark", &self.mark).finish_non_exhaustive()
    }
}

impl<T: Snapshot> PointInTime<T> {
    /// Writes the snapshot: first the node's part, then the state machine's.
    ///
    /// # Errors
    /// Whatever the writer reports, or that the state cannot be restored.
    pub fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        self.header.write_to(out)?;
        self.sessions.write_to(self.header.time, out)?;
        self.proofreading.write(self.state, out)
    }
}
