//! [`Outputs`]: the network, disk and state machine work that a replica passes to its driver.

use std::ops::Range;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Entry, Error, Frame, Index, Lane, Membership, NodeId, Note, SnapshotMark, StoreId,
    WriteSeq,
};

/// The ticket of a request that the node makes itself. No caller waits for the outcome.
pub(crate) const NO_CALLER: u64 = 0;

/// The work that a replica requests. The driver drains it after every
/// [`advance`](crate::Replica::advance), and the buffers are reused.
///
/// `P` is the ticket of a proposal, and `R` is the ticket of a read. A ticket is a value that the
/// driver attaches to a request, and gets back with the result.
#[derive(Debug)]
pub struct Outputs<P, R> {
    /// Frames to send.
    pub frames: Vec<OutgoingFrame>,
    /// The next batch to write to the log. Earlier batches may still be in flight. The driver
    /// reports durable batches in order, singly or cumulatively, to
    /// [`Replica::durable`](crate::Replica::durable).
    pub write: Option<(WriteSeq, Batch)>,
    /// Work for the state machine, in order.
    pub apply: Vec<ApplyWork<P>>,
    /// Reads to run on the current state of the state machine.
    pub reads: Vec<R>,
    /// Proposals that have failed without a response from the state machine.
    pub failed: Vec<(P, Error)>,
    /// Reads that have failed without running.
    pub failed_reads: Vec<(R, Error)>,
    /// Infrequent actions, in order. Usually empty.
    pub actions: Vec<Action>,
}

impl<P, R> Default for Outputs<P, R> {
    fn default() -> Self {
        Self {
            frames: Vec::new(),
            write: None,
            apply: Vec::new(),
            reads: Vec::new(),
            failed: Vec::new(),
            failed_reads: Vec::new(),
            actions: Vec::new(),
        }
    }
}

/// An infrequent action that a replica requests from its driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Complete the admin request that has this ticket.
    AnswerAdmin(u64, Result<(), Error>),
    /// Complete the snapshot request that has this ticket, with the snapshot's last index or an
    /// error.
    AnswerSnapshot(u64, Result<Index, Error>),
    /// Set a peer's address in the transport. `None` removes the peer.
    SetAddress(NodeId, Option<String>),
    /// Pass another address at which to try a member to
    /// [`Transport::suggest_address`](quorate_consensus_api::Transport::suggest_address).
    SuggestAddress(NodeId, String),
    /// Set the store that the transport accepts for a member. `None` if no store is known.
    SetStore(NodeId, Option<StoreId>),
    /// Pass a note to [`LogStorage::keep_note`](quorate_consensus_api::LogStorage::keep_note).
    KeepNote(Note),
    /// Read entries from the log.
    Load(Load),
    /// Read a chunk of the newest snapshot for a peer.
    ReadChunk(ChunkRead),
    /// Write a chunk of a peer's snapshot.
    WriteChunk(ChunkWrite),
}

/// A frame to send.
#[derive(Debug)]
pub struct OutgoingFrame {
    /// The receiver.
    pub to: NodeId,
    /// The transport lane, which sets the frame's priority.
    pub lane: Lane,
    /// The frame.
    pub frame: Frame,
    /// The sequence number of the proposal that the frame forwards, if any.
    pub forwards: Option<u64>,
    /// Whether to pass the frame to [`send_large`](quorate_consensus_api::Transport::send_large).
    pub uses_large_path: bool,
    /// Whether the frame has a chunk of a snapshot.
    pub is_chunk: bool,
}

/// Work for the state machine.
#[derive(Debug)]
pub enum ApplyWork<P> {
    /// Apply a committed entry.
    Entry {
        /// The entry.
        entry: Entry,
        /// The tickets of the entry's commands. Empty unless this node proposed the entry.
        tickets: Tickets<P>,
    },
    /// The cluster was bootstrapped with these members. Snapshots record them from now on.
    Bootstrapped(Membership),
    /// Restore the state from the newest snapshot, which has this mark.
    Restore(SnapshotMark),
    /// Take a snapshot of the state after all preceding work.
    Snapshot,
}

/// An iterator over the tickets of an entry's commands, in order. Commands that were proposed as a
/// batch share a ticket.
///
/// The first commands may have no ticket, because they have already timed out.
#[derive(Debug)]
pub struct Tickets<P> {
    timed_out: u32,
    tickets: std::vec::IntoIter<P>,
}

impl<P> Tickets<P> {
    /// Returns the tickets of an entry whose first `timed_out` commands have none.
    pub fn new(timed_out: u32, tickets: Vec<P>) -> Self {
        Self {
            timed_out,
            tickets: tickets.into_iter(),
        }
    }

    /// Takes the next ticket if `is_expired` selects it. `commands` returns the number of responses
    /// that a ticket still expects.
    pub fn take_expired(
        &mut self,
        is_expired: impl Fn(&P) -> bool,
        commands: impl Fn(&P) -> u32,
    ) -> Option<P> {
        self.timed_out += commands(
            self.tickets
                .as_slice()
                .first()
                .filter(|ticket| is_expired(ticket))?,
        );
        self.tickets.next()
    }

    /// Returns the remaining tickets. Empty for an entry that another node proposed.
    pub fn as_mut_slice(&mut self) -> &mut [P] {
        self.tickets.as_mut_slice()
    }

    /// Returns true if no ticket remains.
    pub fn is_empty(&self) -> bool {
        self.tickets.as_slice().is_empty()
    }
}

impl<P> Iterator for Tickets<P> {
    /// `None` for a response that no client waits for.
    type Item = Option<P>;

    fn next(&mut self) -> Option<Option<P>> {
        if self.timed_out > 0 {
            self.timed_out -= 1;
            return Some(None);
        }
        self.tickets.next().map(Some)
    }
}

/// A request to read entries from the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Load {
    /// The consumer of the entries.
    pub purpose: LoadPurpose,
    /// The indexes to read.
    pub range: Range<Index>,
    /// Maximum bytes to read.
    pub bytes_max: usize,
    /// Number of log truncations so far. The result is discarded if another truncation happens
    /// during the read.
    pub epoch: u64,
}

/// The consumer of loaded entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoadPurpose {
    /// A lagging peer.
    Peer(NodeId),
    /// This node: its state machine, or the retention of its log.
    Apply,
    /// A peer that has asked for the checksums of committed entries.
    Checksums(NodeId),
    /// The comparison with the checksums that a peer has sent.
    Comparison(NodeId),
}

/// A request to read a chunk of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkRead {
    /// The peer that receives the chunk.
    pub to: NodeId,
    /// The index of the snapshot that the transfer began with. `None` selects the newest snapshot.
    pub index: Option<Index>,
    /// The byte offset of the chunk.
    pub offset: u64,
    /// Maximum size of the chunk in bytes.
    pub bytes_max: usize,
}

/// A chunk of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// The last index, its generation and the membership of the snapshot.
    pub mark: SnapshotMark,
    /// The length of the whole snapshot in bytes.
    pub total: u64,
    /// The byte offset of the chunk.
    pub offset: u64,
    /// The chunk's data.
    pub bytes: Bytes,
}

/// A request to write a chunk of a peer's snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkWrite {
    /// The sender.
    pub from: NodeId,
    /// The sender's store.
    pub store: StoreId,
    /// The chunk.
    pub chunk: Chunk,
}
