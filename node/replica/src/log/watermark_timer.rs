//! [`WatermarkTimer`]: bounds the time for which the log lacks the commit index.
//!
//! After a crash, a node knows only the entries up to its watermark to be committed, and lets a
//! leader overwrite later entries. An engine writes the watermark only every 64 entries.

use quorate_consensus_api::{Index, Time};
use quorate_mutation::mutated;

use crate::context::{Activity, Context};
use crate::log::LogState;

/// The delay of a watermark is the minimum election timeout divided by this number.
const DELAY_DIVISOR: u32 = 4;

/// Decides when the node writes the watermark. A busy node adds it to another write, so only an
/// idle node needs a write for it.
#[derive(Debug)]
pub(crate) struct WatermarkTimer {
    /// The commit index at the last poll.
    commit: Index,
    /// The time from which the next write carries the watermark, or [`Time::MAX`].
    piggyback_at: Time,
    /// The time from which the watermark is written alone, or [`Time::MAX`].
    idle_at: Time,
}

impl Default for WatermarkTimer {
    fn default() -> Self {
        Self {
            commit: Index::ZERO,
            piggyback_at: Time::MAX,
            idle_at: Time::MAX,
        }
    }
}

impl WatermarkTimer {
    /// Returns whether the caller must queue the watermark now. `snapshot` is the last index of the
    /// newest snapshot.
    #[inline]
    pub(crate) fn poll<M>(&mut self, log: &LogState<M>, snapshot: Index, cx: &Context) -> bool {
        let commit = log.commit();
        let mut is_idle = commit <= log.watermark().max(snapshot) || log.disk_space.is_full();
        is_idle |= mutated("node/idle-watermark-not-written");
        if is_idle {
            *self = Self::default();
            return false;
        }
        if commit != self.commit {
            self.commit = commit;
            self.idle_at = cx.now + cx.config.election_timeout_min / DELAY_DIVISOR;
            self.piggyback_at = self.piggyback_at.min(self.idle_at);
        }
        let is_due = if log.writes.has_queued() {
            cx.now >= self.piggyback_at
        } else {
            // A group writes as it quiesces, so that no timer has to wake it.
            log.writes.is_idle() && (cx.now >= self.idle_at || cx.activity == Activity::Quiescent)
        };
        if is_due {
            *self = Self::default();
        }
        is_due
    }

    /// Returns the time of the next poll. While the log writes, the end of the write causes a poll.
    #[inline]
    pub(crate) fn deadline<M>(&self, log: &LogState<M>) -> Time {
        if log.writes.is_idle() {
            self.idle_at
        } else {
            Time::MAX
        }
    }
}
