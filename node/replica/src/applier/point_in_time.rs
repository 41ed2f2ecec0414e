//! [`PointInTime`]: a snapshot that has been taken but not yet written.

use std::fmt;
use std::io::{self, Write};

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{Snapshot, SnapshotMark};

use crate::applier::keys::KeyQueues;
use crate::applier::sessions::SessionsSnapshot;
use crate::applier::verification::{Admission, Verifier};
use crate::format::snapshot_header::SnapshotHeader;

/// A snapshot of the state machine and the sessions at one log index, ready to be written.
pub struct PointInTime<T> {
    /// The last index, its generation and the membership of the snapshot.
    pub mark: SnapshotMark,
    pub(crate) header: SnapshotHeader,
    pub(crate) sessions: SessionsSnapshot,
    pub(crate) keys: KeyQueues,
    /// The state machine's own snapshot.
    pub(crate) state: T,
    pub(crate) verifier: Verifier,
    pub(crate) cancellation: Cancellation,
}

impl<T> PointInTime<T> {
    /// Makes [`write_to`](Self::write_to) verify the snapshot at any size.
    #[must_use]
    pub fn verify_any_size(self) -> Self {
        self.verify_large_if(Box::new(|| Some(Box::new(|| ()))))
    }

    /// Makes [`write_to`](Self::write_to) verify a large snapshot if `admission` says so.
    #[must_use]
    pub fn verify_large_if(mut self, admission: Admission) -> Self {
        self.verifier.admission = Some(admission);
        self
    }

    /// Returns the mark, and the header and the sessions as they precede the state machine's data.
    pub fn into_prefix(self) -> io::Result<(SnapshotMark, Vec<u8>)> {
        let mut prefix = Vec::new();
        self.write_prefix(&mut prefix).map(|()| (self.mark, prefix))
    }

    fn write_prefix(&self, out: &mut dyn Write) -> io::Result<()> {
        self.header.write_to(out)?;
        let SnapshotHeader { version, time, .. } = self.header;
        self.keys
            .write_with_sessions(&self.sessions, version, time, out)
    }
}

impl<T> fmt::Debug for PointInTime<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PointInTime")
            .field("mark", &self.mark)
            .finish_non_exhaustive()
    }
}

impl<T: Snapshot> PointInTime<T> {
    /// Writes the snapshot: first the header and the sessions, then the state machine's data.
    ///
    /// # Errors
    /// The error of `out`, or the reason why the written state cannot be restored.
    pub fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        self.write_prefix(out)?;
        self.cancellation
            .guard(out, |out| self.verifier.write(self.state, out))
    }
}
