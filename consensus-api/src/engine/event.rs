//! [`Event`] and [`Effects`]: the input and output of an engine.

use bytes::Bytes;

use crate::{
    Batch, Entry, Generation, Index, Membership, NodeId, Op, ProposalId, Refusal, SnapshotMark,
    StoreId, WriteSeq,
};

/// The ID of a read, unique within an incarnation of a node. The node assigns the ID, and never
/// takes it from a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ReadId(pub u64);

/// An input to [`Engine::step`](crate::Engine::step). `M` is the engine's message type.
#[derive(Debug)]
pub enum Event<'a, M> {
    /// A message arrived from a peer.
    Message {
        /// The sender.
        from: NodeId,
        /// The decoded message.
        message: M,
        /// The entries sent with the message, in order. Only their checksums have been verified. An
        /// engine may take the bodies of the entries that it writes to its log.
        entries: &'a mut [Entry],
    },
    /// A request to append an entry. The engine sets generation and index, and responds in the same
    /// step in [`Effects::proposals`].
    Propose(Entry),
    /// A request for a read index. A node that has applied up to the read index sees every write
    /// that was acknowledged before this event.
    Read(ReadId),
    /// A request for a read index that may be served from a leader lease: a period in which no
    /// other member can become leader, given a configured bound on clock drift. An engine without a
    /// valid lease treats the event as [`Read`](Self::Read).
    LeaseRead(ReadId),
    /// A request to change the membership, in as many steps as the engine needs.
    ///
    /// The engine accepts or rejects the request in the same step. An accepted request gets a
    /// second outcome: [`Outcome::Completed`] once the membership is active and committed,
    /// [`Outcome::Refused`] if the change was aborted with the voters unchanged, or
    /// [`Outcome::Unknown`]. The second outcome is guaranteed only if this member remains leader
    /// until the change ends.
    ChangeMembership {
        /// The ID of the request.
        proposal: ProposalId,
        /// The target membership, without outgoing voters.
        membership: Membership,
    },
    /// A request to transfer leadership. The outcomes are those of
    /// [`ChangeMembership`](Self::ChangeMembership). The transfer is complete when this member
    /// receives a message from the new leader.
    TransferLeadership {
        /// The ID of the request.
        proposal: ProposalId,
        /// The transfer target, or `None` to let the engine choose the best candidate.
        to: Option<NodeId>,
    },
    /// A member without a recorded store has sent a message from `store`. The node repeats the
    /// event until the store is recorded.
    ///
    /// A leader whose engine supports membership changes records the store in the membership, as
    /// soon as no other change is in progress. If the leader's own store is recorded, the leader
    /// does not promote a member without a recorded store to voter.
    ///
    /// A leaderless engine that supports membership changes first gets the event for its own node.
    /// The engine must not vote or propose while its membership records another store.
    #[doc(alias = "StoreSeen")]
    StoreMet {
        /// The sender.
        member: NodeId,
        /// The sender's store.
        store: StoreId,
    },
    /// All writes up to this sequence number are durable.
    Durable(WriteSeq),
    /// The state machine has applied all entries up to this index. The node sends the event before
    /// a [`Tick`](Self::Tick), not for every entry.
    Applied(Index),
    /// Entries requested with [`Effects::send_entries`] were sent, to some or all of the peers.
    /// Precedes any other event.
    Sent(&'a [Sent]),
    /// Entries requested with [`Effects::send_entries`] were not sent, because they first had to be
    /// read from disk. The engine should request them again.
    Loaded {
        /// The peer that needs the entries.
        to: NodeId,
    },
    /// Frames to this peer may have been lost.
    Unreachable(NodeId),
    /// The connection to this peer is up again.
    Connected(NodeId),
    /// This node took a snapshot, which is now durable in the snapshot storage. The engine compacts
    /// the log but keeps the remaining entries from `keep_from` on. The node repeats the event for
    /// the same snapshot when fewer entries need to be kept.
    SnapshotTaken {
        /// The log prefix that the snapshot covers.
        mark: SnapshotMark,
        /// The first index to keep in the log; at most `mark.index + 1`.
        keep_from: Index,
    },
    /// A snapshot from a peer is durable in the snapshot storage.
    ///
    /// At a start, the node also reports a snapshot that its log has not recorded, which may be its
    /// own. The engine should then compact nothing if the log certainly has the snapshot's entries.
    SnapshotReceived {
        /// The peer that sent the snapshot, or this node at a start.
        from: NodeId,
        /// The log prefix that the snapshot covers.
        mark: SnapshotMark,
    },
    /// The transfer of a snapshot requested in [`Effects::snapshots_needed`] succeeded or failed.
    SnapshotSent {
        /// The receiver of the snapshot.
        to: NodeId,
        /// The last index that the snapshot covers, or `None` if the transfer failed.
        upto: Option<Index>,
    },
    /// The deadline of [`Engine::deadline`](crate::Engine::deadline) has passed.
    Tick,
    /// A flush: no entries were proposed that could piggyback the [unsent commit
    /// index](crate::Engine::has_unsent_commit), so the engine must send the index in a message of its own.
    FlushCommit,
}

