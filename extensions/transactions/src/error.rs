//! [`Error`]: the errors of transactions and reads.

use std::fmt;

use quorate_consensus_api::NodeId;
use quorate_consensus_api::internal::{Explain, Explanation};
use thiserror::Error;

use crate::name::TransactionName;
use crate::protocol::{HOLDS_MAX, Refusal};
use crate::time::{ClockAhead, HybridTime};

/// The reason why a request fails before the first map has arrived.
pub(crate) const NO_MAP: &str = "the map of partitions is not known yet";

/// The error of a transaction or a read. Only after [`OutcomeUnknown`](Self::OutcomeUnknown) may
/// the call have changed something.
///
/// An error describes only the call that returns it. [`Table::outcome`](crate::Table::outcome)
/// returns the outcome of an earlier call under the same name.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum Error {
    /// The transaction conflicted with other transactions until its timeout.
    Conflict,
    /// A partition did not respond in time.
    Unavailable {
        /// The last failure.
        reason: String,
    },
    /// **The transaction may have committed, or may still commit.** On any host, pass its name to
    /// [`Table::outcome`](crate::Table::outcome), or to
    /// [`Table::transact_as`](crate::Table::transact_as) to run it unless it has committed.
    OutcomeUnknown {
        /// The name of the transaction.
        name: TransactionName,
    },
    /// Nothing has committed under this name, and nothing will: its outcome was requested, or its
    /// closure failed.
    Withdrawn {
        /// The name of the transaction.
        name: TransactionName,
    },
    /// The name has expired: its partition keeps no outcomes of that age. An earlier call under the
    /// name may have committed.
    Forgotten {
        /// The name of the transaction.
        name: TransactionName,
    },
    /// This host's wall clock, the transaction name or the read timestamp is ahead of a partition's
    /// time by more than [`clock_ahead_max`](crate::TableConfig::clock_ahead_max). With the
    /// clock-bound wait, also returned if a partition's time is ahead of this host's clock by more
    /// than that limit.
    ClockAhead(ClockAhead),
    /// The table is configured for the [clock-bound wait](crate::TableConfig::clock_bound_wait),
    /// and this host's clock has no bound.
    NoClockBound,
    /// The versions at the read timestamp were garbage collected.
    Collected {
        /// The requested timestamp.
        moment: HybridTime,
        /// The oldest timestamp at which the partition can be read.
        oldest: HybridTime,
    },
    /// The transaction exceeds a limit.
    TooLarge {
        /// The limit.
        max: usize,
        /// The unit of `max`.
        unit: &'static str,
    },
    /// A value cannot be encoded, or cannot be decoded as the requested type.
    Encoding {
        /// The affected value: that of a key, or the transaction's result.
        what: String,
        /// The error of the encoder or decoder.
        problem: String,
    },
    /// The request is invalid, or the partitions reject it.
    Refused {
        /// The cause and the remedy.
        reason: String,
    },
    /// The partitions of this host were shut down.
    Stopped,
    /// The closure did not return before
    /// [`request_deadline`](crate::TableConfig::request_deadline), and no earlier run had failed.
    TimedOut,
    /// The transaction would add data to a partition with a replica on a host that has reached
    /// [`host_data_bytes_max`](crate::TableConfig::host_data_bytes_max).
    Full {
        /// The full host.
        host: NodeId,
    },
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        let no_effect = |cause: &str, remedy: &str| {
            Explanation::new(cause).with_no_effect().with_remedy(remedy)
        };
        match self {
            Self::Conflict => no_effect("other transactions kept changing or locking its keys", "try again"),
            Self::Unavailable { reason } => {
                no_effect(&format!("a partition is unavailable ({reason})"), "try again")
            }
            Self::OutcomeUnknown { name } => {
                Explanation::new(format!("the outcome of transaction {name} is unknown"))
                    .with_outcome("it may have happened")
                    .with_remedy("ask again by that name")
            }
            Self::Withdrawn { name } => {
                no_effect(&format!("transaction {name} was withdrawn"), "run it under a new name")
            }
            Self::Forgotten { name } => {
                Explanation::new(format!("transaction {name} is too old for its outcome to be known: it began before outcome_retention or before a restore"))
                    .with_remedy("read the keys")
            }
            Self::ClockAhead(ahead) => {
                no_effect(&ahead.to_string(), "correct the clock that issued that time")
            }
            Self::NoClockBound => {
                no_effect("this host's clock has no bound", "check the time service or use another host")
            }
            Self::Collected { moment, oldest } => {
                Explanation::new(format!("the versions of moment {moment} are gone"))
                    .with_remedy(format!("read at {oldest} or later, or raise history_retention"))
            }
            Self::TooLarge { max, unit } => no_effect(
                &format!("a transaction may have at most {max} {unit}"),
                "split it into several transactions",
            ),
            Self::Encoding { what, problem } => Explanation::new(format!(
                "{what} is not of the type that was expected, or cannot be encoded: {problem}"
            )),
            Self::Refused { reason } => Explanation::new(reason),
            Self::Stopped => no_effect("this host has stopped", "use another host"),
            Self::TimedOut => no_effect(
                "the transaction ran for longer than request_deadline",
                "shorten it or raise request_deadline",
            ),
            Self::Full { host } => no_effect(
                &format!("host {host} has reached host_data_bytes_max"),
                "delete data, move replicas off that host, or raise the limit",
            ),
        }
    }
}

