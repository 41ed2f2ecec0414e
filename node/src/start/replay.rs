//! [`Replay`]: turns the snapshot and the entries of a survivor into the first snapshot of a new
//! cluster.
//!
//! The *survivor* is a remaining member of a cluster that has permanently lost its quorum. A
//! snapshot's *mark* names its last entry, and the membership as of that entry.

use consensus_api::{Entry, Failure, Index, NodeId, SnapshotMark, SnapshotStorage, StartError};
use replica::internal::{AnyApplier, SharedOrigin};
use tokio::sync::watch;

use crate::start::change_engine::refuse;
use crate::start::reconcile::check_persisted_index;
use crate::worker::block_on::{WriteSnapshot, block_on};

/// A state machine that is brought to the last entry of a survivor. All methods block.
pub(super) struct Replay<'a> {
    /// The caller restores the survivor's snapshot into the applier, if there is a snapshot.
    pub(super) applier: &'a mut AnyApplier,
    /// The node that errors name.
    node: NodeId,
    last: Index,
}

impl<'a> Replay<'a> {
    /// Begins a replay up to the entry `last`. `applier` was opened with the first membership of
    /// the old cluster. `origin` has that cluster's ID and the digest of its initial state.
    pub(super) fn new(
        applier: &'a mut AnyApplier,
        node: NodeId,
        last: Index,
        origin: &SharedOrigin,
    ) -> Result<Self, StartError> {
        // The IDs of the sessions in the log depend on the origin.
        applier
            .share_origin(origin)
            .map_err(|failure| refuse(node, failure.0))?;
        Ok(Self {
            applier,
            node,
            last,
        })
    }

    /// Applies all remaining entries. `read` gets the next index, and returns entries from that
    /// index on.
    pub(super) fn apply(
        &mut self,
        mut read: impl FnMut(Index) -> Result<Vec<Entry>, StartError>,
    ) -> Result<(), StartError> {
        // A database holds only committed entries, so it may supply those that a truncated log has
        // lost.
        if self.applier.database().is_none() || !self.applier.has_stored_cluster_id() {
            check_persisted_index(self.node, self.applier.persisted_index(), self.last)?;
        }
        while self.applier.applied() < self.last {
            let next = self.applier.applied().next();
            let entries = read(next)?;
            if entries.is_empty() {
                return Err(entry_gone(self.node, next));
            }
            self.applier
                .apply_all(&entries, &|_| false)
                .map_err(|failure| refuse(self.node, failure.0))?;
        }
        Ok(())
    }

    /// Writes the state as the first snapshot of the new cluster. Returns its mark: `planned`, with
    /// a higher index if the database was ahead of the log.
    pub(super) fn save(
        self,
        snapshots: &dyn SnapshotStorage,
        planned: &SnapshotMark,
    ) -> Result<SnapshotMark, StartError> {
        let mark = SnapshotMark {
            index: self.applier.applied(),
            ..planned.clone()
        };
        let problem = |failure: Failure| refuse(self.node, failure.0);
        let point = self.applier.snapshot().map_err(problem)?;
        let (_owner, owned) = watch::channel(());
        let mut copy = WriteSnapshot::new(block_on(snapshots.begin(&mark))?, owned);
        point
            .write_to(&mut copy)
            .map_err(|error| refuse(self.node, format!("its snapshot: {error}")))?;
        copy.finish()?;
        self.applier.leave_cluster().map_err(problem)?;
        Ok(mark)
    }
}

pub(super) fn entry_gone(node: NodeId, index: Index) -> StartError {
    refuse(node, format!("entry {index} is gone from it"))
}