/// The node's report that it sent the entries `first ..= last` to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Sent {
    /// The receiver.
    pub to: NodeId,
    /// The index of the first entry sent.
    pub first: Index,
    /// The index of the last entry sent, which may be lower than the last index requested.
    pub last: Index,
    /// The size of the entries sent, in bytes.
    pub bytes: usize,
}

/// The condition for sending a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum After {
    /// Send immediately. The message asserts nothing that is not yet durable.
    Now,
    /// Send once this write is durable, and only if
    /// [`Engine::still_true`](crate::Engine::still_true) then returns `true`.
    Durable(WriteSeq),
}

/// The entries `first ..= last` to send with a message. The node sends as many entries as fit in
/// `bytes_max`, and at least one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EntryRange {
    /// The index of the first entry.
    pub first: Index,
    /// The index of the last entry.
    pub last: Index,
    /// The maximum size of the encoded entries, in bytes.
    pub bytes_max: usize,
}

/// A message to send.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Outgoing<M> {
    /// The receiver.
    pub to: NodeId,
    /// The condition for sending the message.
    pub after: After,
    /// The protocol message.
    pub message: M,
    /// The entries to send with the message. A message with entries is always sent
    /// [`Now`](After::Now), or is dropped if the entries must first be read from disk.
    pub entries: Option<EntryRange>,
}

/// An engine's response to a proposal, a membership change or a leadership transfer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// The entry was appended under this generation (0 for a leaderless engine), but is not yet
    /// committed. For a membership change or a leadership transfer, the operation has started.
    Accepted(Generation),
    /// An accepted membership change or leadership transfer has completed.
    Completed,
    /// The request was rejected and had no effect.
    Refused(Refusal),
    /// The request may or may not be committed later. The engine reports no further outcome.
    Unknown,
}

/// The output of an engine: writes, messages, the commit index and responses. Comparable to `Ready`
/// in etcd's Raft.
///
/// [`Engine::step`](crate::Engine::step) appends to the effects, and the node drains and reuses
/// them. In the steady state a step therefore allocates nothing.
#[derive(Clone, Debug)]
pub struct Effects<M> {
    /// The sequence number of the last batch that was taken.
    seq: WriteSeq,
    /// The changes to the log that have not been taken yet.
    batch: Batch,
    /// The messages to send.
    pub sends: Vec<Outgoing<M>>,
    /// The new commit index, or 0 if the commit index has not advanced.
    pub committed: Index,
    /// The responses to reads. The node applies the log up to the read index, and then executes the
    /// read.
    pub reads: Vec<(ReadId, Result<Index, Refusal>)>,
    /// The outcomes of proposals, membership changes and leadership transfers.
    pub proposals: Vec<(ProposalId, Outcome)>,
    aborted_below: Generation,
    forgotten_below: Generation,
    /// The peers that need a snapshot, because the entries that they lack were compacted. The node
    /// responds with [`Event::SnapshotSent`].
    pub snapshots_needed: Vec<NodeId>,
    /// The mark of the newest snapshot, if the node must restore the state machine from that
    /// snapshot.
    pub restore: Option<SnapshotMark>,
    /// The cause of an unrecoverable error. The node stops and reports the cause.
    pub fatal: Option<String>,
    /// Whether [`fatal`](Self::fatal) reports a request to overwrite a committed entry. The node
    /// then records the conflict in its log, and does not start on that log again.
    pub is_conflict: bool,
}

