//! [`Sequences`]: the sequence numbers of a session's commands.

use std::collections::BTreeSet;

/// Allocator of sequence numbers, which tracks the unfinished commands. Numbers start at 1 and are never reused.
#[derive(Debug, Default)]
pub(crate) struct Sequences {
    newest: u64,
    outstanding: BTreeSet<u64>,
}

/// Maximum distance between a new number and the lowest unfinished number: half of what the replicas allow.
const WINDOW: u64 = 512;

impl Sequences {
    /// Allocates the next number. Returns `None` while the window is full.
    pub(crate) fn take(&mut self) -> Option<u64> {
        let next = self.newest + 1;
        if next - self.lowest_outstanding() >= WINDOW {
            return None;
        }
        self.newest = next;
        self.outstanding.insert(next);
        Some(next)
    }

    /// Marks a command as finished or abandoned.
    pub(crate) fn done(&mut self, sequence: u64) {
        self.outstanding.remove(&sequence);
    }

    /// Returns the number below which all commands are finished or abandoned.
    pub(crate) fn lowest_outstanding(&self) -> u64 {
        self.outstanding.first().copied().unwrap_or(self.newest + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_outstanding_advances_past_finished_commands() {
        let mut sequences = Sequences::default();
        assert_eq!(sequences.lowest_outstanding(), 1);
        assert_eq!([(); 3].map(|()| sequences.take()), [Some(1), Some(2), Some(3)]);
        sequences.done(2);
        assert_eq!(sequences.lowest_outstanding(), 1);
        sequences.done(1);
        assert_eq!(sequences.lowest_outstanding(), 3);
        sequences.done(3);
        assert_eq!(sequences.lowest_outstanding(), 4);
    }

    #[test]
    fn stuck_command_blocks_numbers_beyond_window() {
        let mut sequences = Sequences::default();
        let given = std::iter::from_fn(|| sequences.take()).take(10_000).count() as u64;
        assert_eq!(given, WINDOW);
        (2..=given).for_each(|sequence| sequences.done(sequence));
        assert_eq!(sequences.take(), None);
        sequences.done(1);
        assert_eq!(sequences.take(), Some(given + 1));
    }
}
