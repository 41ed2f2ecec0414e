//! [`Entry`]: the unit of the log. An entry is a batch of commands that are committed together or
//! not at all.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    Generation, Incarnation, Index, LogTime, NodeId, Payload, PayloadError, RecordError, SessionOp,
    record,
};

/// The ID that the proposing node assigns to an entry, unique across all nodes and incarnations.
/// The node uses the ID to recognize the entry that a client waits for, at whichever index the
/// entry is committed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ProposalId {
    /// The node that proposed the entry and responds to its clients.
    pub node: NodeId,
    /// The incarnation of the proposing node.
    pub incarnation: Incarnation,
    /// The number of the proposal within the incarnation, starting at 1.
    pub sequence: u64,
}

/// The type of an entry's content.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// Commands for the state machine.
    Commands = 1,
    /// An empty entry: a new leader's first entry, or the filler of a hole.
    Noop = 2,
    /// An encoded [`Membership`](crate::Membership).
    Membership = 3,
    /// Commands for the state machine, each prefixed with a [`SessionOp`](crate::SessionOp).
    Sessions = 4,
    /// A digest of the proposing node's state, which releases up to 0.1.3 have written. It has no
    /// effect.
    Digest = 5,
}

impl EntryKind {
    /// Returns the kind with the discriminant `kind`, or `None` if the value is unknown.
    pub const fn from_u8(kind: u8) -> Option<Self> {
        match kind {
            1 => Some(Self::Commands),
            2 => Some(Self::Noop),
            3 => Some(Self::Membership),
            4 => Some(Self::Sessions),
            5 => Some(Self::Digest),
            _ => None,
        }
    }

    /// Returns whether entries of this kind carry commands.
    pub const fn has_commands(self) -> bool {
        matches!(self, Self::Commands | Self::Sessions)
    }
}

/// A log entry: a batch of commands that are committed atomically, or a control entry (see
/// [`EntryKind`]).
///
/// Cloning is cheap, because the body is shared. The proposing node encodes the body once, and the
/// same bytes go over the wire, into every log and to every state machine.
///
/// An engine sets `generation` and `index` when it accepts an entry, and Paxos may reassign them.
/// All other fields never change, and are covered by `checksum`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The term or ballot under which the entry was accepted into the log.
    pub generation: Generation,
    /// The position in the log.
    pub index: Index,
    /// The type of the content.
    pub kind: EntryKind,
    /// Reserved for later versions; always 0.
    pub flags: u8,
    /// The number of commands in the body; 0 unless the kind [carries
    /// commands](EntryKind::has_commands).
    pub count: u32,
    /// The unique ID of the proposal.
    pub proposal: ProposalId,
    /// The wall-clock time at which the entry was placed in the log, according to a majority.
    pub time: LogTime,
    /// The CRC32C of all immutable fields; see [`record`].
    pub checksum: u32,
    /// The content. Each command is stored as a 4-byte length followed by its bytes; see
    /// [`Commands`].
    pub body: Bytes,
}

impl Entry {
    /// Creates an entry and computes its checksum. `generation` and `index` are 0 until an engine
    /// accepts the entry.
    pub fn new(
        kind: EntryKind,
        count: u32,
        proposal: ProposalId,
        time: LogTime,
        body: Bytes,
    ) -> Self {
        let mut entry = Self {
            generation: Generation::ZERO,
            index: Index::ZERO,
            kind,
            flags: 0,
            count,
            proposal,
            time,
            checksum: 0,
            body,
        };
        entry.checksum = record::checksum(&entry);
        entry
    }

    /// Creates a no-op entry at the given log position.
    pub fn noop(generation: Generation, index: Index) -> Self {
        let mut entry = Self::new(
            EntryKind::Noop,
            0,
            ProposalId::default(),
            LogTime::ZERO,
            Bytes::new(),
        );
        entry.generation = generation;
        entry.index = index;
        entry
    }

    /// Returns the size of this entry as a record, on disk or on the wire.
    pub fn record_len(&self) -> usize {
        record::HEADER_BYTES + self.body.len()
    }

    /// Returns an iterator over the commands, which is empty for kinds without commands. In a
    /// [`Sessions`](EntryKind::Sessions) entry, each command is prefixed with its [`SessionOp`].
    pub fn commands(&self) -> Commands {
        let remaining = if self.kind.has_commands() {
            self.count
        } else {
            0
        };
        Commands::new(remaining, self.body.clone())
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{:?} {:?}", self.index, self.generation, self.kind)?;
        if self.kind.has_commands() {
            write!(
                f,
                " x{} ({} B, proposal {})",
                self.count,
                self.body.len(),
                self.proposal.sequence
            )?;
        }
        Ok(())
    }
}

