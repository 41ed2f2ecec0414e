//! [`StopRecorder`]: keeps the record of the command at which a node has stopped.

use quorate_consensus_api::{ChangePosition, Failure, Index, LogStorage, StopRecord};

use crate::any_log::AnyLog;

/// Stores a [`StopRecord`] in the log's storage, and removes it once the node has got past it.
pub(super) struct StopRecorder {
    /// The entry at which an earlier run has stopped, until this run has applied that entry.
    stopped_at: Option<Index>,
}

impl StopRecorder {
    pub(super) fn new(log: &AnyLog) -> Self {
        Self {
            stopped_at: log.stop_record().map(|record| record.position.index),
        }
    }

    /// Reports that the state machine has applied all entries up to `applied`.
    #[inline]
    pub(super) fn applied(&mut self, applied: Index, log: &mut AnyLog) {
        if self.stopped_at.take_if(|index| *index <= applied).is_some() {
            log.set_stop_record(None);
        }
    }

    /// Records a failure at `position`, and returns the node's stop cause. `committed` is the
    /// highest committed index that is durable in `log`.
    #[cold]
    pub(super) fn failed(
        &mut self,
        position: ChangePosition,
        Failure(cause): Failure,
        committed: Index,
        log: &mut AnyLog,
    ) -> String {
        self.stopped_at = None;
        let record = StopRecord::new(position, committed, cause);
        match log.set_stop_record(Some(&record)) {
            Some(command) => format!(
                "{}; if every member stops there, go back to the state before it with `{command}`",
                record.cause
            ),
            None => record.cause,
        }
    }
}
