//! [`Cell`]: the acceptor state of one register, and the [`Journal`] that persists it.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Commands, Effects, Entry, EntryKind, Generation, Index, LogSummary, LogTime, Membership,
    MessageError, Op, ProposalId, SnapshotMark, Wire as _, WriteSeq,
};

use super::messages::{Message, put_cell};
use super::state::State;

/// A register state and the ballot at which it was accepted.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Accepted {
    /// The ballot of the acceptance.
    pub ballot: Generation,
    /// The accepted state.
    pub state: State,
}

/// The durable acceptor state of one register.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Cell {
    /// The promised ballot. The acceptor rejects all lower ballots.
    pub promised: Generation,
    /// The last accepted state.
    pub accepted: Option<Accepted>,
}

impl Cell {
    /// Merges another acceptor's cell by taking the higher promise and the newer accepted state.
    /// Returns true if this cell changed.
    pub(super) fn merge(&mut self, remote: Self) -> bool {
        let ballot_of = |cell: &Self| cell.accepted.as_ref().map(|accepted| accepted.ballot);
        let before = (self.promised, ballot_of(self));
        if ballot_of(&remote) > ballot_of(self) {
            self.accepted = remote.accepted;
        }
        self.promised = self
            .promised
            .max(remote.promised)
            .max(ballot_of(self).unwrap_or_default());
        before != (self.promised, ballot_of(self))
    }
}

/// A member's local log of cell updates, newest last. The journal is not replicated, so its indices
/// are only sequence numbers.
#[derive(Clone, Hash, Debug)]
pub(super) struct Journal {
    /// The index of the next entry to write.
    next: Index,
    /// The last removed index. The cells of all removed entries were rewritten later.
    compacted: Index,
    /// The compaction in progress, which rewrites all cells.
    compaction: Option<Compaction>,
    /// Bytes written since the last compaction step.
    since_bytes: usize,
}

/// The progress of a journal compaction.
#[derive(Clone, Hash, Debug)]
struct Compaction {
    /// The last journal index to remove once all cells are rewritten.
    upto: Index,
    /// The first key that has not been rewritten yet.
    next: Bytes,
}

/// The constant generation of all journal entries. The journal has no ballots of its own.
const JOURNAL_GENERATION: Generation = Generation::new(1, quorate_consensus_api::NodeId(0));

/// The journal is compacted once its length exceeds twice the number of cells by this number of
/// entries.
const JOURNAL_SLACK_ENTRIES: u64 = 4096;
/// Bounds on the bytes rewritten per compaction step. Between the bounds, a step rewrites as much
/// as clients wrote since the last step, so that no client waits long and the compaction still
/// finishes.
const COMPACTION_BYTES_MIN: usize = 1 << 20;
const COMPACTION_BYTES_MAX: usize = 64 << 20;

impl Journal {
    /// Restores the journal and the cells from the log entries.
    pub(super) fn read(
        summary: &LogSummary,
        entries: &[Entry],
    ) -> Result<(Self, BTreeMap<Bytes, Cell>), MessageError> {
        let mut cells = BTreeMap::new();
        for entry in entries {
            for record in entry.commands() {
                let record =
                    record.map_err(|_| MessageError("a record of the journal is damaged"))?;
                let (key, cell) = <(Bytes, Cell)>::take_all(record)?;
                cells.insert(key, cell);
            }
        }
        let next = summary.last().next();
        let compacted = summary.compacted;
        Ok((
            Self {
                next,
                compacted,
                compaction: None,
                since_bytes: 0,
            },
            cells,
        ))
    }

    /// Appends the current state of a cell.
    pub(super) fn write(
        &mut self,
        key: &Bytes,
        cell: &Cell,
        effects: &mut Effects<Message>,
    ) -> WriteSeq {
        let mut entry = encode(key, cell);
        entry.index = self.next;
        entry.generation = JOURNAL_GENERATION;
        self.next = self.next.next();
        self.since_bytes += entry.body.len();
        effects.write(Op::Put(entry))
    }

    /// Runs one compaction step if most of the journal is obsolete. Removes the old entries once
    /// all cells are rewritten.
    pub(super) fn compact(
        &mut self,
        cells: &BTreeMap<Bytes, Cell>,
        membership: &Membership,
        effects: &mut Effects<Message>,
    ) {
        let last = self.next.prev();
        let is_long = last.since(self.compacted) > 2 * cells.len() as u64 + JOURNAL_SLACK_ENTRIES;

        let bytes_max =
            std::mem::take(&mut self.since_bytes).clamp(COMPACTION_BYTES_MIN, COMPACTION_BYTES_MAX);
        let Compaction { upto, next } = match self.compaction.take() {
            Some(in_progress) => in_progress,
            None if is_long => Compaction {
                upto: last,
                next: Bytes::new(),
            },
            None => return,
        };
        for (key, cell) in cells.range(next..) {
            if self.since_bytes >= bytes_max {
                self.since_bytes = 0;
                self.compaction = Some(Compaction {
                    upto,
                    next: key.clone(),
                });
                return;
            }
            self.write(key, cell, effects);
        }
        self.compacted = upto;
        self.write_membership(membership, effects);
        effects.write(Op::Compact {
            upto,
            generation: JOURNAL_GENERATION,
        });
    }

    /// Persists the membership, with its store ids, as a snapshot mark.
    pub(super) fn write_membership(&self, membership: &Membership, effects: &mut Effects<Message>) {
        let index = self.compacted;
        let generation = if index == Index::ZERO {
            Generation::ZERO
        } else {
            JOURNAL_GENERATION
        };
        effects.write(Op::SnapshotMark(SnapshotMark {
            index,
            generation,
            membership: membership.clone(),
        }));
    }
}

/// Returns the journal entry for a cell, without an index.
fn encode(key: &Bytes, cell: &Cell) -> Entry {
    let mut record = BytesMut::new();
    put_cell(&mut record, key, cell);
    let mut body = BytesMut::new();
    let pushed = Commands::push(&mut body, &record);
    debug_assert!(
        pushed.is_ok(),
        "keys and values are far below the limit of a record"
    );
    Entry::new(
        EntryKind::Commands,
        1,
        ProposalId::default(),
        LogTime::ZERO,
        body.freeze(),
    )
}
