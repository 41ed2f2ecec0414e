//! The methods of [`Node`] that serve an archiver.

use quorate_consensus_api::internal::Padded;
use quorate_consensus_api::{
    ChangePosition, ClusterId, Entry, Error, GroupId, Index, LogTime, StateMachine, wire,
};
use quorate_replica::internal::{ArchiveProgress, ArchiveReport};

use crate::handle::Node;
use crate::handle::changes::ChangeError;
use crate::handle::request::{HealthRequest, Request};

/// Size in bytes from which a response to an archiver takes no further read of about 1 MiB.
const SUPPLY_BYTES: usize = 3 << 20;

/// The last entry that an archive has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArchiveTail {
    /// The index of the entry.
    pub index: Index,
    /// The checksum of the entry. `None` if only a base includes the entry.
    pub checksum: Option<u32>,
    /// The highest log time up to the entry.
    pub time: LogTime,
}

wire!(ArchiveTail { index, checksum as Padded, time });

/// A member's cluster, and how far the member can supply an archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArchiveSource {
    /// The ID of the cluster, once it has one.
    pub cluster: Option<ClusterId>,
    /// The member's group on its host.
    pub group: GroupId,
    /// The last entry that the member has committed and applied.
    pub applied: Index,
    /// The member's wall-clock time.
    pub wall: LogTime,
}

wire!(ArchiveSource {
    cluster,
    group,
    applied,
    wall
});

/// What a member's log has after the last entry of an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Continuation {
    /// The next committed entries, of up to about 4 MiB. Empty if the member has none yet.
    Entries(Vec<Entry>),
    /// The member no longer has the next entry.
    Compacted,
    /// The member has another entry in place of the archive's last entry.
    Diverged,
}

impl<S: StateMachine, D> Node<S, D> {
    /// Returns how far this node can supply an archive.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub(crate) fn archive_source(&self) -> Result<ArchiveSource, Error> {
        let applied = self.shared.status.read(|status| {
            let applied = status.applied.min(status.commit);
            status.stopped.is_none().then_some(applied)
        });
        Ok(ArchiveSource {
            cluster: self.cluster_id(),
            group: self.group(),
            applied: applied.ok_or_else(|| self.shared.stopped())?,
            wall: self.shared.wall(),
        })
    }

    /// Returns the entries after `tail`. It neither waits for entries, nor retains the log.
    ///
    /// # Errors
    /// [`Error::Refused`] if the log cannot be read. [`Error::Stopped`] if the node has stopped.
    pub(crate) async fn entries_after(&self, tail: ArchiveTail) -> Result<Continuation, Error> {
        if self.archive_source()?.applied <= tail.index {
            return Ok(Continuation::Entries(Vec::new()));
        }
        // A cluster whose disks were all restored from copies keeps its ID, and reuses positions.
        if let Some(checksum) = tail.checksum
            && let Continuation::Entries(mut entries) = self.entries_from(tail.index).await?
        {
            if entries.is_empty() {
                return Ok(Continuation::Entries(entries));
            }
            if entries.remove(0).checksum != checksum {
                return Ok(Continuation::Diverged);
            }
            self.read_further(&mut entries, tail.index).await;
            if !entries.is_empty() {
                return Ok(Continuation::Entries(entries));
            }
        }
        self.entries_from(tail.index.next()).await
    }

    /// Extends the `entries` after the entry `after`, so that an archiver that is behind needs
    /// fewer round trips. Its next request reports a failure.
    async fn read_further(&self, entries: &mut Vec<Entry>, after: Index) {
        let size = |entries: &[Entry]| entries.iter().map(Entry::record_len).sum::<usize>();
        let mut bytes = size(entries);
        let applied = self.archive_source().map_or(after, |source| source.applied);
        while bytes < SUPPLY_BYTES
            && let last = entries.last().map_or(after, |entry| entry.index)
            && last < applied
            && let Ok(Continuation::Entries(further)) = self.entries_from(last.next()).await
            && !further.is_empty()
        {
            bytes += size(&further);
            entries.extend(further);
        }
    }

    async fn entries_from(&self, index: Index) -> Result<Continuation, Error> {
        let changes = self.changes(ChangePosition { index, offset: 0 });
        match changes.read_entries(index).await {
            Ok(entries) => Ok(Continuation::Entries(entries)),
            Err(ChangeError::Node(error)) => Err(error),
            Err(_) => Ok(Continuation::Compacted),
        }
    }

    /// Passes an archiver's report to the health model, and to the retention of the log.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub(crate) fn report_archive(
        &self,
        report: ArchiveReport,
        progress: ArchiveProgress,
    ) -> Result<(), Error> {
        let request = HealthRequest::ReportArchive(Box::new((report, progress)));
        self.shared.send(Request::Health(request))
    }

    /// Ends the monitoring of each archive until its archiver reports again. The other members
    /// follow at their next health check.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub(crate) async fn forget_archives(&self) -> Result<(), Error> {
        // The check collects the newest reports, which would otherwise override this request.
        self.health().await;
        self.shared
            .send(Request::Health(HealthRequest::ForgetArchives))
    }
}
