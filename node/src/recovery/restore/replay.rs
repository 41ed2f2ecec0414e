//! [`Replay`]: turns the base and the entries of a history into the first snapshot of a new
//! cluster.

use std::time::{Duration, Instant};

use quorate_consensus_api::{
    ChangePosition, Entry, Failure, Index, NodeId, SnapshotMark, SnapshotStorage,
};
use quorate_replica::internal::{AnyApplier, ClusterContinuation};
use tokio::sync::watch;

use crate::recovery::history::{Base, HistoryError, last_before};
use crate::start_checks::check_persisted_index;
use crate::worker::block_on::{WriteSnapshot, block_on};

/// Minimum time between two log lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The end of a replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The last entry of a survivor's log. A database holds only committed entries, so it may
    /// supply later entries that a truncated log has lost.
    OfLog(Index),
    /// The first position that must not take effect.
    Before(ChangePosition),
}

impl End {
    /// Returns the index of the last entry that is applied, as a whole or in part.
    pub(super) const fn last(self) -> Index {
        match self {
            Self::OfLog(last) => last,
            Self::Before(position) => last_before(position),
        }
    }
}

/// A state machine that is brought to an [`End`]. All methods block.
pub(super) struct Replay<'a> {
    applier: &'a mut AnyApplier,
    end: End,
}

impl<'a> Replay<'a> {
    /// Restores `base` into `applier`, which was opened with the membership of `base`. Errors name
    /// `node`.
    pub(super) fn new(
        applier: &'a mut AnyApplier,
        base: Base,
        end: End,
        node: NodeId,
    ) -> Result<Self, HistoryError> {
        base.restore_into(applier)?;
        match end {
            End::Before(position) => check_not_passed(applier, position)?,
            End::OfLog(_) if applier.database().is_some() && applier.has_stored_cluster_id() => {}
            End::OfLog(last) => check_persisted_index(node, applier.persisted_index(), last)?,
        }
        Ok(Self { applier, end })
    }

    /// Returns the applied index. A database may be ahead of the base.
    pub(super) const fn applied(&self) -> Index {
        self.applier.applied()
    }

    /// Applies `pieces`, which hold the entries after [`applied`](Self::applied).
    pub(super) fn apply(
        &mut self,
        mut pieces: impl Iterator<Item = Result<Vec<Entry>, HistoryError>>,
    ) -> Result<(), HistoryError> {
        let last = self.end.last();
        let mut reported_at = Instant::now();
        while self.applied() < last {
            let next = self.applied().next();
            let entries = pieces.next().ok_or_else(|| entry_gone(next))??;
            if let Err(failure) = self.applier.apply_all(&entries, &|_| false) {
                return Err(self.explain(failure).into());
            }
            // The new log lacks these entries, so no change stream reads them.
            self.applier.log_compacted(self.applied());
            if reported_at.elapsed() >= PROGRESS_INTERVAL {
                reported_at = Instant::now();
                tracing::info!(
                    applied = self.applied().0,
                    last = last.0,
                    "replaying entries"
                );
            }
        }
        Ok(())
    }

    /// Adds the remedy to the failure of a command.
    fn explain(&self, failure: Failure) -> Failure {
        match self.applier.failed_at() {
            Some(position) => Failure(format!(
                "{failure}; to leave it out, recover or restore again with --until {position}"
            )),
            None => failure,
        }
    }

    /// Makes [`save`](Self::save) write the snapshot for the same cluster on another engine.
    pub(super) fn continue_cluster(&mut self, continuation: &ClusterContinuation) {
        self.applier.continue_cluster(continuation);
    }

    /// Writes the state as the first snapshot of the new cluster. Returns its mark: `planned`, with
    /// a higher index if the database was ahead of the log.
    pub(super) fn save(
        self,
        snapshots: &dyn SnapshotStorage,
        planned: &SnapshotMark,
    ) -> Result<SnapshotMark, HistoryError> {
        let mark = SnapshotMark {
            index: self.applied(),
            ..planned.clone()
        };
        let point = self.applier.snapshot()?;
        let (_owner, owned) = watch::channel(());
        let mut copy = WriteSnapshot::new(block_on(snapshots.begin(&mark))?, owned);
        point
            .write_to(&mut copy)
            .map_err(|error| Failure(format!("its snapshot: {error}")))?;
        copy.finish()?;
        self.applier.leave_cluster()?;
        Ok(mark)
    }
}

/// Fails if a state on disk, or a state that persists itself, holds a command from `end` on.
fn check_not_passed(applier: &AnyApplier, end: ChangePosition) -> Result<(), HistoryError> {
    let Some(persisted) = applier.persisted_index() else {
        return Ok(());
    };
    // An interrupted replay leaves a database that holds exactly the first part of the last entry.
    let holds_first_part = applier.database().is_some()
        && persisted == last_before(end)
        && applier.commands_end() <= end;
    if persisted < end.index || holds_first_part {
        return Ok(());
    }
    let earliest = ChangePosition::after_entry(persisted);
    Err(HistoryError::Unreachable {
        cause: format!(
            "the state on disk has passed the position {end}, and cannot go back: its earliest possible position is {earliest}"
        ),
        ranges: Vec::new(),
        remedy: Some(
            "for an earlier position, restore a backup or an archive, and start with an empty state directory"
                .to_owned(),
        ),
    })
}

pub(super) fn entry_gone(index: Index) -> HistoryError {
    HistoryError::Source(format!("entry {index} is gone from it"))
}
