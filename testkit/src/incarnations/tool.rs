//! Backups and restores on the storage of a stopped host. A restore continues the indexes of its
//! backup, as in release 0.1.3, so that incarnations use the same positions.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use quorate_consensus_api::{
    Batch, ClusterName, EngineName, Generation, GroupStorage, Identity, Incarnation, LogStorage,
    Membership, NodeId, Op, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, StorageError, StoreId,
    WriteSeq,
};
use quorate_node::low_level::Applier;

use super::machine::Values;
use super::world::{Backup, CLUSTER, GROUP};
use crate::hosts::BootError;

/// Backs up and restores a log while its host is stopped.
pub(super) struct Tool<S> {
    storage: S,
    identity: Identity,
}

impl<S: GroupStorage> Tool<S> {
    pub(super) fn open(
        mut storage: S,
        node: NodeId,
        engine: EngineName,
    ) -> Result<Self, BootError> {
        let cluster = ClusterName::new(CLUSTER).ok_or("the cluster name is invalid")?;
        let mut identity = Identity {
            cluster,
            node,
            engine,
            store: StoreId::default(),
            incarnation: Incarnation::default(),
        };
        identity.store = storage.attach(&identity)?.store;
        Ok(Self { storage, identity })
    }

    /// Copies the newest snapshot.
    pub(super) async fn backup(mut self) -> Result<Backup, BootError> {
        let snapshots = self.log()?.snapshots();
        let snapshot = self
            .drive(snapshots.latest())
            .await?
            .ok_or("there is no snapshot")?;
        let mark = snapshot.mark().clone();
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < snapshot.len() {
            let chunk = self
                .drive(snapshot.read_at(bytes.len() as u64, SNAPSHOT_CHUNK_BYTES_MAX))
                .await?;
            bytes.extend_from_slice(&chunk);
        }
        let index = mark.index;
        let mut applier = Applier::new(Values::default(), mark.membership.clone());
        applier
            .restore(mark, &mut &bytes[..])
            .map_err(|failure| failure.0)?;
        Ok(Backup {
            index,
            bytes: bytes.into(),
            values: applier.machine().0.clone(),
        })
    }

    /// Replaces the log with a new log that starts after the backup's last index.
    pub(super) async fn restore(
        mut self,
        backup: Backup,
        members: Vec<NodeId>,
    ) -> Result<(), BootError> {
        let removal = self.storage.remove(GROUP);
        self.drive(removal).await?;
        let mut log = self.log()?;
        let index = backup.index;
        let generation = Generation::ZERO;
        let mark = SnapshotMark {
            index,
            generation,
            membership: Membership::of_voters(members)?,
        };
        let snapshots = log.snapshots();
        let mut writer = self.drive(snapshots.begin(&mark)).await?;
        self.drive(writer.append(backup.bytes)).await?;
        self.drive(writer.finish()).await?;
        let ops = [
            Op::SnapshotMark(mark),
            Op::Compact {
                upto: index,
                generation,
            },
        ];
        log.submit(WriteSeq(1), ops.into_iter().collect::<Batch>())?;
        while self.drive(poll_fn(|cx| log.poll_durable(cx))).await? < WriteSeq(1) {}
        Ok(())
    }

    fn log(&mut self) -> Result<S::Log, StorageError> {
        let mut log = self.storage.log(GROUP)?;
        log.attach(&self.identity)?;
        Ok(log)
    }

    /// Awaits `work`, and polls the storage's shared work meanwhile, as a host would.
    async fn drive<T>(
        &mut self,
        work: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let polled = work.as_mut().poll(cx);
            if polled.is_pending() {
                self.storage.poll_work(cx, &mut Vec::new())?;
                return Poll::Pending;
            }
            polled
        })
        .await
    }
}
