//! [`Level`]: the read level that a client selects for its connection.

use std::time::Duration;

use bytes::Bytes;
use quorate::ReadLevel;
use quorate::machine::Index;

use crate::state::integer;

/// The read level of a connection's queries.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Level {
    /// Sees every write that any member has acknowledged.
    #[default]
    Linearizable,
    /// Linearizable as long as the clock drift stays within the configured bound.
    Lease,
    /// Sees every write that was acknowledged on this connection.
    OwnWrites,
    /// Sees every write that was acknowledged at least this duration ago.
    Stale(Duration),
}

impl Level {
    /// The level of READONLY: this member's state, if it is at most 1 second old.
    pub(crate) const READONLY: Self = Self::Stale(Duration::from_secs(1));

    /// Parses `LINEARIZABLE | LEASE | OWNWRITES | STALE milliseconds`.
    pub(crate) fn parse(words: &[Bytes]) -> Option<Self> {
        match words {
            [word] if word.eq_ignore_ascii_case(b"linearizable") => Some(Self::Linearizable),
            [word] if word.eq_ignore_ascii_case(b"lease") => Some(Self::Lease),
            [word] if word.eq_ignore_ascii_case(b"ownwrites") => Some(Self::OwnWrites),
            [word, millis] if word.eq_ignore_ascii_case(b"stale") => {
                let millis = u64::try_from(integer::parse(millis)?).ok()?;
                Some(Self::Stale(Duration::from_millis(millis)))
            }
            _ => None,
        }
    }

    /// Returns the node's read level for a connection whose last write has the log index `written`.
    pub(crate) const fn of_node(self, written: Index) -> ReadLevel {
        match self {
            Self::Linearizable => ReadLevel::Linearizable,
            Self::Lease => ReadLevel::Lease,
            Self::OwnWrites => ReadLevel::AtLeast(written),
            Self::Stale(max_lag) => ReadLevel::Stale { max_lag },
        }
    }
}
