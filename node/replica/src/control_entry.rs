//! The commands that a node proposes for itself: a timer's command, and the announcement of its
//! labels.
//!
//! Each is an [`InternalRequest`] in a `Sessions` entry. A node proposes them only after all
//! members have agreed on a version that knows them.
//!
//! *Labels* are a member's key-value pairs, such as its zone.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Map, Text, WithLength};
use quorate_consensus_api::{Index, LogTime, Membership, Wire, wire};

use crate::format::reserved_sessions::InternalRequest;

/// The labels of a member.
pub(crate) type Labels = BTreeMap<String, String>;

/// The encoding of [`Labels`].
pub(crate) type LabelsEncoding = Map<Text, Text>;

/// The earliest timer of a state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingTimer {
    /// The log time (the timestamp that all nodes share) at which the timer is due.
    pub(crate) due: LogTime,
    /// The encoded command, or the reason why the encoding refuses the command.
    pub(crate) command: Result<Bytes, String>,
    /// The index of the last entry whose timer command was applied.
    pub(crate) last_fired: Index,
    /// Whether no command was applied after the entry `last_fired`.
    pub(crate) follows_firing: bool,
}

impl PendingTimer {
    /// Returns the body of the entry that fires this timer. `seen` is the applied index of the
    /// state that the timer came from.
    pub(crate) fn entry_body(&self, seen: Index) -> Option<Bytes> {
        let command = self.command.as_ref().ok()?;
        InternalRequest::Timer {
            seen,
            due: self.due,
        }
        .entry_body(command)
    }
}

/// A member's announcement of its labels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Announcement {
    /// The proposer's applied membership. No entry lists the initial members, so a later member
    /// that replays the log learns them from here.
    pub(crate) membership: Membership,
    pub(crate) labels: Labels,
}

wire!(Announcement { membership as WithLength, labels as LabelsEncoding });

impl Announcement {
    /// Returns the body of the entry that carries this announcement.
    pub(crate) fn entry_body(&self) -> Option<Bytes> {
        let mut payload = BytesMut::new();
        self.put(&mut payload);
        InternalRequest::Announcement.entry_body(&payload)
    }

    /// Decodes the payload of the request. Later releases may append bytes.
    pub(crate) fn decode(mut payload: Bytes) -> Option<Self> {
        Self::take(&mut payload).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn timer_entry_matches_golden_bytes() {
        let timer = PendingTimer {
            due: LogTime(9),
            command: Ok("x".into()),
            last_fired: Index(1),
            follows_firing: false,
        };
        let expected = "1e000000 02 0000000000000000 01000000 0500000000000000 0900000000000000 78";
        assert_eq!(timer.entry_body(Index(5)), Some(hex(expected)));
    }

    #[test]
    fn announcement_matches_golden_bytes_and_ignores_further_bytes() {
        let labels = Labels::from([("a".to_owned(), "bc".to_owned())]);
        let announcement = Announcement {
            membership: Membership::default(),
            labels,
        };
        let fields =
            "11000000 01 00000000 00000000 00000000 00000000 01000000 01000000 61 02000000 6263";
        let expected = format!("31000000 03 0000000000000000 02000000 {fields}");
        assert_eq!(announcement.entry_body(), Some(hex(&expected)));
        assert_eq!(
            Announcement::decode(hex(&format!("{fields} ff"))),
            Some(announcement)
        );
    }
}
