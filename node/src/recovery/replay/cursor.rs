//! [`Cursor`]: passes the entries of a history to an applier, whole or in parts.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_consensus_api::{ChangePosition, Entry, Index};
use quorate_replica::internal::{AnyApplier, Trace};

use crate::recovery::history::{EntriesUntil, History, HistoryError, Until, entries_until};

/// Interval between the log lines that show the progress.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The most that one call of [`Cursor::advance`] applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stride {
    /// One command, or an entry without commands.
    Command,
    /// One entry. A state on disk takes all entries that have been read, in one transaction.
    Entries,
}

/// The position of a replay in its history.
pub(super) struct Cursor {
    entries: EntriesUntil<Box<dyn History>>,
    /// The entries that are read and not applied. The first lacks its commands before `offset`.
    pending: VecDeque<Entry>,
    offset: u32,
    /// The last index of the history.
    last: Index,
    progress_shown: Instant,
}

impl Cursor {
    /// Returns a cursor for the entries that follow the entry `after`, as far as `until` includes
    /// them.
    pub(super) fn new(history: Box<dyn History>, after: Index, until: Until) -> Self {
        Self {
            last: history.info().last,
            entries: entries_until(history, after, until),
            pending: VecDeque::new(),
            offset: 0,
            progress_shown: Instant::now(),
        }
    }

    /// Returns the first position that has not been applied.
    pub(super) fn position(&self) -> ChangePosition {
        let position = |entry: &Entry| ChangePosition {
            index: entry.index,
            offset: self.offset,
        };
        self.pending
            .front()
            .map_or(self.entries.next_position(), position)
    }

    /// Applies the next `stride`, without passing `until`. Returns false if nothing is left.
    pub(super) fn advance(
        &mut self,
        applier: &mut AnyApplier,
        until: Until,
        stride: Stride,
        trace: &mut Trace,
    ) -> Result<bool, HistoryError> {
        if matches!(until, Until::Position(end) if end <= self.position()) {
            return Ok(false);
        }
        if self.pending.is_empty() {
            self.read(applier)?;
        }
        let is_included = |entry: &&Entry| until.includes(entry.index, entry.time);
        if stride == Stride::Entries && self.offset == 0 && applier.database().is_some() {
            let whole = self.pending.iter().take_while(is_included).count();
            if whole > 0 {
                applier.trace_all(&self.pending.make_contiguous()[..whole], trace)?;
                self.pending.drain(..whole);
                return Ok(true);
            }
        }
        let Some(entry) = self.pending.front_mut() else {
            return Ok(false);
        };
        let count = match until {
            _ if stride == Stride::Command => 1,
            _ if is_included(&&*entry) => entry.count,
            Until::Position(end) => end.offset - self.offset,
            _ => return Ok(false),
        };
        if count < entry.count {
            applier.trace_part(split_off_front(entry, count), self.offset, false, trace)?;
            self.offset += count;
        } else {
            applier.trace_part(entry.clone(), self.offset, true, trace)?;
            self.pending.pop_front();
            self.offset = 0;
        }
        Ok(true)
    }

    /// Reads the next entries, if there are any.
    fn read(&mut self, applier: &mut AnyApplier) -> Result<(), HistoryError> {
        // A database may keep its unflushed transactions in memory.
        applier.flush()?;
        // No change stream reads the applied entries.
        applier.log_compacted(applier.applied());
        if self.progress_shown.elapsed() >= PROGRESS_INTERVAL {
            self.progress_shown = Instant::now();
            tracing::info!(
                "replayed up to entry {} of {}",
                applier.applied(),
                self.last
            );
        }
        self.pending = self.entries.next().transpose()?.unwrap_or_default().into();
        Ok(())
    }
}

/// Moves the first `count` commands of `entry` into an entry of their own. The applier reads no
/// checksum, so neither entry gets a new one.
fn split_off_front(entry: &mut Entry, count: u32) -> Entry {
    let commands = entry.commands().take(count as usize).map_while(Result::ok);
    let len = commands.map(|command| size_of::<u32>() + command.len());
    let body = entry.body.split_to(len.sum());
    entry.count -= count;
    Entry {
        count,
        body,
        ..entry.clone()
    }
}
