//! [`ReopenableLog`]: an in-memory log that a test can reopen, and that is correct unless it has a
//! [`Flaw`].

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use async_trait::async_trait;
use quorate::engine::{Batch, Entry, Op, WriteSeq};
use quorate::local::{MemoryLog, MemoryReader};
use quorate::machine::Index;
use quorate::runtime::StoreId;
use quorate::storage::{Identity, LogReader, LogStorage, Recovered, SnapshotStorage, StorageError};
use quorate_lock::lock;

use crate::conformance::broken::snapshots::{SnapshotFlaw, StoredSnapshots};

/// A deliberate bug in a [`ReopenableLog`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    None,
    /// Any node can attach the log.
    AcceptsAnyOwner,
    /// Each attach returns a new store ID.
    ChangesStoreId,
    /// Swaps two batches in flight.
    SwapsBatches,
    /// Reports a write as durable that was never submitted.
    ReportsTooMuch,
    /// A put truncates the later entries, like an append.
    AppendsOnly,
    /// A late put restores a compacted entry.
    Resurrects,
    /// A batch that contains only hints is never written.
    LosesHints,
    /// The newest batch is reported as durable, but is written only with the next batch.
    WritesLate,
    /// The last operation of a batch with several operations is not written.
    TearsBatches,
    /// The first half of a batch is visible before the second half.
    ShowsHalves,
    /// A read ignores `bytes_max`.
    ReadsTooMuch,
    /// A read returns nothing if the first entry exceeds `bytes_max`.
    ReadsNothing,
    /// Reports a write as durable although the power has failed.
    AcknowledgesEarly,
    /// Accepts writes after a failure.
    ContinuesAfterFailure,
}

/// The state that outlives a [`ReopenableLog`].
#[derive(Default)]
pub(crate) struct Disk {
    owner: Option<Identity>,
    stores: u64,
    batches: Vec<Batch>,
    /// The number of operations until the power fails.
    pub(crate) power: Option<u64>,
    pub(crate) stored_snapshots: StoredSnapshots,
    /// The compacted entries that [`Flaw::Resurrects`] has restored.
    resurrected: Vec<Entry>,
}

impl Disk {
    /// Counts an operation. Returns false once the power has failed.
    fn count_operation(&mut self) -> bool {
        match &mut self.power {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                *left > 0
            }
        }
    }
}

pub(crate) type SharedDisk = Arc<Mutex<Disk>>;

/// A log on a [`SharedDisk`].
pub(crate) struct ReopenableLog {
    disk: SharedDisk,
    memory: MemoryLog,
    flaw: Flaw,
    snapshot_flaw: SnapshotFlaw,
    waiting: Vec<Batch>,
    newest: WriteSeq,
    compacted: Index,
    failed: bool,
}

impl ReopenableLog {
    pub(crate) fn on(disk: &SharedDisk, flaw: Flaw, snapshot_flaw: SnapshotFlaw) -> Self {
        let disk = disk.clone();
        let memory = MemoryLog::new();
        let newest = WriteSeq(0);
        let compacted = Index::ZERO;
        Self {
            disk,
            memory,
            flaw,
            snapshot_flaw,
            waiting: Vec::new(),
            newest,
            compacted,
            failed: false,
        }
    }

    /// Returns `batch` as modified by the log's flaw.
    fn flawed(&mut self, batch: Batch) -> Batch {
        let mut ops = Vec::new();
        let several = batch.ops().len() > 1;
        let loses = self.flaw == Flaw::LosesHints && batch.is_lazy();
        for op in batch.into_ops() {
            match op {
                Op::Put(entry)
                    if entry.index <= self.compacted && self.flaw == Flaw::Resurrects =>
                {
                    lock(&self.disk).resurrected.push(entry);
                }
                Op::Put(entry) if self.flaw == Flaw::AppendsOnly => {
                    ops.extend([Op::TruncateFrom(entry.index), Op::Put(entry)]);
                }
                Op::Compact { upto, generation } => {
                    self.compacted = self.compacted.max(upto);
                    ops.push(Op::Compact { upto, generation });
                }
                op => ops.push(op),
            }
        }
        if self.flaw == Flaw::TearsBatches && several {
            ops.pop();
        }
        if loses {
            ops.clear();
        }
        ops.into_iter().collect()
    }

