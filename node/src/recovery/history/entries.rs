//! [`entries_until`]: the entries of a history up to an end, which may lie within an entry.

use quorate_consensus_api::{ChangePosition, Entry, Index, record};
use quorate_mutation::mutated;

use crate::recovery::history::{History, HistoryError, Until};

/// Returns the entries of `history` after the entry `after`, as far as `until` includes them, in
/// pieces of about 1 MiB. The last entry loses its commands from the offset of `until` on.
///
/// The iterator fails if the history ends before a position. It ends after its first error.
pub const fn entries_until<H: History>(history: H, after: Index, until: Until) -> EntriesUntil<H> {
    EntriesUntil {
        history,
        until,
        first: ChangePosition::after_entry(after),
        next: ChangePosition::after_entry(after),
        is_done: false,
    }
}

/// The iterator of [`entries_until`]. No piece is empty.
#[derive(Debug)]
pub struct EntriesUntil<H> {
    history: H,
    until: Until,
    first: ChangePosition,
    next: ChangePosition,
    is_done: bool,
}

impl<H: History> EntriesUntil<H> {
    /// Returns the first position that has not been yielded.
    pub const fn next_position(&self) -> ChangePosition {
        self.next
    }

    /// Reads the next piece. It is empty at the end.
    fn read(&mut self) -> Result<Vec<Entry>, HistoryError> {
        if matches!(self.until, Until::Position(end) if end <= self.next) {
            return Ok(Vec::new());
        }
        let mut entries = self.history.entries(self.next.index)?;
        if let (Until::Position(end), []) = (self.until, &*entries) {
            return Err(HistoryError::Unreachable {
                cause: format!("the history ends before the position {end}"),
                ranges: vec![(self.first, self.next)],
                remedy: None,
            });
        }
        let whole = entries
            .iter()
            .take_while(|entry| self.until.includes(entry.index, entry.time))
            .count();
        self.next.index = Index(self.next.index.0 + whole as u64);
        let Some(entry) = entries.drain(whole..).next() else {
            return Ok(entries);
        };
        self.is_done = true;
        if let Until::Position(end) = self.until
            && end.offset > 0
        {
            if end.offset < entry.count {
                self.next = end;
                entries.push(cut(entry, end.offset));
            } else {
                self.next = ChangePosition::after_entry(entry.index);
                entries.push(entry);
            }
        }
        Ok(entries)
    }
}

impl<H: History> Iterator for EntriesUntil<H> {
    type Item = Result<Vec<Entry>, HistoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let piece = self.read();
        self.is_done |= !piece.as_ref().is_ok_and(|piece| !piece.is_empty());
        piece
            .map(|piece| (!piece.is_empty()).then_some(piece))
            .transpose()
    }
}

/// Returns `entry` with only its first `count` commands.
fn cut(mut entry: Entry, count: u32) -> Entry {
    if mutated("node/restore-keeps-whole-entry") {
        return entry;
    }
    let kept = entry.commands().take(count as usize).flatten();
    let len = kept.map(|command| size_of::<u32>() + command.len()).sum();
    entry.body.truncate(len);
    entry.count = count;
    entry.checksum = record::checksum(&entry);
    entry
}
