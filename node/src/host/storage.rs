//! Type erasure for a host's storage, so that [`Host`](crate::Host) needs no type parameter for it.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use consensus_api::health::Findings;
use consensus_api::{
    Batch, DiskSpace, EngineName, Entry, GroupId, GroupStorage, Identity, Index, LogReader, LogRemoval,
    LogStorage, Recovered, RecoveredGroups, Repair, SnapshotStorage, StorageError, WriteSeq,
};

/// A group storage of any type.
pub(crate) type AnyStorage = Box<dyn GroupStorage<Log = AnyLog>>;

/// Adapts a log reader to its type-erased interface.
struct ErasedReader<T>(T);

/// The log of a group, of any type.
pub(crate) struct AnyLog(Box<dyn LogStorage<Reader = AnyReader>>);

/// A log reader of any type.
#[derive(Clone)]
pub(crate) struct AnyReader(Arc<dyn Read>);

/// A dyn-compatible [`LogReader`], without the `Clone` bound.
#[async_trait]
trait Read: Send + Sync {
    async fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;
}

#[async_trait]
impl<R: LogReader> Read for ErasedReader<R> {
    async fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        self.0.read(range, bytes_max).await
    }
}

#[async_trait]
impl LogReader for AnyReader {
    async fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        self.0.read(range, bytes_max).await
    }
}

/// Implements the methods of [`LogStorage`] that delegate to `$field`.
macro_rules! delegate {
    ($field:tt) => {
        type Reader = AnyReader;

        fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
            self.$field.attach(identity)
        }

        fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
            self.$field.submit(seq, batch)
        }

        fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
            self.$field.poll_durable(cx)
        }

        fn room(&self) -> DiskSpace {
            self.$field.room()
        }

        fn check_health(&self, findings: &mut Findings) {
            self.$field.check_health(findings);
        }

        fn needed_repair(&self) -> Repair {
            self.$field.needed_repair()
        }

        fn snapshots(&self) -> Box<dyn SnapshotStorage> {
            self.$field.snapshots()
        }
    };
}

/// A group's log that reports the host's engine as its engine.
struct LogWithEngine<L> {
    log: L,
    engine: EngineName,
}

impl<L: LogStorage> LogStorage for LogWithEngine<L> {
    delegate!(log);

    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(Some(self.engine.0.to_owned()))
    }

    fn reader(&self) -> AnyReader {
        AnyReader(Arc::new(ErasedReader(self.log.reader())))
    }
}

impl LogStorage for AnyLog {
    delegate!(0);

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.0.engine()
    }

    fn reader(&self) -> AnyReader {
        self.0.reader()
    }
}

/// Adapts a host's storage to `AnyStorage`. Its logs report `engine` as their engine.
pub(crate) struct ErasedStorage<G> {
    pub(crate) storage: G,
    pub(crate) engine: EngineName,
}

impl<G: GroupStorage> GroupStorage for ErasedStorage<G> {
    type Log = AnyLog;

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        self.storage.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.storage.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<AnyLog, StorageError> {
        Ok(AnyLog(Box::new(LogWithEngine { log: self.storage.log(group)?, engine: self.engine })))
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        self.storage.remove(group)
    }

    fn poll_work(&mut self, cx: &mut Context<'_>, overdue: &mut Vec<GroupId>) -> Result<(), StorageError> {
        self.storage.poll_work(cx, overdue)
    }
}
