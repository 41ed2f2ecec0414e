//! [`SessionId`] and [`SessionOp`]: the header that makes a client's command idempotent.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use serde::{Deserialize, Serialize};

use crate::{ApplyContext, Index, PayloadError};

/// The ID of a client session. Every replica derives the same ID from the entry that opened the
/// session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct SessionId {
    /// The index of the entry that opened the session.
    pub index: Index,
    /// A value that distinguishes the sessions opened by the same entry. For a client's session it
    /// has 31 random bits, so that a restored or rebuilt cluster does not reuse an ID.
    pub offset: u32,
}

impl From<ApplyContext> for SessionId {
    fn from(at: ApplyContext) -> Self {
        Self {
            index: at.index,
            offset: at.offset,
        }
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.offset)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session-{self}")
    }
}

/// The header of a command in an entry of kind [`EntryKind::Sessions`](crate::EntryKind::Sessions).
///
/// Ongaro's thesis, section 6.3; *Patterns of Distributed Systems*, "Idempotent Receiver".
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SessionOp {
    /// Opens a session. No command follows.
    Open {
        /// The idle time after which the session expires, in milliseconds of log time.
        idle_max_ms: u64,
    },
    /// The command that follows is applied once, however often the client retries it.
    Command {
        /// The client's session.
        session: SessionId,
        /// The command's number within the session; the client gives each number to one command.
        sequence: u64,
        /// The sequence number below which the client has received all responses. The replicas
        /// discard those responses.
        acknowledged: u64,
    },
    /// Closes a session and discards its cached responses. No command follows.
    Close {
        /// The session to close.
        session: SessionId,
    },
}

// The tag bytes of the encoded headers.
const OPEN: u8 = 1;
const COMMAND: u8 = 2;
const CLOSE: u8 = 3;

impl SessionOp {
    /// The maximum size of an encoded header, in bytes.
    pub const BYTES_MAX: usize = 1 + 12 + 16;

    /// Appends the encoded header to `out`: a tag byte, then the fields.
    ///
    /// ```text
    ///  1  idle_max_ms u64                                                     open
    ///  2  session index u64, offset u32, sequence u64, acknowledged u64       command
    ///  3  session index u64, offset u32                                       close
    /// ```
    pub fn encode(&self, out: &mut impl BufMut) {
        match *self {
            Self::Open { idle_max_ms } => {
                out.put_u8(OPEN);
                out.put_u64_le(idle_max_ms);
            }
            Self::Command {
                session,
                sequence,
                acknowledged,
            } => {
                out.put_u8(COMMAND);
                put_session(session, out);
                out.put_u64_le(sequence);
                out.put_u64_le(acknowledged);
            }
            Self::Close { session } => {
                out.put_u8(CLOSE);
                put_session(session, out);
            }
        }
    }

    /// Decodes a header from the front of `from`. The remaining bytes are the command.
    ///
    /// # Errors
    /// Returns a [`PayloadError`] if the bytes do not begin with a valid header.
    pub fn decode(from: &mut Bytes) -> Result<Self, PayloadError> {
        let cut_short = |_: TryGetError| {
            PayloadError("the session's part of a command is cut short".to_owned())
        };
        let mut decode = || {
            Ok(match from.try_get_u8()? {
                OPEN => Some(Self::Open {
                    idle_max_ms: from.try_get_u64_le()?,
                }),
                COMMAND => Some(Self::Command {
                    session: get_session(from)?,
                    sequence: from.try_get_u64_le()?,
                    acknowledged: from.try_get_u64_le()?,
                }),
                CLOSE => Some(Self::Close {
                    session: get_session(from)?,
                }),
                _ => None,
            })
        };
        let op = decode().map_err(cut_short)?;
        op.ok_or_else(|| {
            PayloadError("the session's part of a command is of an unknown kind".to_owned())
        })
    }
}

fn put_session(session: SessionId, out: &mut impl BufMut) {
    out.put_u64_le(session.index.0);
    out.put_u32_le(session.offset);
}

fn get_session(from: &mut Bytes) -> Result<SessionId, TryGetError> {
    Ok(SessionId {
        index: Index(from.try_get_u64_le()?),
        offset: from.try_get_u32_le()?,
    })
}
