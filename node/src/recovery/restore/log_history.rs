//! [`LogHistory`]: the log of a stopped node as a [`History`].

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{
    ChangePosition, Entry, Index, LogReader, LogTime, Membership, SnapshotReader, SnapshotStorage,
};
use quorate_replica::internal::SnapshotHeader;

use crate::recovery::history::base::{BaseSnapshot, read_snapshot};
use crate::recovery::history::{Base, History, HistoryError, HistoryInfo, Until};
use crate::recovery::restore::replay::entry_gone;
use crate::worker::block_on::block_on;

/// Bytes per read from the log.
pub(super) const READ_BYTES: usize = 1 << 20;

/// The snapshots of a log, and its entries up to the first gap.
pub(super) struct LogHistory<R> {
    pub(super) info: HistoryInfo,
    pub(super) hard_state: Bytes,
    /// The membership before the first entry, for a log without a snapshot.
    pub(super) first_membership: Membership,
    /// The indexes of the older snapshots after which the log has all entries, in ascending order.
    pub(super) bases: Vec<Index>,
    pub(super) needs_database: bool,
    pub(super) snapshots: Box<dyn SnapshotStorage>,
    pub(super) reader: R,
}

impl<R> LogHistory<R> {
    /// Returns the base with the state of `snapshot`, or with the initial state.
    fn base_of(&self, snapshot: Option<Box<dyn SnapshotReader>>) -> Result<Base, HistoryError> {
        let mut base = Base {
            hard_state: self.hard_state.clone(),
            membership: self.first_membership.clone(),
            time: LogTime::ZERO,
            needs_database: self.needs_database,
            backup: None,
            snapshot: None,
        };
        let Some(snapshot) = snapshot.map(Arc::<dyn SnapshotReader>::from) else {
            return Ok(base);
        };
        let mark = snapshot.mark().clone();
        base.membership = mark.membership.clone();
        // The base at the beginning of the log has only a membership.
        if mark.index > Index::ZERO || !snapshot.is_empty() {
            base.time = SnapshotHeader::read_from(&mut read_snapshot(snapshot.clone(), 0))?.time;
            base.snapshot = Some(BaseSnapshot {
                mark,
                len: snapshot.len(),
                bytes: Box::new(read_snapshot(snapshot, 0)),
            });
        }
        Ok(base)
    }
}

impl<R: LogReader> History for LogHistory<R> {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        let mut base = self.base_of(block_on(self.snapshots.latest())?)?;
        let mut older = self.bases.iter().rev();
        while !until.includes(base.index(), base.time) {
            let Some(index) = older.next() else {
                return Err(HistoryError::Unreachable {
                    cause: format!(
                        "the log cannot go back to {until}, because its oldest snapshot includes the entries up to {}, of {}",
                        base.index(),
                        Until::Time(base.time)
                    ),
                    ranges: vec![
                        [base.index(), self.info.last]
                            .map(ChangePosition::after_entry)
                            .into(),
                    ],
                    remedy: Some("restore a backup or an archive".to_owned()),
                });
            };
            if let Some(snapshot) = block_on(self.snapshots.open_base(*index))? {
                base = self.base_of(Some(snapshot))?;
            }
        }
        Ok(base)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        if first > self.info.last {
            return Ok(Vec::new());
        }
        let entries = block_on(self.reader.read(first..self.info.last.next(), READ_BYTES))?;
        if entries.is_empty() {
            return Err(entry_gone(first));
        }
        Ok(entries)
    }
}
