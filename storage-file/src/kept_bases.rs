//! [`KeptBases`]: the older snapshots that the logs of a directory keep for a replay. See
//! [`SnapshotStorage::keep_bases`](quorate_consensus_api::SnapshotStorage::keep_bases).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::Index;
use quorate_lock::lock;

use crate::disk::Folder;
use crate::format::operation::LogId;

/// The bases of all logs in a data directory.
#[derive(Default)]
pub(crate) struct KeptBases {
    /// The lowest index that a base may have, for each log whose node wants bases.
    wanted_from: Mutex<BTreeMap<LogId, Index>>,
    /// The bases of each log that has any.
    kept: Mutex<BTreeMap<LogId, BaseFiles>>,
}

/// Bases of one log.
pub(crate) struct BaseFiles {
    /// The snapshot directory of the log.
    pub(crate) directory: Arc<dyn Folder>,
    /// The indexes of the bases, in ascending order.
    pub(crate) indexes: Vec<Index>,
}

impl KeptBases {
    /// Returns the lowest index that a base of `log` may have, or `None` if no base is wanted.
    pub(crate) fn wanted_from(&self, log: LogId) -> Option<Index> {
        lock(&self.wanted_from).get(&log).copied()
    }

    /// Sets the result of [`wanted_from`](Self::wanted_from), and takes the bases that are no
    /// longer wanted.
    pub(crate) fn want_from(&self, log: LogId, first: Option<Index>) -> Option<BaseFiles> {
        match first {
            Some(first) => lock(&self.wanted_from).insert(log, first),
            None => lock(&self.wanted_from).remove(&log),
        };
        self.take(log, |index| first.is_none_or(|first| index < first))
    }

    /// Returns the indexes of the bases of `log`, in ascending order.
    pub(crate) fn indexes(&self, log: LogId) -> Vec<Index> {
        let kept = lock(&self.kept);
        kept.get(&log).map_or_default(|files| files.indexes.clone())
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.kept).is_empty()
    }

    /// Replaces the record of the bases of `log`.
    pub(crate) fn set(&self, log: LogId, files: BaseFiles) {
        if files.indexes.is_empty() {
            lock(&self.kept).remove(&log);
        } else {
            lock(&self.kept).insert(log, files);
        }
    }

    /// Takes the bases of `log` that `is_taken` selects, if there are any. The caller removes their
    /// files.
    pub(crate) fn take(&self, log: LogId, is_taken: impl Fn(Index) -> bool) -> Option<BaseFiles> {
        let mut kept = lock(&self.kept);
        let files = kept.get_mut(&log)?;
        let indexes = files.indexes.extract_if(.., |index| is_taken(*index));
        let taken = BaseFiles {
            indexes: indexes.collect(),
            directory: files.directory.clone(),
        };
        if files.indexes.is_empty() {
            kept.remove(&log);
        }
        (!taken.indexes.is_empty()).then_some(taken)
    }

    /// Takes the bases of all logs. The caller removes their files.
    pub(crate) fn take_all(&self) -> impl Iterator<Item = BaseFiles> + use<> {
        std::mem::take(&mut *lock(&self.kept)).into_values()
    }
}
