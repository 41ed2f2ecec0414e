//! [`Event`] and [`Effects`]: the input and output of an engine.

use bytes::Bytes;

use crate::{
    Batch, Entry, Generation, Index, Membership, NodeId, Op, ProposalId, Refusal, SnapshotMark, StoreId,
    WriteSeq,
};

/// Identifies a read within one incarnation of a node. Drawn by the node, never taken from a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ReadId(pub u64);

/// The input of an engine.
#[derive(Debug)]
pub enum Event<'a, M> {
    /// A message from a peer, with its `entries`.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: M,
        /// The entries in the order sent; their checksums are right, nothing else is checked. An engine may take the bodies of the
        /// entries that it writes to its log.
        entries: &'a mut [Entry],
    },
    /// Put this entry into the log. The engine sets generation and index. It answers in the same step, in [`Effects::proposals`].
    Propose(Entry),
    /// Find a read index: a node that has applied up to it sees every write that was acknowledged before now.
    Read(ReadId),
    /// Like [`Read`](Self::Read), but a lease may answer it: a time in which no other member can lead, given a stated bound on clock
    /// drift. An engine without a valid lease treats it as a read. The answer has the same form.
    LeaseRead(ReadId),
    /// Change the membership to this one, in whatever steps it takes. The engine answers in the same step, as for a proposal. Once
    /// accepted, a second answer says how it ended: in force and committed ([`Outcome::Completed`]), given up with the voters unchanged
    /// (refused), or not known to this member ([`Outcome::Unknown`]). Only a member that leads from the request to its end is sure to
    /// give the second answer.
    ChangeMembership {
        /// The id of the request.
        proposal: ProposalId,
        /// The target membership, without outgoing voters.
        membership: Membership,
    },
    /// Transfer leadership to `to`, or to the best candidate. Answered like [`ChangeMembership`](Self::ChangeMembership); completed when
    /// this member got a message of the new leader.
    TransferLeadership {
        /// The id of the request.
        proposal: ProposalId,
        /// The member that shall lead.
        to: Option<NodeId>,
    },
    /// A member without a recorded disk has sent a message from this one. A leader whose engine can change memberships records the disk
    /// in the membership, as soon as no other change is under way. If the leader's own disk is recorded, it gives no vote to a member
    /// without one. The node repeats the event until the disk is recorded.
    #[doc(alias = "StoreSeen")]
    StoreMet {
        /// The sender.
        member: NodeId,
        /// The sender's disk.
        store: StoreId,
    },
    /// All writes up to this number are durable.
    Durable(WriteSeq),
    /// The state machine has applied all entries up to here. Sent before the engine acts on its own ([`Tick`](Self::Tick)), not with
    /// every entry.
    Applied(Index),
    /// Entries requested with [`Effects::send_entries`] were sent, to some of these peers or to all. Comes before any other event.
    Sent(&'a [Sent]),
    /// Entries to send were on disk only, or have waited for more to come: request them again. Nothing was sent.
    Loaded {
        /// The peer that needs them.
        to: NodeId,
    },
    /// Frames to this peer may have been lost.
    Unreachable(NodeId),
    /// The connection to this peer is up again.
    Connected(NodeId),
    /// This node took a snapshot, durable in its snapshot storage. The log keeps the entries from `keep_from` on, as far as it still has
    /// them. Repeated for the same snapshot when fewer entries are to be kept.
    SnapshotTaken {
        /// What the snapshot covers.
        mark: SnapshotMark,
        /// The first entry to keep behind it; at most `mark.index + 1`.
        keep_from: Index,
    },
    /// A snapshot from a peer is durable in the snapshot storage.
    SnapshotReceived {
        /// The peer.
        from: NodeId,
        /// What the snapshot covers.
        mark: SnapshotMark,
    },
    /// A snapshot from [`Effects::snapshots_needed`] reached its peer, or could not be sent.
    SnapshotSent {
        /// The peer.
        to: NodeId,
        /// The last entry it covers; `None` when it could not be sent.
        upto: Option<Index>,
    },
    /// The deadline of [`Engine::deadline`](crate::Engine::deadline) has passed.
    Tick,
    /// No entries came to carry the engine's [news](crate::Engine::has_news): send it alone.
    #[doc(alias("idle", "flush"))]
    Lull,
}

/// Entries that were sent: `first ..= last`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Sent {
    /// The receiver.
    pub to: NodeId,
    /// The first entry.
    pub first: Index,
    /// The last entry; it may precede the last one requested.
    pub last: Index,
    /// Their bytes.
    pub bytes: usize,
}

/// When a message may leave.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum After {
    /// At once: the message asserts nothing that is not durable.
    Now,
    /// Once this write is durable, and only if [`Engine::still_true`](crate::Engine::still_true) holds then.
    Durable(WriteSeq),
}

/// The entries `first ..= last` to send with a message: as many as fit in `bytes_max`, and at least one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EntryRange {
    /// The first entry.
    pub first: Index,
    /// The last entry.
    pub last: Index,
    /// The most bytes of records.
    pub bytes_max: usize,
}

/// A message to send.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Outgoing<M> {
    /// The receiver.
    pub to: NodeId,
    /// When it may leave.
    pub after: After,
    /// The message.
    pub message: M,
    /// The entries to send with it. Such a message always leaves [`Now`](After::Now), or is dropped when the entries must be loaded
    /// first.
    pub entries: Option<EntryRange>,
}

/// The answer to a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// Accepted into the log under this generation (zero from an engine without leaders), but not yet committed. For a change of
    /// membership or a transfer of leadership: begun.
    Accepted(Generation),
    /// An accepted change of membership or transfer of leadership is done.
    Completed,
    /// Refused. It did not happen.
    Refused(Refusal),
    /// It may still be committed, or never; the engine will give no further answer.
    Unknown,
}

