//! Retains the log back to a [base](quorate_consensus_api::SnapshotStorage::keep_bases), so that a
//! replay reaches every entry that `keep_bytes` and `keep_duration` retain.

use quorate_consensus_api::Index;

use crate::apply::Apply;
use crate::config::NodeConfig;
use crate::log::LogState;

impl Apply {
    /// Records the indexes of the bases that the storage has.
    pub(crate) fn set_bases(&mut self, bases: Vec<Index>) {
        self.history.bases = bases;
    }

    /// Returns the lowest index at which a base is of use, or `None` if the node keeps no bases.
    #[inline]
    pub(crate) fn bases_from<M>(&self, log: &LogState<M>, config: &NodeConfig) -> Option<Index> {
        let has_history = config.keep_bytes > 0 || !config.keep_duration.is_zero();
        (has_history && !self.history.lacks_space(log)).then(|| log.compacted())
    }

    /// Returns the first index that the log needs behind the snapshot at `snapshot`, so that a
    /// replay reaches the entries from `history_from` on, and the entries of `keep_bytes`. Returns
    /// `None` if no base helps. The log cannot retain the entries before `keep_from_min`.
    pub(super) fn replay_from<M>(
        &self,
        snapshot: Index,
        history_from: Index,
        keep_from_min: Index,
        log: &LogState<M>,
        config: &NodeConfig,
    ) -> Option<Index> {
        let lowest = self.bases_from(log, config)?.next().max(keep_from_min);
        let mut wanted = history_from;
        if config.keep_bytes > 0 {
            wanted = wanted.min(self.queue.keep_bytes_from(snapshot));
        }
        if wanted > snapshot {
            return None;
        }
        let firsts = self.history.bases.iter().map(|base| base.next());
        firsts
            .filter(|first| (lowest..=wanted).contains(first))
            .max()
    }
}
