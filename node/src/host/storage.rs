//! A host's storage without its type, so that [`Host`](crate::Host) has no parameter for it.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use consensus_api::{
    Batch, DiskSpace, EngineName, Entry, GroupId, GroupStorage, Identity, Index, LogReader, LogRemoval,
    LogStorage, Recovered, RecoveredGroups, SnapshotStorage, StorageError, WriteSeq,
};

pub(crate) type AnyStorage = Box<dyn GroupStorage<Log = AnyLog>>;

/// Wraps a storage, a log or a reader.
pub(crate) struct Erased<T>(pub(crate) T);

/// The log of a group.
pub(crate) struct AnyLog(Box<dyn LogStorage<Reader = AnyReader>>);

#[derive(Clone)]
pub(crate) struct AnyReader(Arc<dyn Read>);

/// A [`LogReader`] that need not be cloned.
#[async_trait]
trait Read: Send + Sync {
    async fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;
}

#[async_trait]
impl<R: LogReader> Read for Erased<R> {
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

/// The methods of a log that only pass the call on to the field.
macro_rules! passed_on {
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

        fn snapshots(&self) -> Box<dyn SnapshotStorage> {
            self.$field.snapshots()
        }
    };
}

/// A log of the host's engine.
struct OfEngine<L> {
    log: L,
    engine: EngineName,
}

impl<L: LogStorage> LogStorage for OfEngine<L> {
    passed_on!(log);

    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(Some(self.engine.0.to_owned()))
    }

    fn reader(&self) -> AnyReader {
        AnyReader(Arc::new(Erased(self.log.reader())))
    }
}

impl LogStorage for AnyLog {
    passed_on!(0);

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.0.engine()
    }

    fn reader(&self) -> AnyReader {
        self.0.reader()
    }
}

impl<G: GroupStorage> GroupStorage for Erased<(G, EngineName)> {
    type Log = AnyLog;

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        self.0.0.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.0.0.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<AnyLog, StorageError> {
        Ok(AnyLog(Box::new(OfEngine { log: self.0.0.log(group)?, engine: self.0.1 })))
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        self.0.0.remove(group)
    }

    fn poll_work(&mut self, cx: &mut Context<'_>, overdue: &mut Vec<GroupId>) -> Result<(), StorageError> {
        self.0.0.poll_work(cx, overdue)
    }
}
