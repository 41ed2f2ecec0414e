//! [`Reconciliation`]: the rule for a starting node whose log, snapshot and database do not fit
//! together.
//!
//! The log has the node's votes, so nothing here changes it. A state that does not fit the log is
//! fetched from a peer.
//!
//! | finding | action |
//! |---|---|
//! | the snapshot is damaged or missing, and the database has its entries | use the database |
//! | the snapshot is damaged or missing | fetch |
//! | the database is older than its checkpoint | fetch |
//! | the database is ahead of a log that replaces a quarantined log, and has no vote yet | fetch |
//! | the state is ahead of any other log | refuse, because the log has lost entries that the node has acknowledged |
//!
//! The node also refuses to start if no peer can have the state.
//!
//! The storage quarantines a damaged log by setting it aside.

use quorate_consensus_api::{
    Engine, Generation, Index, NodeId, Recovered, SnapshotMark, SnapshotReader, StartError,
};
use quorate_replica::Replica;
use quorate_replica::internal::{AnyApplier, SnapshotHeader};

use crate::disk::directory;
use crate::disk::store::lacks_entries;
use crate::host::group_setup::GroupSetup;
use crate::start::damaged_snapshot::DamagedSnapshot;
use crate::start_checks::{check_persisted_index, is_checkpoint, refuse};
use crate::worker::block_on::ReadSnapshot;
use crate::worker::fallback_runtime::FallbackRuntime;

/// What a starting node knows about its files.
pub(super) struct Reconciliation {
    damaged: Option<DamagedSnapshot>,
    /// The index of the newest snapshot.
    snapshot: Index,
    /// Whether the log has replaced a quarantined log, however long ago.
    is_substitute: bool,
    /// Whether the node runs in a simulation. No database is lost there, so a fetch would hide a
    /// `flush` that is not durable.
    is_simulated: bool,
}

impl Reconciliation {
    pub(super) fn new(
        damaged: Option<DamagedSnapshot>,
        snapshot: Option<&SnapshotMark>,
        recovered: &Recovered,
        group_setup: Option<&GroupSetup>,
    ) -> Self {
        let snapshot = snapshot.map_or(Index::ZERO, |mark| mark.index);
        let is_substitute =
            recovered.is_substitute || group_setup.is_some_and(GroupSetup::is_substitute);
        let is_simulated = group_setup.is_some_and(|setup| setup.simulation_seed.is_some());
        Self {
            damaged,
            snapshot,
            is_substitute,
            is_simulated,
        }
    }

    /// Makes `replica` fetch the state, if the state of `applier` does not fit the log.
    pub(super) fn run<E: Engine, P, R>(
        self,
        replica: &mut Replica<E, P, R>,
        applier: &AnyApplier,
    ) -> Result<(), StartError> {
        let node = replica.identity().node;
        let applied = applier.applied();
        let last = replica.standing().last;
        let members = replica.engine().membership();
        let has_peers = !members.members().eq([node]);
        // A node gets its vote back only after its state has caught up, so the log of a voter is
        // never behind the database.
        let has_vote =
            members.is_voter(node) && members.store(node) == Some(replica.identity().store);
        let is_rejoining = self.is_substitute && !has_vote;
        if applier.database().is_some() && applied > last && is_rejoining && has_peers {
            replica.fetch_state(applied);
            return Ok(());
        }
        check_persisted_index(node, applier.persisted_index(), last)?;
        if let Some(damaged) = self.damaged {
            return damaged.replace(replica, applier, has_peers);
        }
        if applied >= self.snapshot {
            return Ok(());
        }
        let Some(database) = applier.database() else {
            return Ok(());
        };
        // A cluster that is not bootstrapped would begin with an empty state in place of its
        // initial state.
        if !has_peers || replica.is_bootstrapping() || self.is_simulated {
            return Err(refuse(
                node,
                lacks_entries(database.directory(), self.snapshot),
            ));
        }
        replica.warn(format!(
            "the database in {} ends at entry {applied}, before its checkpoint of entry {}; it is replaced with a copy from another member",
            database.directory().display(),
            self.snapshot
        ));
        replica.fetch_state(self.snapshot);
        Ok(())
    }
}

/// Returns whether `snapshot` is a checkpoint that refers to a database which this node no longer
/// has. Blocks.
pub(super) fn is_database_outdated(
    applier: &AnyApplier,
    snapshot: &dyn SnapshotReader,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<bool, StartError> {
    let mark = snapshot.mark();
    if applier.applied() >= mark.index {
        return Ok(false);
    }
    let Some(database) = applier.database() else {
        return Ok(false);
    };
    // The first checkpoint of a cluster may refer to the initial files, which the restore compares.
    let may_be_initial = mark.generation == Generation::ZERO && database.initial_digest().is_some();
    let is_received = directory::received(database.directory(), mark.index).exists();
    if may_be_initial || is_received || !is_checkpoint(snapshot, node, fallback)? {
        return Ok(false);
    }
    let header = SnapshotHeader::read_from(&mut ReadSnapshot::new(snapshot, fallback));
    let header = header.map_err(|failure| refuse(node, failure.0))?;
    Ok(!applier.is_renumbered_by(&header, mark.index))
}
