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

/// The newest snapshot of a log, and its entries up to the first gap.
pub(super) struct LogHistory<R> {
    pub(super) info: HistoryInfo,
    pub(super) hard_state: Bytes,
    /// The membership before the first entry after the snapshot.
    pub(super) first_membership: Membership,
    pub(super) needs_database: bool,
    pub(super) snapshots: Box<dyn SnapshotStorage>,
    pub(super) reader: R,
}

impl<R: LogReader> History for LogHistory<R> {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        let newest = block_on(self.snapshots.latest())?.map(Arc::<dyn SnapshotReader>::from);
        let time = match &newest {
            Some(newest) => SnapshotHeader::read_from(&mut read_snapshot(newest.clone(), 0))?.time,
            None => LogTime::ZERO,
        };
        let base = Base {
            hard_state: self.hard_state.clone(),
            membership: self.first_membership.clone(),
            time,
            needs_database: self.needs_database,
            backup: None,
            snapshot: newest.map(|newest| BaseSnapshot {
                mark: newest.mark().clone(),
                len: newest.len(),
                bytes: Box::new(read_snapshot(newest, 0)),
            }),
        };
        let index = base.index();
        if until.includes(index, time) {
            return Ok(base);
        }
        Err(HistoryError::Unreachable {
            cause: format!(
                "the log cannot go back to {until}, because its snapshot includes the entries up to {index}, of {}",
                Until::Time(time)
            ),
            ranges: vec![
                [index, self.info.last]
                    .map(ChangePosition::after_entry)
                    .into(),
            ],
            remedy: Some("restore a backup or an archive".to_owned()),
        })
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
