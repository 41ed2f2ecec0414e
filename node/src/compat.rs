//! The names and paths of earlier releases.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use consensus_api::{Engine, Error, LogStorage, NodeId, StartError, StateMachine, StoreId};

use crate::{Builder, NewCluster, Node, SharedMemoryLog, UnsafeRecovery};

#[doc(hidden)]
pub use replica::{CompactionPolicy, Options, Start};

// Released paths of the items in `internal` and `low_level`. A re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::internal::{
    CheckedReader, LogPosition, MetricFamily, MetricSample, UNIQUE_SESSION, Utc, WritePipeline,
    approximate, byte_size, caught, outline_of_engine, sentence,
};
#[doc(hidden)]
pub use crate::low_level::{
    Action, Applier, ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, LoadPurpose, OutgoingFrame,
    Outputs, PointInTime, Replica, ReplicaSetup, Reply, Tickets, describe,
};

#[doc(hidden)]
#[deprecated(note = "use `SharedMemoryLog`")]
pub type MemoryLogs = SharedMemoryLog;

impl<S, D, E, L, T> Builder<S, D, E, L, T> {
    #[doc(hidden)]
    #[deprecated(note = "use `config`")]
    #[must_use]
    pub fn options(self, options: Options) -> Self {
        self.config(options.into())
    }

    #[doc(hidden)]
    #[deprecated(note = "use `verify_snapshots`")]
    #[must_use]
    pub fn proofread_snapshots(self) -> Self {
        self.verify_snapshots()
    }
}

impl<S: StateMachine, D> Node<S, D> {
    #[doc(hidden)]
    #[deprecated(note = "use `wait_for_leader`; `status().leader` does not wait")]
    pub async fn leader(&self) -> Result<NodeId, Error> {
        self.wait_for_leader().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `warn`")]
    pub fn note(&self, note: String) {
        self.warn(note);
    }
}

impl<E: Engine, L: LogStorage> UnsafeRecovery<E, L> {
    #[doc(hidden)]
    #[deprecated(note = "use `unsafe_bootstrap`")]
    pub async fn unsafely_found<S: StateMachine>(
        &self,
        new_cluster: &NewCluster,
        to: (NodeId, impl LogStorage),
        loss_accepted_of: StoreId,
        machine: S,
    ) -> Result<S, StartError> {
        self.unsafe_bootstrap(new_cluster, to, loss_accepted_of, machine)
            .await
    }
}
