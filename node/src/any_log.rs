//! [`AnyLog`]: a log without its type, so that the driver is compiled once for all storages.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{
    Batch, DiskSpace, EngineName, Entry, Identity, Index, LogReader, LogStorage, Note, Recovered,
    Repair, SnapshotStorage, StopRecord, StorageError, WriteSeq,
};

/// A log of any type.
pub(crate) struct AnyLog(Box<dyn LogStorage<Reader = AnyReader>>);

impl AnyLog {
    /// Erases the type of `log`. The log of a group is erased already, and is not boxed again.
    pub(crate) fn new(log: impl LogStorage) -> Self {
        let mut log = Some(log);
        let erased = (&mut log as &mut dyn Any)
            .downcast_mut()
            .and_then(Option::take);
        erased.unwrap_or_else(|| {
            let log = log.expect("only an erased log is taken");
            Self(Box::new(ErasedLog { log, engine: None }))
        })
    }

    /// Erases the type of a group's log, which then reports the host's `engine` as its engine.
    pub(crate) fn of_group(log: impl LogStorage, engine: EngineName) -> Self {
        Self(Box::new(ErasedLog {
            log,
            engine: Some(engine),
        }))
    }
}

/// Adapts a log reader to its type-erased interface.
struct ErasedReader<T>(T);

/// A log reader of any type.
#[derive(Clone)]
pub(crate) struct AnyReader(Arc<dyn Read>);

/// A dyn-compatible [`LogReader`], without the `Clone` bound.
#[async_trait]
trait Read: Send + Sync {
    async fn read(&self, range: Range<Index>, bytes_max: usize)
    -> Result<Vec<Entry>, StorageError>;
}

#[async_trait]
impl<R: LogReader> Read for ErasedReader<R> {
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        self.0.read(range, bytes_max).await
    }
}

#[async_trait]
impl LogReader for AnyReader {
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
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

        fn stop_record(&self) -> Option<StopRecord> {
            self.$field.stop_record()
        }

        fn set_stop_record(&mut self, record: Option<&StopRecord>) -> Option<String> {
            self.$field.set_stop_record(record)
        }

        fn keep_note(&mut self, note: Note) {
            self.$field.keep_note(note);
        }

        fn peer_states(&self) -> Bytes {
            self.$field.peer_states()
        }

        fn snapshots(&self) -> Box<dyn SnapshotStorage> {
            self.$field.snapshots()
        }
    };
}

/// Adapts a log to its type-erased interface.
struct ErasedLog<L> {
    log: L,
    /// The engine of the host, for the log of a group.
    engine: Option<EngineName>,
}

impl<L: LogStorage> LogStorage for ErasedLog<L> {
    delegate!(log);

    fn engine(&self) -> Result<Option<String>, StorageError> {
        match self.engine {
            Some(engine) => Ok(Some(engine.0.to_owned())),
            None => self.log.engine(),
        }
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
