//! The methods of stable types that only quorate's own crates call.

use std::any::Any;
use std::fmt;

use bytes::Bytes;
use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::internal::database::{ExportFn, Records};
use quorate_consensus_api::{
    Error, Failure, GroupId, Index, LogStorage, NodeId, Queryable, SessionOp, StartError,
    StateMachine, StopCause, StoreId,
};
use quorate_replica::internal::{ArchiveProgress, ArchiveReport, Marker};
use quorate_replica::internal_methods;

use super::{
    AnyNode, ArchiveSource, ArchiveTail, Continuation, DecodedPermit, History, KeyHashes,
    KeyedReply, LogPosition, MetricFamily,
};
use crate::{
    BackupInfo, Builder, DiskStateMachine, EngineKind, GroupBuilder, Host, HostBuilder, NewCluster,
    Node, OnDisk, OpenBackup, ReadLevel, SessionAnswer, UnsafeRecovery,
};

internal_methods! {
    trait NodeInternals[S: StateMachine, D] for Node<S, D> {
        fn erased(self: &Self) -> AnyNode;
        fn coordinator(self: &Self) -> Option<NodeId>;
        fn allow_version(self: &Self, version: u32) -> ();
        fn is_impaired(self: &Self) -> impl Future<Output = Result<bool, Error>>;
        fn log_position(self: &Self) -> impl Future<Output = Result<LogPosition, Error>>;
        fn metric_families(self: &Self) -> impl Future<Output = Result<Vec<MetricFamily>, Error>>;

        fn propose_internal(self: &Self, command: S::Command)
            -> impl Future<Output = Result<(Index, S::Response), Error>>;
        fn propose_in_session_with[T: Send + 'static](
            self: &Self,
            op: SessionOp,
            command: Bytes,
            keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
        ) -> impl Future<Output = Result<(Index, T), Error>>;
        fn propose_encoded_with_key(self: &Self, key: KeyHashes, command: Bytes)
            -> impl Future<Output = Result<(Index, KeyedReply), Error>>;
        fn propose_noop(self: &Self, padding: Bytes) -> impl Future<Output = Result<(), Error>>;
        fn propose_noop_or_marker(self: &Self, padding: Bytes)
            -> impl Future<Output = Result<(), Error>>;
        fn begin_comparison(self: &Self) -> impl Future<Output = Result<(), Error>>;
        fn is_diverged(self: &Self) -> bool;
        fn confirm_state(self: &Self) -> impl Future<Output = Result<bool, Error>>;
        fn prepare_digest(self: &Self, marker: Marker) -> impl Future<
            Output = Result<impl Future<Output = Result<(Index, u128), Error>>, Error>,
        >;

        fn read_internal[A: Send + 'static](
            self: &Self,
            level: ReadLevel,
            read: impl FnOnce(&S) -> A + Send + 'static,
        ) -> impl Future<Output = Result<A, Error>>;
        fn read_erased[A: Send + 'static](
            self: &Self,
            level: ReadLevel,
            read: impl FnOnce(&dyn Any) -> A + Send + 'static,
        ) -> impl Future<Output = Result<A, Error>>;
        fn read_erased_internal[A: Send + 'static](
            self: &Self,
            level: ReadLevel,
            read: impl FnOnce(&dyn Any) -> A + Send + 'static,
        ) -> impl Future<Output = Result<A, Error>>;
        fn query_with[A: Send + 'static](
            self: &Self,
            level: ReadLevel,
            query: S::Query,
            evaluate: impl FnOnce(&S, S::Query) -> A + Send + 'static,
        ) -> impl Future<Output = Result<A, Error>> where [S: Queryable];
        fn reserve_decoded(self: &Self, bytes: usize) -> Result<DecodedPermit, Error>;
        fn run_blocking[A: Send + 'static](self: &Self, work: impl FnOnce() -> A + Send + 'static)
            -> impl Future<Output = Result<A, Error>>;

        fn archive_source(self: &Self) -> Result<ArchiveSource, Error>;
        fn entries_after(self: &Self, tail: ArchiveTail)
            -> impl Future<Output = Result<Continuation, Error>>;
        fn report_archive(self: &Self, report: ArchiveReport, progress: ArchiveProgress) -> Result<(), Error>;
        fn forget_archives(self: &Self) -> impl Future<Output = Result<(), Error>>;
    }

    trait AnyNodeInternals for AnyNode {
        fn downcast[S: StateMachine](self: Self) -> Option<Node<S>>;
    }

    trait HostInternals[D, E] for Host<D, E> {
        fn erased(self: &Self) -> Host<(), ()>;
        fn has_entries(self: &Self, group: GroupId) -> Result<bool, StartError>;
        fn fail(self: &Self, cause: StopCause) -> ();
        fn random(self: &Self) -> Result<u64, StartError>;
    }

    trait BuilderInternals[S, D, E, L, T] for Builder<S, D, E, L, T> {
        fn engine_by_default[E2](self: Self) -> Builder<S, D, E2, L, T>;
    }

    trait GroupBuilderInternals[S: StateMachine, D, E] for GroupBuilder<S, D, E> {
        fn unsafe_detach(self: Self) -> Self;
        fn allowed_version(self: Self, version: Option<u32>) -> Self;
        fn replacement_log(self: Self, log: GroupId) -> Self;
        fn continue_lineage(self: Self, lineage: Option<Lineage>) -> Self;
    }

    trait HostBuilderInternals[D, E, G, T] for HostBuilder<D, E, G, T> {
        fn simulated(self: Self, seed: u64) -> Self;
    }

    trait OnDiskInternals[D: DiskStateMachine] for OnDisk<D> {
        fn export_with(self: &Self, version: u32, records: Records) -> Result<ExportFn, Failure>;
    }

    trait BackupInfoInternals for BackupInfo {
        fn archive_tail(self: &Self) -> ArchiveTail;
    }

    trait OpenBackupInternals for OpenBackup {
        fn history(self: &Self) -> Box<dyn History>;
        fn into_info(self: Self) -> BackupInfo;
    }

    trait OpenRecoveryInternals[L: LogStorage] for UnsafeRecovery<EngineKind, L> {
        fn open_with_engine(engine: EngineKind, cluster: &str, node: NodeId, log: L)
            -> impl Future<Output = Result<UnsafeRecovery<EngineKind, L>, StartError>>;
    }

    trait RecoveryInternals[E: Any, L: LogStorage] for UnsafeRecovery<E, L> {
        fn first(self: &Self) -> Index;
        fn describe(self: &Self, f: &mut dyn fmt::Write) -> fmt::Result;
        fn check_acceptance(self: &Self, loss_accepted_of: StoreId) -> Result<(), StartError>;
        fn unsafe_bootstrap_deferred(
            self: &Self,
            new_cluster: &NewCluster,
            new: (NodeId, impl LogStorage),
            loss_accepted_of: StoreId,
        ) -> impl Future<Output = Result<(), StartError>>;
    }
}
