//! [`Outputs`]: the actions that a replica leaves to its driver: network, disk, state machine.

use std::ops::Range;

use bytes::Bytes;
use consensus_api::{
    Batch, Entry, Error, Frame, Index, Lane, Membership, NodeId, SnapshotMark, StoreId, WriteSeq,
};

/// The actions that a replica wants. The driver empties it after every call, and it is reused.
///
/// `P` is the ticket of a proposal and `R` that of a read: whatever the driver attached, handed back with the answer.
#[derive(Debug)]
pub struct Outputs<P, R> {
    /// Frames to send.
    pub frames: Vec<OutgoingFrame>,
    /// The next batch to write. Earlier ones may still be under way. The driver reports each, or several at once, in their order, to
    /// [`Replica::durable`](crate::replica::Replica::durable).
    pub write: Option<(WriteSeq, Batch)>,
    /// Work for the state machine, in order.
    pub apply: Vec<ApplyWork<P>>,
    /// Reads to run on the state machine as it is.
    pub reads: Vec<R>,
    /// Proposals that end without an answer from the state machine.
    pub failed: Vec<(P, Error)>,
    /// Reads that end without an answer from the state machine.
    pub failed_reads: Vec<(R, Error)>,
    /// Everything else, in the order in which the replica came to it. Usually nothing.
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

impl<P, R> Outputs<P, R> {}

/// What a replica wants done now and then.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// The admin request with this ticket has its outcome.
    AnswerAdmin(u64, Result<(), Error>),
    /// The request for a snapshot with this ticket is answered: the last entry that it covers, or why there is none.
    AnswerSnapshot(u64, Result<Index, Error>),
    /// The transport reaches this peer at this address; `None` to forget it.
    SetAddress(NodeId, Option<String>),
    /// The transport accepts this disk as the member's; `None` if none is known.
    SetStore(NodeId, Option<StoreId>),
    /// Read entries from the log.
    Load(Load),
    /// Read a piece of the newest snapshot, for a peer.
    ReadChunk(ChunkRead),
    /// Write a piece of a peer's snapshot.
    WriteChunk(ChunkWrite),
}

/// A frame on its way out.
#[derive(Debug)]
pub struct OutgoingFrame {
    /// The receiver.
    pub to: NodeId,
    /// How urgent it is.
    pub lane: Lane,
    /// The frame.
    pub frame: Frame,
    /// The sequence of the forwarded proposal in it, if it holds one.
    pub forwards: Option<u64>,
}

/// Work for the state machine.
#[derive(Debug)]
pub enum ApplyWork<P> {
    /// Apply a committed entry.
    Entry {
        /// The entry.
        entry: Entry,
        /// The tickets of its commands. None, unless this node proposed it.
        tickets: Tickets<P>,
    },
    /// The cluster is bootstrapped with these members, which snapshots record from now on.
    Bootstrapped(Membership),
    /// Replace the state by the newest snapshot, which is this one.
    Restore(SnapshotMark),
    /// Take a snapshot of the state as it is when this comes up.
    Snapshot,
}

/// The tickets for the commands of an entry, answer by answer. Commands that were proposed as a batch share one ticket.
///
/// The first answers may have no ticket any more: those commands had waited for a leader longer than the others.
#[derive(Debug)]
pub struct Tickets<P> {
    unawaited: u32,
    tickets: std::vec::IntoIter<P>,
}

impl<P> Tickets<P> {
    pub(crate) fn new(unawaited: u32, tickets: Vec<P>) -> Self {
        Self { unawaited, tickets: tickets.into_iter() }
    }

    /// The tickets. None for most entries, which were proposed on another node.
    pub fn as_mut_slice(&mut self) -> &mut [P] {
        self.tickets.as_mut_slice()
    }
}

impl<P> Iterator for Tickets<P> {
    /// `None` for an answer that no client waits for.
    type Item = Option<P>;

    fn next(&mut self) -> Option<Option<P>> {
        if self.unawaited > 0 {
            self.unawaited -= 1;
            return Some(None);
        }
        self.tickets.next().map(Some)
    }
}

/// Entries to read from the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Load {
    /// What they are for.
    pub purpose: LoadPurpose,
    /// Their indexes.
    pub range: Range<Index>,
    /// How many bytes at most.
    pub bytes_max: usize,
    /// Truncations so far. Entries that were read before one are void after it.
    #[doc(hidden)]
    pub epoch: u64,
}

/// What loaded entries are for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoadPurpose {
    /// A peer that lags behind.
    Peer(NodeId),
    /// The state machine.
    Apply,
}

/// A piece of a snapshot to read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkRead {
    /// The peer it is for.
    pub to: NodeId,
    /// The index of the snapshot that was begun with; `None` for the newest.
    pub index: Option<Index>,
    /// Where the piece begins.
    pub offset: u64,
}

/// A piece of a snapshot, as read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// What the snapshot covers.
    pub mark: SnapshotMark,
    /// How long the whole is.
    pub total: u64,
    /// Where the piece begins.
    pub offset: u64,
    /// The piece.
    pub bytes: Bytes,
}

/// A piece of a peer's snapshot to write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkWrite {
    /// The peer it came from.
    pub from: NodeId,
    /// The disk it came from.
    pub store: StoreId,
    /// The piece.
    pub chunk: Chunk,
}
