//! [`Session`]: the client side of a session, which allocates the sequence numbers of commands.

use std::collections::BTreeSet;
use std::sync::Mutex;

use quorate_consensus_api::SessionId;
use quorate_lock::lock;
use tokio::sync::Notify;

/// An open session, shared by the commands in flight.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    sequences: Mutex<Sequences>,
    /// Notified when a command finishes, which may advance the window.
    window_advanced: Notify,
}

/// A sequence number that is in use until this is dropped.
#[derive(Debug)]
pub(crate) struct SequenceGuard<'a> {
    pub(crate) sequence: u64,
    session: &'a Session,
}

impl Session {
    pub(crate) fn new(id: SessionId) -> Self {
        Self {
            id,
            sequences: Mutex::default(),
            window_advanced: Notify::new(),
        }
    }

    /// Allocates a sequence number, waiting while the window is full.
    pub(crate) async fn next_sequence(&self) -> SequenceGuard<'_> {
        loop {
            let freed = self.window_advanced.notified();
            if let Some(sequence) = lock(&self.sequences).take() {
                return SequenceGuard {
                    sequence,
                    session: self,
                };
            }
            freed.await;
        }
    }

    /// Returns the number below which all commands are finished or abandoned, so that the replicas
    /// can drop their cached responses.
    pub(crate) fn acknowledged(&self) -> u64 {
        lock(&self.sequences).lowest_outstanding()
    }
}

impl Drop for SequenceGuard<'_> {
    fn drop(&mut self) {
        lock(&self.session.sequences).finish(self.sequence);
        self.session.window_advanced.notify_waiters();
    }
}

/// Allocator of sequence numbers, which tracks the unfinished commands. Numbers start at 1 and are
/// never reused.
#[derive(Debug, Default)]
struct Sequences {
    newest: u64,
    outstanding: BTreeSet<u64>,
}

/// Maximum distance between a new number and the lowest unfinished number: half of what the
/// replicas allow.
const WINDOW: u64 = 512;

impl Sequences {
    /// Allocates the next number. Returns `None` while the window is full.
    fn take(&mut self) -> Option<u64> {
        let next = self.newest + 1;
        if next - self.lowest_outstanding() >= WINDOW {
            return None;
        }
        self.newest = next;
        self.outstanding.insert(next);
        Some(next)
    }

    /// Marks a command as finished or abandoned.
    fn finish(&mut self, sequence: u64) {
        self.outstanding.remove(&sequence);
    }

    /// Returns the number below which all commands are finished or abandoned.
    fn lowest_outstanding(&self) -> u64 {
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
        assert_eq!(
            [(); 3].map(|()| sequences.take()),
            [Some(1), Some(2), Some(3)]
        );
        sequences.finish(2);
        assert_eq!(sequences.lowest_outstanding(), 1);
        sequences.finish(1);
        assert_eq!(sequences.lowest_outstanding(), 3);
        sequences.finish(3);
        assert_eq!(sequences.lowest_outstanding(), 4);
    }

    #[test]
    fn stuck_command_blocks_numbers_beyond_window() {
        let mut sequences = Sequences::default();
        let allocated = std::iter::from_fn(|| sequences.take()).take(10_000).count() as u64;
        assert_eq!(allocated, WINDOW);
        (2..=allocated).for_each(|sequence| sequences.finish(sequence));
        assert_eq!(sequences.take(), None);
        sequences.finish(1);
        assert_eq!(sequences.take(), Some(allocated + 1));
    }
}
