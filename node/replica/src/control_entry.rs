//! The commands that a node proposes for itself: a timer's command, the announcement of its labels, and a no-op write.
//!
//! All are requests of a reserved session, in a `Sessions` entry. No real session has index 0. A node proposes timers and announcements only
//! after all members have agreed on a version that knows them. Every release ignores the padding of a no-op write.
//!
//! ```text
//!  timer         command of session 0.1; `sequence` is the applied index of the state that the timer came from,
//!                `acknowledged` is the timer's log time, and the state machine's command follows
//!  announcement  close of session 0.2; then the proposer's membership and its labels
//!  no-op write   close of session 0.3; then padding
//! ```

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use consensus_api::{Commands, Index, LogTime, Membership, SessionId, SessionOp};

/// The reserved session of timer commands.
pub const TIMER_SESSION: SessionId = SessionId { index: Index::ZERO, offset: 1 };
/// The reserved session of announcements.
pub(crate) const LABELS_SESSION: SessionId = SessionId { index: Index::ZERO, offset: 2 };
/// The reserved session of no-op writes.
pub const NOOP_SESSION: SessionId = SessionId { index: Index::ZERO, offset: 3 };

/// The labels of a member.
pub(crate) type Labels = BTreeMap<String, String>;

/// The earliest timer of a state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingTimer {
    pub(crate) due: LogTime,
    /// The encoded command, or the reason why the encoding refuses the command.
    pub(crate) command: Result<Bytes, String>,
    /// The index of the last entry whose timer command was applied.
    pub(crate) last_fired: Index,
}

impl PendingTimer {
    /// Returns the body of the entry that fires this timer. `seen` is the applied index of the state that the timer came from.
    pub(crate) fn entry_body(&self, seen: Index) -> Option<Bytes> {
        let op = SessionOp::Command { session: TIMER_SESSION, sequence: seen.0, acknowledged: self.due.0 };
        entry_body(&op, self.command.as_ref().ok()?)
    }
}

/// A member's announcement of its labels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Announcement {
    /// The proposer's applied membership. No entry lists the initial members, so a later member that replays the log learns them from here.
    pub(crate) membership: Membership,
    pub(crate) labels: Labels,
}

impl Announcement {
    /// Returns the body of the entry that carries this announcement.
    pub(crate) fn entry_body(&self) -> Option<Bytes> {
        let mut out = Vec::new();
        put_bytes(&self.membership.encode(), &mut out);
        put_labels(&self.labels, &mut out);
        entry_body(&SessionOp::Close { session: LABELS_SESSION }, &out)
    }

    /// Decodes the bytes that follow the session operation.
    pub(crate) fn decode(mut from: Bytes) -> Option<Self> {
        let membership = Membership::decode(&get_bytes(&mut from).ok()?).ok()?;
        Some(Self { membership, labels: get_labels(&mut from).ok()? })
    }
}

fn entry_body(op: &SessionOp, command: &[u8]) -> Option<Bytes> {
    let mut body = BytesMut::new();
    Commands::push_in_session(&mut body, op, command).ok().map(|()| body.freeze())
}

/// Appends a `u32` count, and then the key and the value of each label.
pub(crate) fn put_labels(labels: &Labels, out: &mut Vec<u8>) {
    out.put_u32_le(labels.len() as u32);
    for (key, value) in labels {
        put_bytes(key.as_bytes(), out);
        put_bytes(value.as_bytes(), out);
    }
}

pub(crate) fn get_labels(from: &mut Bytes) -> Result<Labels, TryGetError> {
    let text = |from: &mut Bytes| get_bytes(from).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (0..from.try_get_u32_le()?).map(|_| Ok((text(from)?, text(from)?))).collect()
}

/// Appends a `u32` length and the bytes.
pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn get_bytes(from: &mut Bytes) -> Result<Bytes, TryGetError> {
    let (requested, available) = (from.try_get_u32_le()? as usize, from.remaining());
    if requested > available {
        Err(TryGetError { requested, available })
    } else {
        Ok(from.split_to(requested))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn timer_entry_matches_golden_bytes() {
        let timer = PendingTimer { due: LogTime(9), command: Ok("x".into()), last_fired: Index(1) };
        let expected = "1e000000 02 0000000000000000 01000000 0500000000000000 0900000000000000 78";
        assert_eq!(timer.entry_body(Index(5)), Some(hex(expected)));
    }

    #[test]
    fn announcement_matches_golden_bytes_and_ignores_further_bytes() {
        let labels = Labels::from([("a".to_owned(), "bc".to_owned())]);
        let announcement = Announcement { membership: Membership::default(), labels };
        let fields = "11000000 01 00000000 00000000 00000000 00000000 01000000 01000000 61 02000000 6263";
        let expected = format!("31000000 03 0000000000000000 02000000 {fields}");
        assert_eq!(announcement.entry_body(), Some(hex(&expected)));
        assert_eq!(Announcement::decode(hex(&format!("{fields} ff"))), Some(announcement));
    }
}