impl Error {
    /// Returns true if the call may have committed its transaction.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. })
    }

    /// Returns true if the table retries after this error until the deadline.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self, Self::Conflict | Self::Unavailable { .. })
    }

    pub(crate) fn unavailable(reason: impl fmt::Display) -> Self {
        Self::Unavailable {
            reason: reason.to_string(),
        }
    }

    pub(crate) fn no_map() -> Self {
        Self::unavailable(NO_MAP)
    }

    pub(crate) fn loading() -> Self {
        Self::unavailable("a bulk load or a restore is in progress")
    }

    /// Converts a tablet's rejection of a step with the timestamp `moment`.
    pub(crate) fn of_refusal(refusal: Refusal, moment: HybridTime) -> Self {
        let reason = match refusal {
            Refusal::Collected(oldest) => return Self::Collected { moment, oldest },
            Refusal::Full(host) => return Self::Full { host },
            Refusal::Loading => return Self::loading(),
            Refusal::TooManyHolds => {
                &format!("a partition has {HOLDS_MAX} history holds; release a hold first")
            }
            Refusal::NotEmpty => "the table is not empty; load into an empty table",
            Refusal::OtherLoad => {
                "another bulk load is in progress; finish or abort that load first"
            }
            Refusal::NoSuchLoad => {
                "the bulk load has not begun, or was aborted; begin it, and write all entries again"
            }
            Refusal::LoadFinished => {
                "a partition has finished the bulk load, so it cannot be aborted; finish it"
            }
            Refusal::LoadChanged => {
                "a partition was split, or another caller has begun the load again, while the keys were counted"
            }
        };
        Self::Refused {
            reason: reason.to_owned(),
        }
    }

    /// Returns the error for a response whose type does not match the request.
    pub(crate) fn unexpected() -> Self {
        Self::Refused {
            reason:
                "a partition's answer does not fit the request; run the same version on all hosts"
                    .into(),
        }
    }

    /// Returns the error for a value of `key` that cannot be encoded or decoded.
    pub(crate) fn of_key(key: &[u8], problem: impl fmt::Display) -> Self {
        Self::Encoding {
            what: format!("the value of \"{}\"", key.escape_ascii()),
            problem: problem.to_string(),
        }
    }

    /// Returns the error for a closure's result that cannot be encoded or decoded.
    pub(crate) fn of_result(problem: impl fmt::Display) -> Self {
        Self::Encoding {
            what: "the transaction's result".into(),
            problem: problem.to_string(),
        }
    }

    /// Converts a routing error. Drops the fact that the outcome is unknown, so use it only for
    /// requests that are harmless either way.
    pub(crate) fn of_route(error: quorate_partitions::Error) -> Self {
        use quorate_partitions::Error as Cause;
        match error {
            Cause::Stopped => Self::Stopped,
            Cause::Refused { reason } => Self::Refused { reason },
            Cause::Unavailable { reason } | Cause::OutcomeUnknown { reason } => {
                Self::Unavailable { reason }
            }
            _ => Self::unavailable("the partition was split"),
        }
    }
}

/// Same as `Display`, because a `main` that returns an error prints it with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
