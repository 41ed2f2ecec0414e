//! [`DrivenLog`]: drives a log under test as a node would. [`LogLocation`] opens and reopens that
//! log.

use std::future::poll_fn;
use std::time::Duration;

use quorate_consensus_api::{
    Batch, Entry, Index, LogReader, LogStorage, LogSummary, StoreId, WriteSeq,
};

use super::log_storage::ORDERED;
use super::waiting::{wait, wait_up_to};
use super::workload::identity;
use super::{Broken, require};
use crate::model::Model;

/// Difference between consecutive write sequence numbers. A log must not assume that they are
/// contiguous.
const SEQ_STEP: u64 = 3;

/// Time that a log gets for writing lazy batches, which it need not report.
const LAZY_TIMEOUT: Duration = Duration::from_millis(200);

/// The location of a log: a function that opens the log, and whether the log can be reopened.
pub(crate) struct LogLocation<O> {
    open: O,
    reopens: bool,
    /// The guarantee that an unexpected error is reported under.
    promise: &'static str,
}

impl<S: LogStorage, O: FnMut() -> S> LogLocation<O> {
    pub(crate) fn new(open: O, reopens: bool, promise: &'static str) -> Self {
        Self {
            open,
            reopens,
            promise,
        }
    }

    /// Opens the log and attaches it.
    pub(crate) fn open(&mut self) -> Result<DrivenLog<S>, Broken> {
        DrivenLog::attach((self.open)(), self.promise)
    }

    /// Closes and reopens the log. Returns a volatile log unchanged.
    pub(crate) fn reopen(&mut self, log: DrivenLog<S>) -> Result<DrivenLog<S>, Broken> {
        if !self.reopens {
            return Ok(log);
        }
        drop(log);
        self.open()
    }

    /// Compares the log with the model, before and after reopening it.
    pub(crate) fn verify(
        &mut self,
        mut log: DrivenLog<S>,
        model: &Model,
    ) -> Result<DrivenLog<S>, Broken> {
        log.wait_until_durable()?;
        let difference = model.difference_of_entries(&log.entries()?);
        require(difference.is_none(), self.promise, || {
            difference.unwrap_or_default()
        })?;
        let log = self.reopen(log)?;
        if self.reopens {
            let difference = model.difference(&log.summary, &log.entries()?);
            require(difference.is_none(), self.promise, || {
                format!(
                    "after the log was reopened, {}",
                    difference.unwrap_or_default()
                )
            })?;
        }
        Ok(log)
    }
}

/// An attached log, with the sequence numbers of its writes.
pub(crate) struct DrivenLog<S> {
    log: S,
    promise: &'static str,
    pub(crate) store: StoreId,
    pub(crate) summary: LogSummary,
    submitted: WriteSeq,
    /// The last batch that is not lazy. It must become durable without a further batch.
    last_synced: WriteSeq,
    durable: WriteSeq,
}

impl<S: LogStorage> DrivenLog<S> {
    /// Attaches a log under the suites' identity.
    pub(crate) fn attach(mut log: S, promise: &'static str) -> Result<Self, Broken> {
        let attached = log.attach(&identity());
        let recovered = attached.map_err(|error| {
            Broken::new(promise, format!("the log cannot be attached: {error}"))
        })?;
        let store = recovered.store;
        let summary = recovered.outline;
        Ok(Self {
            log,
            promise,
            store,
            summary,
            submitted: WriteSeq(0),
            last_synced: WriteSeq(0),
            durable: WriteSeq(0),
        })
    }

    /// Submits a batch.
    pub(crate) fn submit(&mut self, batch: Batch) -> Result<WriteSeq, Broken> {
        self.submitted.0 += SEQ_STEP;
        if !batch.is_lazy() {
            self.last_synced = self.submitted;
        }
        let submitted = self.log.submit(self.submitted, batch);
        submitted
            .map_err(|error| Broken::new(self.promise, format!("a batch was refused: {error}")))?;
        Ok(self.submitted)
    }

    /// Submits one batch of these operations, and applies them to `model`.
    pub(crate) fn write(
        &mut self,
        ops: impl IntoIterator<Item = quorate_consensus_api::Op>,
        model: &mut Model,
    ) -> Result<WriteSeq, Broken> {
        let batch: Batch = ops.into_iter().collect();
        batch.ops().iter().for_each(|op| model.write(op));
        self.submit(batch)
    }

    /// Waits for the next durability report, and checks its sequence number.
    pub(crate) fn next_durable(&mut self) -> Result<WriteSeq, Broken> {
        let report = wait(poll_fn(|cx| self.log.poll_durable(cx)));
        let report = report.and_then(|report| report.map_err(|error| error.to_string()));
        let seq = report.map_err(|what| {
            let durable = self.durable.0;
            let submitted = self.submitted.0;
            Broken::new(
                self.promise,
                format!("durable up to {durable}, waiting for {submitted}: {what}"),
            )
        })?;
        self.record_durable(seq)?;
        Ok(seq)
    }

    fn record_durable(&mut self, seq: WriteSeq) -> Result<(), Broken> {
        let durable = self.durable;
        let submitted = self.submitted;
        require(seq >= durable && seq <= submitted, ORDERED, || {
            format!(
                "{seq:?} was reported durable after {durable:?}, with {submitted:?} the last one submitted"
            )
        })?;
        self.durable = seq;
        Ok(())
    }

    /// Waits until all submitted batches are durable. Trailing lazy batches may stay pending.
    pub(crate) fn wait_until_durable(&mut self) -> Result<(), Broken> {
        while self.durable < self.last_synced {
            self.next_durable()?;
        }
        Ok(())
    }

    /// Waits until all submitted batches are durable, and gives trailing lazy batches
    /// `LAZY_TIMEOUT` to be written.
    pub(crate) fn wait_until_durable_with_lazy(&mut self) -> Result<(), Broken> {
        self.wait_until_durable()?;
        while self.durable < self.submitted {
            match wait_up_to(LAZY_TIMEOUT, poll_fn(|cx| self.log.poll_durable(cx))) {
                None => break,
                Some(Ok(seq)) => self.record_durable(seq)?,
                Some(Err(error)) => return Err(Broken::new(self.promise, error.to_string())),
            }
        }
        Ok(())
    }

    /// Returns the last sequence number that was reported durable.
    pub(crate) fn durable(&self) -> WriteSeq {
        self.durable
    }

    pub(crate) fn storage(&mut self) -> &mut S {
        &mut self.log
    }

    pub(crate) fn reader(&self) -> S::Reader {
        self.log.reader()
    }

    /// Reads all entries.
    pub(crate) fn entries(&self) -> Result<Vec<Entry>, Broken> {
        self.read(0, u64::MAX, usize::MAX)
    }

    /// Reads the entries in `first..end`.
    pub(crate) fn read(
        &self,
        first: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, Broken> {
        read(&self.reader(), first, end, bytes_max).map_err(|what| Broken::new(self.promise, what))
    }
}

/// Reads the entries in `first..end`, blocking this thread.
pub(crate) fn read(
    reader: &impl LogReader,
    first: u64,
    end: u64,
    bytes_max: usize,
) -> Result<Vec<Entry>, String> {
    let read = wait(reader.read(Index(first)..Index(end), bytes_max));
    read.map_err(|what| format!("a read: {what}"))?
        .map_err(|error| format!("a read failed: {error}"))
}
