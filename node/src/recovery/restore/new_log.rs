//! [`NewLog`]: the identity of the log that a restore creates, and its first writes.

use std::future::poll_fn;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, ChangePosition, Clock, ClusterName, EngineName, Generation, Identity, Incarnation,
    Index, LogStorage, LogSummary, LogTime, Membership, NodeId, Op, SnapshotMark, StartError,
    StoreId, WriteSeq,
};
use quorate_replica::internal::{
    ClusterContinuation, INCOMPLETE_HARD_STATE, Restoration, is_incomplete,
};

use crate::start_checks::{check_members, refuse};
use crate::system_clock::SystemClock;
use crate::worker::block_on::block_on;

/// The name and the initial members of a new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewCluster {
    /// The cluster's name. It must differ from the old name, so that returning members of the old
    /// cluster are rejected.
    pub name: String,
    /// The initial members, which all start from the same state. Usually there is one, and the
    /// others are added later. With an engine that cannot change its membership, list all members.
    pub members: Vec<NodeId>,
}

/// The identity of a new log: its cluster, its node, its engine and its first membership.
#[derive(Debug)]
pub struct NewLog {
    pub(super) cluster: ClusterName,
    pub(super) node: NodeId,
    pub(super) engine: EngineName,
    pub(super) membership: Membership,
    /// The cluster that the log continues, in a change of engine.
    pub(super) continuation: Option<ClusterContinuation>,
}

impl NewLog {
    /// Describes the log of `node`, an initial member of `cluster`.
    ///
    /// # Errors
    /// [`StartError`] if the name or the members are invalid.
    pub fn new(cluster: &NewCluster, node: NodeId, engine: EngineName) -> Result<Self, StartError> {
        Ok(Self {
            membership: check_members(node, &cluster.members)?,
            cluster: cluster_name(&cluster.name)?,
            node,
            engine,
            continuation: None,
        })
    }

    /// Checks that the new cluster does not have the name of the cluster `old`.
    ///
    /// # Errors
    /// [`StartError::Log`] if the names are equal.
    pub fn succeeding(self, old: &str) -> Result<Self, StartError> {
        if self.cluster.as_str() != old {
            return Ok(self);
        }
        let problem = "the new cluster needs another name than the old one: its members use the name to reject the old members";
        Err(refuse(self.node, problem.to_owned()))
    }

    /// Attaches `log`, and marks it as incomplete, so that no node starts on it. Fails unless it is
    /// empty, or has only that mark. Blocks.
    pub(super) fn attach(&self, log: &mut impl LogStorage) -> Result<(), StartError> {
        let mut summary = log
            .attach(&identity(&self.cluster, self.node, self.engine))?
            .outline;
        if is_incomplete(&summary) {
            summary.hard_state = None;
        }
        // An interrupted attempt may have left the snapshot of another source.
        if summary != LogSummary::default() || block_on(log.snapshots().latest())?.is_some() {
            let problem = "it is not empty; choose an empty directory";
            return Err(refuse(self.node, problem.to_owned()));
        }
        let mark = Op::HardState(Bytes::from_static(INCOMPLETE_HARD_STATE));
        write(log, WriteSeq(1), [mark].into_iter().collect())
    }

    /// Returns the mark of the new cluster's first snapshot, which ends at `index`.
    pub(super) fn first_mark(&self, index: Index) -> SnapshotMark {
        // Generation zero is below every generation of the new cluster.
        SnapshotMark {
            index,
            generation: Generation::ZERO,
            membership: self.membership.clone(),
        }
    }

    /// Makes the attached `log` follow the snapshot that ends at `index`, and removes the mark of
    /// an incomplete log. Blocks.
    pub(super) fn begin(
        &self,
        log: &mut impl LogStorage,
        index: Index,
        source: SourceEnd,
    ) -> Result<(), StartError> {
        let mark = self.first_mark(index);
        let compaction = Op::Compact {
            upto: index,
            generation: mark.generation,
        };
        let hard_state = match self.continuation {
            Some(continuation) => continuation.hard_state(),
            // The clock of a new machine may not be set yet.
            None => Restoration::new(source.position, SystemClock::new().wall().max(source.time))
                .hard_state(),
        };
        let ops = [
            Op::SnapshotMark(mark),
            compaction,
            Op::HardState(hard_state),
        ];
        write(log, WriteSeq(2), ops.into_iter().collect())
    }
}

/// The end of the history from which a [`NewLog`] is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceEnd {
    /// The first position that does not take effect.
    pub(super) position: ChangePosition,
    /// A log time that the history has reached.
    pub(super) time: LogTime,
}

/// Writes `batch`, and waits until it is durable. Blocks.
fn write(log: &mut impl LogStorage, seq: WriteSeq, batch: Batch) -> Result<(), StartError> {
    log.submit(seq, batch)?;
    while block_on(poll_fn(|cx| log.poll_durable(cx)))? < seq {}
    Ok(())
}

/// Returns the identity of a node whose log is not open yet.
pub(super) fn identity(cluster: &ClusterName, node: NodeId, engine: EngineName) -> Identity {
    Identity {
        cluster: cluster.clone(),
        node,
        engine,
        store: StoreId::default(),
        incarnation: Incarnation::default(),
    }
}

pub(super) fn cluster_name(cluster: &str) -> Result<ClusterName, StartError> {
    ClusterName::new(cluster).ok_or_else(|| StartError::ClusterName {
        name: cluster.to_owned(),
    })
}