/// The output of an engine. [`Engine::step`](crate::Engine::step) appends to it, and the node empties and reuses it: in the steady state
/// a step allocates nothing.
#[derive(Clone, Debug)]
pub struct Effects<M> {
    seq: WriteSeq,
    batch: Batch,
    /// Messages to send.
    pub sends: Vec<Outgoing<M>>,
    /// The new commit index; zero if it has not grown.
    pub committed: Index,
    /// Answers to reads: apply up to the index, then read.
    pub reads: Vec<(ReadId, Result<Index, Refusal>)>,
    /// Answers to requests.
    pub proposals: Vec<(ProposalId, Outcome)>,
    aborted_below: Generation,
    forgotten_below: Generation,
    /// Peers that need a snapshot, because the log no longer holds the entries that they lack. Answered by [`Event::SnapshotSent`].
    pub snapshots_needed: Vec<NodeId>,
    /// Restore the state machine from the newest snapshot, which is this one.
    pub restore: Option<SnapshotMark>,
    /// The engine cannot continue; the node stops with this cause.
    pub fatal: Option<String>,
}

impl<M> Effects<M> {
    /// No effects. The first write will be number 1.
    pub const fn new() -> Self {
        Self::after(WriteSeq(0))
    }

    /// No effects, of an engine whose last write had this number.
    pub const fn after(seq: WriteSeq) -> Self {
        Self {
            seq,
            batch: Batch::new(),
            sends: Vec::new(),
            committed: Index::ZERO,
            reads: Vec::new(),
            proposals: Vec::new(),
            aborted_below: Generation::ZERO,
            forgotten_below: Generation::ZERO,
            snapshots_needed: Vec::new(),
            restore: None,
            fatal: None,
        }
    }

    /// Writes a change, and returns the number under which it becomes durable. All writes until [`take_batch`](Self::take_batch) form one
    /// batch with one number.
    pub fn write(&mut self, op: Op) -> WriteSeq {
        self.batch.push(op);
        WriteSeq(self.seq.0 + 1)
    }

    /// Writes the engine's hard state. See [`write`](Self::write).
    pub fn write_hard_state(&mut self, bytes: Bytes) -> WriteSeq {
        self.write(Op::HardState(bytes))
    }

    /// The number of the newest write. Once it is durable, all earlier writes are too.
    pub fn newest_write(&self) -> WriteSeq {
        if self.batch.is_empty() { self.seq } else { WriteSeq(self.seq.0 + 1) }
    }

    /// Sends a message.
    pub fn send(&mut self, to: NodeId, after: After, message: M) {
        self.sends.push(Outgoing { to, after, message, entries: None });
    }

    /// Sends a message with entries. The node answers with [`Event::Sent`], or later with [`Event::Loaded`]. A message to the node itself
    /// comes back as [`Event::Message`]: that is how an engine reads its own log.
    pub fn send_entries(&mut self, to: NodeId, message: M, entries: EntryRange) {
        self.sends.push(Outgoing { to, after: After::Now, message, entries: Some(entries) });
    }

    /// Raises the commit index to `index`.
    pub fn commit(&mut self, index: Index) {
        self.committed = self.committed.max(index);
    }

    /// Entries accepted under a generation lower than this are committed by now or never will be. A request whose entry is still missing
    /// after the node has applied up to the commit index did not happen.
    pub fn abort_below(&mut self, generation: Generation) {
        self.aborted_below = self.aborted_below.max(generation);
    }

    /// The engine will give no outcome for entries that were accepted under a generation lower than this and are not committed yet. Some
    /// may still be committed, so once the node has applied up to the commit index, their requests end with an unknown outcome. For engines
    /// in which a later leader may adopt what an earlier one left.
    pub fn forget_below(&mut self, generation: Generation) {
        self.forgotten_below = self.forgotten_below.max(generation);
    }

    /// See [`abort_below`](Self::abort_below). Zero if it was not called.
    pub const fn aborted_below(&self) -> Generation {
        self.aborted_below
    }

    /// See [`forget_below`](Self::forget_below). Zero if it was not called.
    pub const fn forgotten_below(&self) -> Generation {
        self.forgotten_below
    }

    /// Takes the writes as one batch with its number; `None` when there are none.
    pub fn take_batch(&mut self) -> Option<(WriteSeq, Batch)> {
        if self.batch.is_empty() {
            return None;
        }
        self.seq = WriteSeq(self.seq.0 + 1);
        Some((self.seq, std::mem::take(&mut self.batch)))
    }

    /// Whether the event had no effects, like most acknowledgements.
    pub fn is_empty(&self) -> bool {
        self.committed == Index::ZERO
            && self.sends.is_empty()
            && self.batch.is_empty()
            && self.reads.is_empty()
            && self.proposals.is_empty()
            && self.aborted_below == Generation::ZERO
            && self.forgotten_below == Generation::ZERO
            && self.snapshots_needed.is_empty()
            && self.restore.is_none()
            && self.fatal.is_none()
    }

    /// Empties all but the batch, and keeps the memory and the count of writes. The batch must have been taken.
    pub fn clear(&mut self) {
        debug_assert!(self.batch.is_empty(), "writes are taken, not dropped");
        self.sends.clear();
        self.committed = Index::ZERO;
        self.reads.clear();
        self.proposals.clear();
        self.aborted_below = Generation::ZERO;
        self.forgotten_below = Generation::ZERO;
        self.snapshots_needed.clear();
        self.restore = None;
        self.fatal = None;
    }
}

impl<M> Default for Effects<M> {
    fn default() -> Self {
        Self::new()
    }
}