    /// Writes the pending batches.
    fn write(&mut self) -> Result<(), StorageError> {
        let mut batches = std::mem::take(&mut self.waiting);
        if self.flaw == Flaw::SwapsBatches && batches.len() > 1 {
            batches.swap(0, 1);
        }
        for batch in batches {
            let batch = self.flawed(batch);
            self.memory.submit(WriteSeq(1), batch.clone())?;
            let mut disk = lock(&self.disk);
            if !disk.count_operation() && self.flaw != Flaw::AcknowledgesEarly {
                self.failed = self.flaw != Flaw::ContinuesAfterFailure;
                return Err(StorageError::Poisoned);
            }
            if disk.power != Some(0) {
                disk.batches.push(batch);
            }
        }
        Ok(())
    }
}

impl LogStorage for ReopenableLog {
    type Reader = ReopenableReader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let mut disk = lock(&self.disk);
        let owner = disk.owner.get_or_insert_with(|| identity.clone()).clone();
        let same = owner.cluster == identity.cluster
            && owner.node == identity.node
            && owner.engine == identity.engine;
        if !same && self.flaw != Flaw::AcceptsAnyOwner {
            return Err(StorageError::Unsupported {
                what: "this log is another's",
            });
        }
        disk.stores += 1;
        let number = if self.flaw == Flaw::ChangesStoreId {
            disk.stores
        } else {
            1
        };
        let batches = disk.batches.clone();
        drop(disk);
        for batch in batches {
            let compactions = batch.ops().iter().filter_map(|op| {
                if let Op::Compact { upto, .. } = op {
                    Some(*upto)
                } else {
                    None
                }
            });
            self.compacted = compactions.fold(self.compacted, Index::max);
            self.memory.submit(WriteSeq(0), batch)?;
        }
        let recovered = self.memory.attach(identity)?;
        Ok(Recovered {
            store: StoreId(u128::from(number)),
            ..recovered
        })
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::Poisoned);
        }
        self.newest = seq;
        if self.flaw == Flaw::ShowsHalves {
            self.write()?;
            let mut ops: Vec<_> = batch.into_ops().collect();
            let rest = ops.split_off(ops.len() / 2);
            self.waiting
                .extend([ops.into_iter().collect(), rest.into_iter().collect()]);
            let first = self.waiting.remove(0);
            lock(&self.disk).batches.push(first.clone());
            return self.memory.submit(seq, first);
        }
        self.waiting.push(batch);
        Ok(())
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        if self.failed {
            return Poll::Ready(Err(StorageError::Poisoned));
        }
        let late = self.flaw == Flaw::WritesLate;
        if self.waiting.is_empty() {
            return self
                .memory
                .poll_durable(cx)
                .map(|report| report.map(|_| self.newest));
        }
        let unwritten = if late { self.waiting.pop() } else { None };
        let written = self.write();
        self.waiting.extend(unwritten);
        if late {
            let reported = self.newest;
            let batch = self.waiting[0].clone();
            // Readers see the batch, but the disk does not have it.
            return Poll::Ready(self.memory.submit(WriteSeq(1), batch).map(|()| reported));
        }
        let beyond = u64::from(self.flaw == Flaw::ReportsTooMuch);
        Poll::Ready(written.map(|()| WriteSeq(self.newest.0 + beyond)))
    }

    fn reader(&self) -> ReopenableReader {
        ReopenableReader {
            disk: self.disk.clone(),
            memory: self.memory.reader(),
            flaw: self.flaw,
        }
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        StoredSnapshots::open(&self.disk, self.snapshot_flaw)
    }
}

/// The reader of a [`ReopenableLog`].
#[derive(Clone)]
pub(crate) struct ReopenableReader {
    disk: SharedDisk,
    memory: MemoryReader,
    flaw: Flaw,
}

#[async_trait]
impl LogReader for ReopenableReader {
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let unlimited = self.flaw == Flaw::ReadsTooMuch;
        let mut entries = lock(&self.disk).resurrected.clone();
        entries.retain(|entry| range.contains(&entry.index));
        entries.extend(
            self.memory
                .read(range, if unlimited { usize::MAX } else { bytes_max })
                .await?,
        );
        if self.flaw == Flaw::ReadsNothing
            && entries
                .first()
                .is_some_and(|entry| entry.record_len() > bytes_max)
        {
            entries.clear();
        }
        Ok(entries)
    }
}

#[test]
fn log_without_flaw_conforms() {
    let fresh = || {
        let disk = SharedDisk::default();
        move || ReopenableLog::on(&disk, Flaw::None, SnapshotFlaw::None)
    };
    assert_eq!(
        quorate_testkit::conformance::log_storage::all(fresh),
        Ok(())
    );
    assert_eq!(
        quorate_testkit::conformance::snapshot_storage::all(fresh),
        Ok(())
    );
    assert_eq!(super::broken::crashes_of(Flaw::None), Ok(()));
}
