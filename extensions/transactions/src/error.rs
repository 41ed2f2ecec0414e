//! [`Error`]: why a transaction or a read has no result.

use std::fmt;

use thiserror::Error;

use crate::name::TransactionName;
use crate::time::{ClockAhead, HybridTime};

/// A transaction or a read failed. Only after [`OutcomeUnknown`](Self::OutcomeUnknown) may the call have changed something.
///
/// An error speaks of the call that returns it. What an earlier call under the same name did, [`Table::outcome`](crate::Table::outcome)
/// tells.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// Other transactions were in the way until the time was up.
    #[error("other transactions kept changing or locking its keys; it did not happen, try again")]
    Conflict,
    /// A partition did not answer in time.
    #[error("a partition is unavailable ({reason}); it did not happen, try again")]
    Unavailable {
        /// What was tried last, and failed.
        reason: String,
    },
    /// **It may have committed, or may still commit.** Ask any host by its name: [`Table::outcome`](crate::Table::outcome), or
    /// [`Table::transact_as`](crate::Table::transact_as) to have it run if it has not.
    #[error("the outcome of transaction {name} is unknown; it may have happened, ask again by that name")]
    OutcomeUnknown {
        /// The transaction.
        name: TransactionName,
    },
    /// Nothing has committed under this name, and nothing will: its outcome was asked for, or its closure has failed.
    #[error("transaction {name} was withdrawn; it did not happen, run it under a new name")]
    Withdrawn {
        /// The transaction.
        name: TransactionName,
    },
    /// The name is older than what its partition remembers. An earlier call under it may have committed.
    #[error(
        "transaction {name} is too old for its outcome to be known; read the keys, or raise outcome_retention"
    )]
    Forgotten {
        /// The transaction.
        name: TransactionName,
    },
    /// This host's wall clock, the name, or the moment to read at is further ahead of a partition's time than
    /// [`clock_ahead_max`](crate::TableConfig::clock_ahead_max). With the clock-bound wait also: a partition's time is so far ahead
    /// of this host's.
    #[error("{0}; it did not happen, set the clock that it comes from")]
    ClockAhead(ClockAhead),
    /// The table is configured for the [clock-bound wait](crate::TableConfig::clock_bound_wait), and this host's clock has no bound.
    #[error("this host's clock has no bound; it did not happen, check the time service or use another host")]
    NoClockBound,
    /// The versions of that moment were collected.
    #[error(
        "the versions of moment {moment} are gone; read at {oldest} or later, or raise history_retention"
    )]
    Collected {
        /// The moment that was asked for.
        moment: HybridTime,
        /// The oldest that the partition still has.
        oldest: HybridTime,
    },
    /// The transaction exceeds a limit.
    #[error("a transaction may have at most {max} {unit}; it did not happen, make several of it")]
    TooLarge {
        /// The limit.
        max: usize,
        /// What it counts.
        unit: &'static str,
    },
    /// A value has no byte form, or is not of the type as which it was read.
    #[error("{what} is not of the type that was expected, or cannot be encoded: {problem}")]
    Encoding {
        /// The key, or the result.
        what: String,
        /// What the encoding says.
        problem: String,
    },
    /// The request makes no sense, or the partitions do not take it.
    #[error("{reason}")]
    Refused {
        /// Why, and the remedy.
        reason: String,
    },
    /// The partitions of this host were shut down.
    #[error("this host has stopped; it did not happen, use another")]
    Stopped,
}

impl Error {
    /// Whether the call may have committed its transaction.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. })
    }

    /// Whether the table itself tries again while there is time.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self, Self::Conflict | Self::Unavailable { .. })
    }

    pub(crate) fn unavailable(reason: impl fmt::Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    /// A tablet answered another question than it was asked.
    pub(crate) fn unexpected() -> Self {
        Self::Refused {
            reason: "a partition's answer does not fit the request; run the same version on all hosts".into(),
        }
    }

    pub(crate) fn of_key(key: &[u8], problem: impl fmt::Display) -> Self {
        Self::Encoding {
            what: format!("the value of \"{}\"", key.escape_ascii()),
            problem: problem.to_string(),
        }
    }

    pub(crate) fn of_result(problem: impl fmt::Display) -> Self {
        Self::Encoding { what: "the transaction's result".into(), problem: problem.to_string() }
    }

    /// For a request that is harmless whether it happened or not.
    pub(crate) fn of_route(error: quorate_partitions::Error) -> Self {
        use quorate_partitions::Error as Cause;
        match error {
            Cause::Stopped => Self::Stopped,
            Cause::Refused { .. } => Self::Refused { reason: error.to_string() },
            Cause::Unavailable { reason } | Cause::OutcomeUnknown { reason } => Self::Unavailable { reason },
            _ => Self::unavailable("it was split"),
        }
    }
}

/// A `main` that returns an error prints it with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
