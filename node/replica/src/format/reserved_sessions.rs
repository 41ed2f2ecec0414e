//! [`InternalRequest`]: the node's own commands, as requests of reserved sessions.
//!
//! No real session has index 0. Every release applies the close of such a session: it finds no
//! session, removes the expired sessions, and ignores the payload.
//!
//! ```text
//!  time tick     close of session 0.0; its payload, if any, is a `ClockRecord`
//!  timer         command of session 0.1, with `seen` as `sequence` and `due` as `acknowledged`
//!  announcement  close of session 0.2
//!  no-op write   close of session 0.3; in a comparison of replicas, its padding is the marker
//!  comparison    close of session 0.4; its payload is a step of the continuous comparison
//! ```
//!
//! A session ID is written as `index.offset`.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Commands, Entry, EntryKind, Index, LogTime, SessionId, SessionOp};

/// The reserved session of time ticks.
const TIME_TICK_SESSION: SessionId = SessionId {
    index: Index::ZERO,
    offset: 0,
};
/// The reserved session of timer commands.
pub const TIMER_SESSION: SessionId = SessionId {
    index: Index::ZERO,
    offset: 1,
};
/// The reserved session of announcements.
const LABELS_SESSION: SessionId = SessionId {
    index: Index::ZERO,
    offset: 2,
};
/// The reserved session of no-op writes.
pub const NOOP_SESSION: SessionId = SessionId {
    index: Index::ZERO,
    offset: 3,
};
/// The reserved session of the continuous comparison.
const COMPARISON_SESSION: SessionId = SessionId {
    index: Index::ZERO,
    offset: 4,
};

/// The header of a command in a `Sessions` entry that belongs to no client session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InternalRequest {
    /// Only advances log time. The applier ignores its payload.
    TimeTick,
    /// Fires a timer of the state machine. The payload is the timer's command.
    Timer {
        /// The applied index of the state that the timer came from.
        seen: Index,
        /// The log time at which the timer is due.
        due: LogTime,
    },
    /// Announces a member's labels. The payload is an `Announcement`.
    Announcement,
    /// Changes nothing. The payload is padding.
    NoopWrite,
    /// Compares the replicas. The payload is a `Step`.
    Comparison,
}

impl InternalRequest {
    /// Returns the session operation that encodes this request.
    pub const fn encode(self) -> SessionOp {
        let session = self.session();
        match self {
            Self::Timer { seen, due } => SessionOp::Command {
                session,
                sequence: seen.0,
                acknowledged: due.0,
            },
            Self::TimeTick | Self::Announcement | Self::NoopWrite | Self::Comparison => {
                SessionOp::Close { session }
            }
        }
    }

    /// Returns the request that `op` encodes, or `None` for the request of a client.
    #[inline]
    pub const fn decode(op: SessionOp) -> Option<Self> {
        match op {
            SessionOp::Command {
                session: TIMER_SESSION,
                sequence,
                acknowledged,
            } => Some(Self::Timer {
                seen: Index(sequence),
                due: LogTime(acknowledged),
            }),
            SessionOp::Close {
                session: TIME_TICK_SESSION,
            } => Some(Self::TimeTick),
            SessionOp::Close {
                session: LABELS_SESSION,
            } => Some(Self::Announcement),
            SessionOp::Close {
                session: NOOP_SESSION,
            } => Some(Self::NoopWrite),
            SessionOp::Close {
                session: COMPARISON_SESSION,
            } => Some(Self::Comparison),
            _ => None,
        }
    }

    /// Returns the session that this request names in errors and in the journal of the session
    /// table. That session never exists.
    pub const fn session(self) -> SessionId {
        match self {
            Self::TimeTick => TIME_TICK_SESSION,
            Self::Timer { .. } => TIMER_SESSION,
            Self::Announcement => LABELS_SESSION,
            Self::NoopWrite => NOOP_SESSION,
            Self::Comparison => COMPARISON_SESSION,
        }
    }

    /// Returns the body of a `Sessions` entry with only this request, or `None` if `payload` is
    /// too large for an entry.
    pub(crate) fn entry_body(self, payload: &[u8]) -> Option<Bytes> {
        let mut body = BytesMut::new();
        Commands::push_in_session(&mut body, &self.encode(), payload).ok()?;
        Some(body.freeze())
    }

    /// Returns the payload of this request, if `entry` holds only this request.
    #[inline]
    pub(crate) fn payload_in(self, entry: &Entry) -> Option<Bytes> {
        if entry.kind != EntryKind::Sessions || entry.count != 1 {
            return None;
        }
        let mut command = entry.commands().next()?.ok()?;
        let request = Self::decode(SessionOp::decode(&mut command).ok()?);
        (request == Some(self)).then_some(command)
    }
}

/// Returns the body of a *time tick*, a `Sessions` entry that only advances log time.
pub(crate) fn time_tick(payload: &[u8]) -> Bytes {
    // The payload has a few bytes, so the request is never too large.
    InternalRequest::TimeTick
        .entry_body(payload)
        .unwrap_or_default()
}

/// Returns the payload of `entry`, if that is a [time tick](time_tick).
pub(crate) fn time_tick_payload(entry: &Entry) -> Option<Bytes> {
    InternalRequest::TimeTick.payload_in(entry)
}

/// Returns whether `entry` holds the marker of a comparison of replicas.
pub(crate) fn has_marker(entry: &Entry, marker: &[u8]) -> bool {
    if entry.kind != EntryKind::Sessions {
        return false;
    }
    entry.commands().flatten().any(|mut command| {
        let Ok(op) = SessionOp::decode(&mut command) else {
            return false;
        };
        InternalRequest::decode(op) == Some(InternalRequest::NoopWrite) && command == marker
    })
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::ProposalId;

    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn time_tick_matches_golden_bytes() {
        assert_eq!(time_tick(&[]), hex("0d000000 03 0000000000000000 00000000"));
    }

    #[test]
    fn each_request_decodes_from_its_reserved_session() {
        let timer = InternalRequest::Timer {
            seen: Index(5),
            due: LogTime(9),
        };
        let requests = [
            InternalRequest::TimeTick,
            timer,
            InternalRequest::Announcement,
            InternalRequest::NoopWrite,
            InternalRequest::Comparison,
        ];
        for (offset, request) in (0..).zip(requests) {
            assert_eq!(
                request.session(),
                SessionId {
                    index: Index::ZERO,
                    offset
                }
            );
            assert_eq!(InternalRequest::decode(request.encode()), Some(request));
        }
    }

    #[test]
    fn request_of_client_is_not_internal() {
        let session = SessionId {
            index: Index(1),
            offset: 1,
        };
        for op in [
            SessionOp::Command {
                session,
                sequence: 1,
                acknowledged: 0,
            },
            SessionOp::Command {
                session: NOOP_SESSION,
                sequence: 1,
                acknowledged: 0,
            },
            SessionOp::Close {
                session: TIMER_SESSION,
            },
        ] {
            assert_eq!(InternalRequest::decode(op), None, "{op:?}");
        }
    }

    #[test]
    fn marker_counts_only_as_padding_of_noop_write() {
        let entry = |request: InternalRequest| {
            let body = request.entry_body(b"marker").unwrap();
            Entry::new(
                EntryKind::Sessions,
                1,
                ProposalId::default(),
                LogTime::ZERO,
                body,
            )
        };
        assert!(has_marker(&entry(InternalRequest::NoopWrite), b"marker"));
        assert!(!has_marker(&entry(InternalRequest::NoopWrite), b"another"));
        assert!(!has_marker(
            &entry(InternalRequest::Announcement),
            b"marker"
        ));
    }
}
