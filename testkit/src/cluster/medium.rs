//! [`Medium`]: runs your own log storage in the simulator, on your own simulated disk that can lose
//! unsynced data.

use std::fmt;
use std::ops::Range;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Entry, Identity, Index, LogReader, LogStorage, Note, Recovered,
    SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, SnapshotStorage, StorageError, WriteSeq,
};

use crate::Random;
use crate::kernel::disk::{DiskFault, expect_ready};

/// A simulated disk with a real log on it. The simulator opens the log, cuts the power, and opens
/// the log again.
///
/// The log must be deterministic and synchronous: it must do all its work in the calling thread,
/// and never wait.
pub trait Medium: fmt::Debug + 'static {
    /// The log storage under test.
    type Log: LogStorage;

    /// Opens the log.
    ///
    /// # Errors
    /// The log refuses the contents of the disk.
    fn open(&mut self) -> Result<Self::Log, StorageError>;

    /// Schedules a power loss for the disk operation that follows the next `operations` operations.
    fn let_power_fail_after(&mut self, operations: u64);

    /// Cuts the power, unless it has failed already, and restores it. Unsynced data may be lost.
    fn crash(&mut self);

    /// Kills the process, which closes its files. The disk keeps its power.
    fn kill(&mut self);

    /// Injects a fault. Returns false if this disk does not support the fault.
    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool;

    /// Cancels all pending faults.
    fn cancel_faults(&mut self);
}

/// The contents of a log that was just opened.
pub(crate) struct Opened {
    pub(crate) recovered: Recovered,
    pub(crate) peer_states: Bytes,
    pub(crate) entries: Vec<Entry>,
    pub(crate) snapshot: Option<(SnapshotMark, Bytes)>,
}

/// An object-safe wrapper of a [`Medium`] and its open log.
pub(crate) trait Backing: fmt::Debug {
    fn open(&mut self, identity: &Identity) -> Result<Opened, StorageError>;
    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError>;
    /// Performs the submitted writes. Returns the last durable write, if the log reports any.
    fn perform_writes(&mut self) -> Result<Option<WriteSeq>, StorageError>;
    fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;
    fn store_snapshot(&mut self, mark: &SnapshotMark, bytes: &Bytes) -> Result<(), StorageError>;
    fn keep_note(&mut self, note: Note);
    fn crash(&mut self, random: &mut Random);
    /// Closes the log, as at a clean shutdown.
    fn close(&mut self);
    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool;
    fn cancel_faults(&mut self);
}

/// The only implementation of [`Backing`].
pub(crate) struct OnMedium<M: Medium> {
    pub(crate) medium: M,
    pub(crate) log: Option<M::Log>,
}

impl<M: Medium> fmt::Debug for OnMedium<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnMedium")
            .field("medium", &self.medium)
            .finish_non_exhaustive()
    }
}

async fn read_snapshot(
    from: &dyn SnapshotStorage,
) -> Result<Option<(SnapshotMark, Bytes)>, StorageError> {
    let Some(reader) = from.latest().await? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < reader.len() {
        bytes.extend_from_slice(
            &reader
                .read_at(bytes.len() as u64, SNAPSHOT_CHUNK_BYTES_MAX)
                .await?,
        );
    }
    Ok(Some((reader.mark().clone(), bytes.into())))
}

impl<M: Medium> Backing for OnMedium<M> {
    fn open(&mut self, identity: &Identity) -> Result<Opened, StorageError> {
        let mut log = self.medium.open()?;
        let recovered = log.attach(identity)?;
        let entries = expect_ready(log.reader().read(Index(1)..Index(u64::MAX), usize::MAX))?;
        let snapshot = expect_ready(read_snapshot(&*log.snapshots()))?;
        let peer_states = log.peer_states();
        self.log = Some(log);
        Ok(Opened {
            recovered,
            peer_states,
            entries,
            snapshot,
        })
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.log
            .as_mut()
            .map_or(Ok(()), |log| log.submit(seq, batch))
    }

    fn perform_writes(&mut self) -> Result<Option<WriteSeq>, StorageError> {
        let Some(log) = &mut self.log else {
            return Ok(None);
        };
        match log.poll_durable(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(durable) => durable.map(Some),
            Poll::Pending => Ok(None),
        }
    }

    fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        self.log.as_ref().map_or(Ok(Vec::new()), |log| {
            expect_ready(log.reader().read(range, bytes_max))
        })
    }

    fn store_snapshot(&mut self, mark: &SnapshotMark, bytes: &Bytes) -> Result<(), StorageError> {
        let Some(log) = &self.log else { return Ok(()) };
        let snapshots = log.snapshots();
        expect_ready(async {
            let mut writer = snapshots.begin(mark).await?;
            writer.append(bytes.clone()).await?;
            writer.finish().await
        })
    }

    fn keep_note(&mut self, note: Note) {
        if let Some(log) = &mut self.log {
            log.keep_note(note);
        }
    }

    fn crash(&mut self, random: &mut Random) {
        self.medium.let_power_fail_after(random.below(6));
        drop(self.perform_writes()); // the power fails during these writes
        self.medium.crash();
        self.log = None;
    }

    fn close(&mut self) {
        self.log = None;
        self.medium.kill();
    }

    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool {
        self.medium.inject(fault, rng)
    }

    fn cancel_faults(&mut self) {
        self.medium.cancel_faults();
    }
}