impl<M> Effects<M> {
    /// Creates empty effects. The first write gets sequence number 1.
    pub const fn new() -> Self {
        Self::after(WriteSeq(0))
    }

    /// Creates empty effects for an engine whose last write had the sequence number `seq`.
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
            is_conflict: false,
        }
    }

    /// Queues a change to the log, and returns the sequence number of its write. All changes until
    /// the next [`take_batch`](Self::take_batch) form a single batch and share that number.
    pub fn write(&mut self, op: Op) -> WriteSeq {
        self.batch.push(op);
        WriteSeq(self.seq.0 + 1)
    }

    /// Queues a write of the engine's hard state. See [`write`](Self::write).
    pub fn write_hard_state(&mut self, bytes: Bytes) -> WriteSeq {
        self.write(Op::HardState(bytes))
    }

    /// Returns the sequence number of the newest write. Once that write is durable, all earlier
    /// writes are durable too.
    pub fn newest_write(&self) -> WriteSeq {
        if self.batch.is_empty() {
            self.seq
        } else {
            WriteSeq(self.seq.0 + 1)
        }
    }

    /// Queues a message for the peer `to`.
    pub fn send(&mut self, to: NodeId, after: After, message: M) {
        self.sends.push(Outgoing {
            to,
            after,
            message,
            entries: None,
        });
    }

    /// Queues a message with entries. The node responds with [`Event::Sent`], or later with
    /// [`Event::Loaded`].
    ///
    /// A message to the node itself comes back as [`Event::Message`], which lets an engine read its
    /// own log.
    pub fn send_entries(&mut self, to: NodeId, message: M, entries: EntryRange) {
        self.sends.push(Outgoing {
            to,
            after: After::Now,
            message,
            entries: Some(entries),
        });
    }

    /// Raises the commit index to `index`.
    pub fn commit(&mut self, index: Index) {
        self.committed = self.committed.max(index);
    }

    /// Declares that every entry accepted under a generation below `generation` is either committed
    /// by now or never will be.
    ///
    /// If a request's entry is still missing after the node has applied up to the commit index, the
    /// request had no effect.
    pub fn abort_below(&mut self, generation: Generation) {
        self.aborted_below = self.aborted_below.max(generation);
    }

    /// Declares that the engine reports no outcome for uncommitted entries accepted under a
    /// generation below `generation`.
    ///
    /// Such entries may still be committed, so their requests end with an unknown outcome once the
    /// node has applied up to the commit index. This method is for engines in which a later leader
    /// may adopt the entries of an earlier leader.
    pub fn forget_below(&mut self, generation: Generation) {
        self.forgotten_below = self.forgotten_below.max(generation);
    }

    /// Returns the highest generation passed to [`abort_below`](Self::abort_below), or 0 if there
    /// was no call.
    pub const fn aborted_below(&self) -> Generation {
        self.aborted_below
    }

    /// Returns the highest generation passed to [`forget_below`](Self::forget_below), or 0 if there
    /// was no call.
    pub const fn forgotten_below(&self) -> Generation {
        self.forgotten_below
    }

    /// Takes the queued writes as a batch with its sequence number. Returns `None` if no write is
    /// queued.
    pub fn take_batch(&mut self) -> Option<(WriteSeq, Batch)> {
        if self.batch.is_empty() {
            return None;
        }
        self.seq = WriteSeq(self.seq.0 + 1);
        Some((self.seq, std::mem::take(&mut self.batch)))
    }

    /// Returns whether there are no effects, as after most acknowledgements.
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

    /// Clears the effects, but keeps the allocations and the write sequence number. Call
    /// [`take_batch`](Self::take_batch) first.
    pub fn clear(&mut self) {
        debug_assert!(
            self.batch.is_empty(),
            "`take_batch` must be called before `clear`"
        );
        self.sends.clear();
        self.committed = Index::ZERO;
        self.reads.clear();
        self.proposals.clear();
        self.aborted_below = Generation::ZERO;
        self.forgotten_below = Generation::ZERO;
        self.snapshots_needed.clear();
        self.restore = None;
        self.fatal = None;
        self.is_conflict = false;
    }
}

impl<M> Default for Effects<M> {
    fn default() -> Self {
        Self::new()
    }
}