/// The size of the length that precedes each command in a body, in bytes.
const LENGTH_BYTES: usize = 4;

/// A zero-copy iterator over the commands of an entry. The associated `push` functions build an
/// entry's body.
///
/// If the body holds fewer commands than the header states, the iterator yields a [`RecordError`]
/// and ends.
#[derive(Clone, Debug)]
pub struct Commands {
    remaining: u32,
    body: Bytes,
}

impl Iterator for Commands {
    type Item = Result<Bytes, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining == 0 {
            return None;
        }
        self.remaining -= 1;
        let len = match self.body.first_chunk::<LENGTH_BYTES>() {
            Some(len) => u32::from_le_bytes(*len) as usize,
            None => return Some(Err(self.fail_truncated())),
        };
        if self.body.len() - LENGTH_BYTES < len {
            return Some(Err(self.fail_truncated()));
        }
        self.body.advance(LENGTH_BYTES);
        Some(Ok(self.body.split_to(len)))
    }
}

impl Commands {
    /// Creates an iterator over the first `count` commands in `body`.
    pub const fn new(count: u32, body: Bytes) -> Self {
        Self {
            remaining: count,
            body,
        }
    }

    /// Ends the iteration, and returns the error for a truncated body.
    fn fail_truncated(&mut self) -> RecordError {
        let left = std::mem::take(&mut self.remaining);
        RecordError::Body {
            commands_missing: left + 1,
        }
    }

    /// Appends one command to a body under construction.
    ///
    /// # Errors
    /// Returns [`RecordError::TooLarge`] if the command alone exceeds [`record::BODY_BYTES_MAX`];
    /// the body is unchanged.
    pub fn push(body: &mut BytesMut, command: &[u8]) -> Result<(), RecordError> {
        let len = checked_len(command.len())?;
        body.put_u32_le(len);
        body.put_slice(command);
        Ok(())
    }

    /// Encodes and appends one command. Returns its length in bytes.
    ///
    /// # Errors
    /// Returns [`PayloadError`] if the command cannot be encoded or is too large for any entry; the
    /// body is unchanged.
    pub fn push_payload(
        body: &mut BytesMut,
        command: &impl Payload,
    ) -> Result<usize, PayloadError> {
        let start = body.len();
        body.put_u32_le(0);
        let encoded = command.encode(body).and_then(|()| {
            let (_, tail) = body
                .split_at_mut_checked(start)
                .ok_or_else(shrunk_buffer_error)?;
            let (head, bytes) = tail
                .split_first_chunk_mut::<LENGTH_BYTES>()
                .ok_or_else(shrunk_buffer_error)?;
            let len = checked_len(bytes.len()).map_err(|error| PayloadError(error.to_string()))?;
            *head = len.to_le_bytes();
            Ok(bytes.len())
        });
        if encoded.is_err() {
            body.truncate(start);
        }
        encoded
    }

    /// Appends a command, prefixed with the session header `op`.
    ///
    /// # Errors
    /// Returns the same errors as [`push`](Self::push).
    pub fn push_in_session(
        body: &mut BytesMut,
        op: &SessionOp,
        command: &[u8],
    ) -> Result<(), RecordError> {
        let mut head = [0; SessionOp::BYTES_MAX];
        let mut rest = &mut head[..];
        op.encode(&mut rest);
        let head_len = SessionOp::BYTES_MAX - rest.len();
        let len = checked_len(head_len + command.len())?;
        body.put_u32_le(len);
        body.put_slice(&head[..head_len]);
        body.put_slice(command);
        Ok(())
    }
}

/// Returns the error for an `encode` implementation that shortened the buffer.
fn shrunk_buffer_error() -> PayloadError {
    PayloadError(
        "`Payload::encode` removed bytes from its output buffer; it must only append".to_owned(),
    )
}

/// Returns the length prefix for a command of `bytes` bytes. Fails if the command and its prefix
/// exceed the capacity of an entry.
fn checked_len(bytes: usize) -> Result<u32, RecordError> {
    match u32::try_from(bytes) {
        Ok(len) if bytes + LENGTH_BYTES <= record::BODY_BYTES_MAX => Ok(len),
        _ => Err(RecordError::TooLarge {
            bytes,
            bytes_max: record::BODY_BYTES_MAX,
        }),
    }
}
