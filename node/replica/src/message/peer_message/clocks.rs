//! [`ClockMessage`]: queries for the members' clocks, and their responses.

use quorate_consensus_api::{Incarnation, LogTime, Time};

/// A clock query or its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClockMessage {
    /// Requests the receiver's clock readings. `asked` is the sender's monotonic time in this
    /// incarnation.
    Query {
        incarnation: Incarnation,
        asked: Time,
    },
    /// The sender's clock readings at the time when it received the query.
    Reading {
        incarnation: Incarnation,
        asked: Time,
        reading: ClockReading,
    },
}

/// The clock readings of a member.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClockReading {
    /// The member's wall clock.
    pub(crate) wall: LogTime,
    /// The member's log time, if it is based on a majority of clocks.
    pub(crate) log: Option<LogTime>,
}
