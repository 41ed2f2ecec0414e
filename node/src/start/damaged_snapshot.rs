//! [`DamagedSnapshot`]: starts a node whose newest snapshot is damaged or missing.
//!
//! The log is not changed, so no vote and no entry is lost. The snapshot is verified before it is
//! restored, because a restore that fails halfway would leave the state machine in a state that
//! never existed.

use quorate_consensus_api::internal::Explain;
use quorate_consensus_api::{
    Engine, Failure, Index, LogStorage, Membership, NodeId, Recovered, SNAPSHOT_CHUNK_BYTES_MAX,
    SnapshotMark, SnapshotStorage, StartError, StorageError,
};
use quorate_replica::Replica;
use quorate_replica::internal::AnyApplier;

use crate::start::initial_state::RecoveredApplier;
use crate::starting_machine::StartingMachine;
use crate::worker::fallback_runtime::FallbackRuntime;

/// The damage of a starting node's snapshot.
pub(super) struct DamagedSnapshot {
    node: NodeId,
    /// The last index of the damaged or missing snapshot.
    index: Index,
    /// The snapshot mark that the log records, unless that is only the initial membership.
    logged: Option<SnapshotMark>,
    /// Whether the log has replaced a damaged log, so that the node never bootstraps a cluster.
    is_substitute: bool,
    cause: String,
}

impl DamagedSnapshot {
    /// Reads the newest snapshot completely, if the storage reports damage. Returns the damage that
    /// the storage has found.
    pub(super) fn find(
        storage: &impl LogStorage,
        snapshots: &dyn SnapshotStorage,
        recovered: &Recovered,
        node: NodeId,
        fallback: &FallbackRuntime,
    ) -> Result<Option<Self>, StartError> {
        if !snapshots.reports_damage() {
            return Ok(None);
        }
        let read = read_newest(snapshots, fallback)
            .map_err(|Failure(problem)| StartError::Log { node, problem })?;
        let Some(index) = storage.needed_repair().damaged_snapshot else {
            read?;
            return Ok(None);
        };
        let cause = match read {
            Ok(()) => format!("it continues a snapshot of entry {index}, which is missing"),
            // The caller names the remedy.
            Err(error) => error.explain().cause,
        };
        let logged = recovered
            .outline
            .snapshot
            .clone()
            .filter(|mark| mark.index > Index::ZERO);
        Ok(Some(Self {
            node,
            index,
            logged,
            is_substitute: recovered.is_substitute,
            cause,
        }))
    }

    /// Returns an applier that has restored no snapshot, with the snapshot mark of the log.
    pub(super) fn open_applier(
        &self,
        machine: Box<dyn StartingMachine>,
        members: &Membership,
    ) -> Result<RecoveredApplier, StartError> {
        let unusable = |Failure(problem)| StartError::Log {
            node: self.node,
            problem,
        };
        let applier = machine
            .open(members.clone())
            .map_err(unusable)?
            .into_applier();
        applier.check_database(self.covered()).map_err(unusable)?;
        Ok(RecoveredApplier {
            applier,
            snapshot: self.logged.clone(),
            snapshot_bytes: 0,
        })
    }

    /// Returns the last index that the state machine needs from the snapshot.
    fn covered(&self) -> Index {
        self.logged
            .as_ref()
            .map_or(self.index, |mark| mark.index.max(self.index))
    }

    /// Makes `replica` get the state from a peer, unless a database has that state. Fails if no
    /// peer can have it.
    pub(super) fn replace<E: Engine, P, R>(
        self,
        replica: &mut Replica<E, P, R>,
        applier: &AnyApplier,
        has_peers: bool,
    ) -> Result<(), StartError> {
        let node = self.node;
        let cause = &self.cause;
        let refuse = |reason: &str| {
            let problem = format!(
                "{cause}; {reason}. Nothing was changed; put back an intact copy of the file, or restore a backup into an empty directory"
            );
            Err(StartError::Log { node, problem })
        };
        // The cluster would begin with an empty state in place of its initial state.
        if replica.is_bootstrapping() && !(self.is_substitute && self.logged.is_none()) {
            return refuse(
                "the snapshot is the initial state of a cluster that is not bootstrapped yet",
            );
        }
        if applier.database().is_some() && applier.applied() >= self.covered().max(Index(1)) {
            return Ok(());
        }
        if !has_peers {
            return refuse("the cluster has no other member that could send its state");
        }
        replica.fetch_state(self.index);
        Ok(())
    }
}

/// Reads all bytes of the newest snapshot. The outer error is a timeout.
fn read_newest(
    snapshots: &dyn SnapshotStorage,
    fallback: &FallbackRuntime,
) -> Result<Result<(), StorageError>, Failure> {
    let newest = match fallback.wait(|| snapshots.latest())? {
        Ok(Some(newest)) => newest,
        other => return Ok(other.map(drop)),
    };
    let mut offset = 0;
    while offset < newest.len() {
        match fallback.wait(|| newest.read_at(offset, SNAPSHOT_CHUNK_BYTES_MAX))? {
            Ok(chunk) => offset += chunk.len().max(1) as u64,
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Ok(()))
}
